package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/cmd/distlock/internal/cmdline"
	"github.com/distlock/distlock/cmd/distlock/internal/contexts"
	"github.com/distlock/distlock/cmd/distlock/internal/output"
)

// remote holds the flags of commands that talk to a server.
type remote struct {
	output.Printer
	context     string // the context in use, or ""
	endpoints   []string
	access      access
	timeout     time.Duration
	consistency string
	flags       *pflag.FlagSet

	checkedVariables sync.Once
	warnedExpiry     atomic.Int64 // when the token of the last warning expires, in Unix time
}

// add adds the connection flags.
func (r *remote) add(cmd *cobra.Command) *cobra.Command {
	flags := cmd.Flags()
	r.flags = flags
	flags.StringSliceVar(&r.endpoints, "endpoints", []string{client.DefaultEndpoint}, "server addresses, as HOST:PORT,...")
	cmdline.DurationVar(flags, &r.timeout, "timeout", "", 10*time.Second, "how long to wait for a server to respond")
	cmdline.BindEnv(flags, "endpoints", "timeout")
	r.access.add(cmd)
	contexts.AddFlag(cmd, &r.context)
	cmdline.GroupFlags(flags, cmdline.FlagGroup{Title: "Connection", Names: append([]string{"context", "timeout"}, contexts.Keys...)})
	cmd.ValidArgsFunction = r.completeArgs
	return cmd
}

// fillSettings fills in the flags that are not on the command line: first from the environment,
// then from the context.
func fillSettings(cmd *cobra.Command) error {
	if err := cmdline.FromEnvironment(cmd); err != nil {
		return err
	}
	return contexts.Apply(cmd.Flags())
}

// addOutput adds the connection flags and --output.
func (r *remote) addOutput(cmd *cobra.Command, formats []string) *cobra.Command {
	return r.add(r.AddFormat(cmd, formats))
}

// addRead adds the connection flags, --output and --consistency.
func (r *remote) addRead(cmd *cobra.Command, formats []string) *cobra.Command {
	cmd.Flags().StringVar(&r.consistency, "consistency", "linearizable", "linearizable, or stale to read the contacted server's local state")
	cmdline.CompleteFlag(cmd, "consistency", "linearizable", "stale")
	cmdline.BindEnv(cmd.Flags(), "consistency")
	return r.addOutput(cmd, formats)
}

// readOptions returns the read options for --consistency.
func (r *remote) readOptions() []client.ReadOption {
	if r.stale() {
		return []client.ReadOption{client.Stale()}
	}
	return nil
}

func (r *remote) stale() bool { return r.consistency == "stale" }

// formatRemaining formats a lease's remaining time, which only the leader knows.
func (r *remote) formatRemaining(d time.Duration) string {
	if r.stale() {
		return "-"
	}
	return output.Duration(d)
}

func (r *remote) dial(opts ...client.Option) (*client.Client, error) {
	switch err := r.CheckFormat(); {
	case err != nil:
		return nil, err
	case r.consistency != "" && r.consistency != "linearizable" && r.consistency != "stale":
		return nil, cmdline.Usage("--consistency must be linearizable or stale, got %q", r.consistency)
	case r.timeout <= 0:
		return nil, cmdline.Usage("--timeout must be greater than 0, got %v", r.timeout)
	}
	r.checkedVariables.Do(func() {
		if text := ignoredVariable(r.flags); text != "" {
			cmdline.Notify("warning: %s", text)
		}
	})
	common := []client.Option{client.WithCallTimeout(r.timeout), client.WithOnWarning(r.onClientWarning)}
	if !r.waitsForServer() {
		common = append(common, client.WithNoServerTimeout(time.Second))
	}
	return r.access.client(r.endpoints, append(common, opts...)...)
}

// waitsForServer reports whether the flags ask the command to wait, either for a lock or a server.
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

