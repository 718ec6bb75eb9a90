package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distlock/distlock/client"
)

// remote has the flags of commands that talk to a server.
type remote struct {
	printer
	endpoints   []string
	access      access
	timeout     time.Duration
	consistency string
	flags       *pflag.FlagSet
}

// add adds the flags that say which server to ask, and how.
func (r *remote) add(cmd *cobra.Command) *cobra.Command {
	flags := cmd.Flags()
	r.flags = flags
	flags.StringSliceVar(&r.endpoints, "endpoints", []string{client.DefaultEndpoint}, "servers, host:port each")
	durationVar(flags, &r.timeout, "timeout", "", 10*time.Second, "time for a server to answer")
	bindEnv(flags, "endpoints", "timeout")
	r.access.add(cmd)
	cmd.ValidArgsFunction = r.completeArgs
	return cmd
}

// addOutput is add for a command that has --output.
func (r *remote) addOutput(cmd *cobra.Command, formats []string) *cobra.Command {
	return r.add(r.addFormat(cmd, formats))
}

// addRead adds the flags of a command that reads.
func (r *remote) addRead(cmd *cobra.Command, formats []string) *cobra.Command {
	cmd.Flags().StringVar(&r.consistency, "consistency", "linearizable", "linearizable, or stale: what the server asked has")
	completeFlag(cmd, "consistency", "linearizable", "stale")
	bindEnv(cmd.Flags(), "consistency")
	return r.addOutput(cmd, formats)
}

// read returns the read options for --consistency.
func (r *remote) read() []client.ReadOption {
	if r.stale() {
		return []client.ReadOption{client.Stale()}
	}
	return nil
}

func (r *remote) stale() bool { return r.consistency == "stale" }

// left formats a lease's remaining time, which only the leader knows.
func (r *remote) left(d time.Duration) string {
	if r.stale() {
		return "-"
	}
	return short(d)
}

func (r *remote) dial(opts ...client.Option) (*client.Client, error) {
	switch err := r.checkFormat(); {
	case err != nil:
		return nil, err
	case r.consistency != "" && r.consistency != "linearizable" && r.consistency != "stale":
		return nil, usage("--consistency must be linearizable or stale, and is %q", r.consistency)
	case r.timeout <= 0:
		return nil, usage("--timeout must be above 0, and is %v", r.timeout)
	}
	common := []client.Option{client.WithCallTimeout(r.timeout), client.WithOnWarning(sayNoServer)}
	if !r.waitsForServer() {
		common = append(common, client.WithNoServerTimeout(time.Second))
	}
	return r.access.client(r.endpoints, append(common, opts...)...)
}

// waitsForServer reports whether the command line says to wait, for a lock or a server.
func (r *remote) waitsForServer() bool {
	wait, nonblock := r.flags.Lookup("wait"), r.flags.Lookup("nonblock")
	switch {
	case r.flags.Changed("timeout"):
		return true
	case wait != nil && wait.Changed:
		return wait.Value.String() != "0"
	}
	return nonblock != nil && !nonblock.Changed
}

// sayNoServer reports that the client is still looking for a server, at most every 10 s.
func sayNoServer(w client.Warning) {
	now := time.Now()
	if at := lastNoServerNotice.Load(); w.LeaseID == 0 && errors.Is(w.Err, client.ErrUnavailable) && now.Unix()-at >= 10 && lastNoServerNotice.CompareAndSwap(at, now.Unix()) {
		say("waits for a server: %s", strings.TrimPrefix(strings.TrimPrefix(errorLine(w.Err), "no server answered in time: "), "no server at "))
	}
}

var lastNoServerNotice atomic.Int64 // Unix time

// run returns a RunE that opens a client for do and closes it afterwards.
func (r *remote) run(do func(*cobra.Command, *client.Client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := r.dial()
		if err != nil {
			return err
		}
		defer c.Close()
		return do(cmd, c, args)
	}
}

// printOrUndo prints something that the user cannot look up later, such as a token. If that fails,
// or ctx ends first because nobody reads, it calls giveBack.
func (r *remote) printOrUndo(ctx context.Context, w io.Writer, v any, table func(w io.Writer), what string, giveBack func(context.Context) error) error {
	told := make(chan error, 1)
	err := ctx.Err()
	if err == nil {
		go func() { told <- r.print(w, v, table) }()
		select {
		case err = <-told:
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if err == nil {
		return nil
	}
	within, cancel := context.WithTimeout(context.Background(), r.timeout)
	defer cancel()
	return fmt.Errorf("%w; the %s was not kept", errors.Join(err, giveBack(within)), what)
}

// access has the TLS and token flags of a client.
type access struct {
	tls       bool
	files     client.TLSFiles
	tokenFile string
}

func (a *access) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&a.tls, "tls", false, "use TLS (also with --tls-ca or --tls-cert)")
	flags.StringVar(&a.files.CA, "tls-ca", "", "`FILE` of the servers' authority")
	flags.StringVar(&a.files.Cert, "tls-cert", "", "certificate `FILE` of this client")
	flags.StringVar(&a.files.Key, "tls-key", "", "its key `FILE`")
	flags.StringVar(&a.tokenFile, "token-file", "", "`FILE` with a token to show")
	bindEnv(flags, "tls", "tls-ca", "tls-cert", "tls-key", "token-file")
}

// secured reports whether the command uses TLS.
func (a *access) secured() bool { return a.tls || a.files != (client.TLSFiles{}) }

func (a *access) options() (list []client.Option) {
	if a.secured() {
		list = append(list, client.WithTLSFiles(a.files))
	}
	if a.tokenFile != "" {
		list = append(list, client.WithTokenFile(a.tokenFile))
	}
	return list
}

// client is client.New, with errors that name the flags.
func (a *access) client(endpoints []string, opts ...client.Option) (*client.Client, error) {
	if (a.files.Cert == "") != (a.files.Key == "") {
		return nil, usage("--tls-cert and --tls-key belong together")
	}
	c, err := client.New(endpoints, append(a.options(), opts...)...)
	if e, ok := errors.AsType[*client.Error](err); ok {
		switch e.Field {
		case "tls", "tls_cert":
			return nil, usage("--tls-ca, --tls-cert and --tls-key: %s", e.Message)
		case "token_file":
			return nil, usage("--token-file: %s", e.Message)
		}
	}
	return c, err
}