// notifyNoServer reports that the client is still looking for a server, at most every 10 seconds.
func (r *remote) notifyNoServer(w client.Warning) {
	now := time.Now()
	if at := lastNoServerNotice.Load(); w.LeaseID == 0 && errors.Is(w.Err, client.ErrUnavailable) && now.Unix()-at >= 10 && lastNoServerNotice.CompareAndSwap(at, now.Unix()) {
		cause := strings.TrimPrefix(strings.TrimPrefix(cmdline.ErrorLine(w.Err), "no server answered in time: "), "no server at ")
		cmdline.Notify("waiting for a server: %s%s", cause, endpointAdvice(r.flags, w.Err))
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

// printOrUndo prints a result that the user cannot look up later, such as a token. It calls undo
// if the write fails, or if ctx is canceled while the write is blocked.
func (r *remote) printOrUndo(ctx context.Context, w io.Writer, v any, table func(w io.Writer), what string, undo func(context.Context) error) error {
	printed := make(chan error, 1)
	err := ctx.Err()
	if err == nil {
		go func() { printed <- r.Print(w, v, table) }()
		select {
		case err = <-printed:
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if err == nil {
		return nil
	}
	undoCtx, cancel := context.WithTimeout(context.Background(), r.timeout)
	defer cancel()
	return fmt.Errorf("%w; the %s was not kept", errors.Join(err, undo(undoCtx)), what)
}

// access holds a client's TLS and token flags.
type access struct {
	tls            bool
	files          client.TLSFiles
	tokenFile      string
	githubAudience string
	flags          *pflag.FlagSet
}

func (a *access) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	a.flags = flags
	flags.BoolVar(&a.tls, "tls", false, "use TLS (implied by --tls-ca or --tls-cert)")
	flags.StringVar(&a.files.CA, "tls-ca", "", "CA `FILE` for verifying servers")
	flags.StringVar(&a.files.Cert, "tls-cert", "", "client certificate `FILE`")
	flags.StringVar(&a.files.Key, "tls-key", "", "key `FILE` for --tls-cert")
	flags.StringVar(&a.tokenFile, "token-file", "", "read the bearer token from `FILE`")
	flags.StringVar(&a.githubAudience, "github-audience", "", "in GitHub Actions, request and renew the job's token for `AUDIENCE`")
	cmdline.BindEnv(flags, "tls", "tls-ca", "tls-cert", "tls-key", "token-file", "github-audience")
}

// asContext returns the settings as an unnamed context, with absolute paths.
func (a *access) asContext(endpoints []string) (c contexts.Context, err error) {
	c = contexts.Context{
		Endpoints: endpoints, TLS: a.tls, CA: a.files.CA, Cert: a.files.Cert, Key: a.files.Key, TokenFile: a.tokenFile, GitHubAudience: a.githubAudience,
	}
	for _, path := range c.Paths() {
		if *path == "" {
			continue
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return c, err
		}
	}
	return c, nil
}

// usesTLS reports whether the command connects with TLS.
func (a *access) usesTLS() bool { return a.tls || a.files != (client.TLSFiles{}) }

func (a *access) options() (list []client.Option) {
	if a.usesTLS() {
		list = append(list, client.WithTLSFiles(a.files))
	}
	if a.tokenFile != "" {
		list = append(list, client.WithTokenFile(a.tokenFile))
	}
	if a.githubAudience != "" {
		list = append(list, client.WithTokenSource(a.githubToken))
	}
	return list
}

// client calls client.New and rewrites its errors to name the flags, and the lines of the context
// that set them.
func (a *access) client(endpoints []string, opts ...client.Option) (*client.Client, error) {
	if (a.files.Cert == "") != (a.files.Key == "") {
		return nil, cmdline.Usage("--tls-cert and --tls-key must be used together%s", contexts.Origin(a.flags, "tls-cert", "tls-key"))
	}
	if err := a.checkTokenFlags(); err != nil {
		return nil, err
	}
	c, err := client.New(endpoints, append(a.options(), opts...)...)
	if e, ok := errors.AsType[*client.Error](err); ok {
		switch e.Field {
		case "tls", "tls_cert":
			return nil, cmdline.Usage("--tls-ca, --tls-cert and --tls-key: %s%s", e.Message, contexts.Origin(a.flags, "tls-ca", "tls-cert", "tls-key"))
		case "token_file":
			return nil, cmdline.Usage("--token-file: %s%s", e.Message, contexts.Origin(a.flags, "token-file"))
		case "endpoint":
			return nil, fmt.Errorf("%w%s", err, contexts.Origin(a.flags, "endpoints"))
		}
	}
	return c, err
}
