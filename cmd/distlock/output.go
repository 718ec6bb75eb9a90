package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/escape"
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

// printer writes a command's result in the format of --output.
type printer struct {
	output  string
	formats []string // allowed for output
	null    bool     // names end with a zero byte
}

// The formats that commands offer.
var (
	basicFormats = []string{"table", "json", "yaml"}
	wideFormats  = []string{"table", "wide", "json", "yaml"}
	listFormats  = []string{"table", "wide", "name", "json", "jsonl", "yaml"}
)

// add adds the flags that say which server to ask, and how.
func (r *remote) add(cmd *cobra.Command) *cobra.Command {
	flags := cmd.Flags()
	r.flags = flags
	flags.StringSliceVar(&r.endpoints, "endpoints", []string{client.DefaultEndpoint}, "servers, host:port each")
	durationVar(flags, &r.timeout, "timeout", "", 10*time.Second, "time for a server to answer")
	hasVariable(flags, "endpoints", "timeout")
	r.access.add(cmd)
	cmd.ValidArgsFunction = r.completeArgs
	return cmd
}

// addOutput is add for a command that has --output.
func (r *remote) addOutput(cmd *cobra.Command, formats []string) *cobra.Command {
	return r.add(r.addFormat(cmd, formats))
}

// addFormat adds --output.
func (p *printer) addFormat(cmd *cobra.Command, formats []string) *cobra.Command {
	p.formats = formats
	cmd.Flags().StringVarP(&p.output, "output", "o", "table", oneOf(formats))
	completeFlag(cmd, "output", formats...)
	hasVariable(cmd.Flags(), "output")
	if slices.Contains(formats, "name") {
		cmd.Flags().BoolVarP(&p.null, "null", "0", false, "with -o name: a zero byte after each, for xargs -0")
	}
	return cmd
}

// checkFormat refuses a format that is not there.
func (p *printer) checkFormat() error {
	if p.output != "" && !slices.Contains(p.formats, p.output) {
		return usage("--output must be %s, and is %q", oneOf(p.formats), p.output)
	}
	if p.null && p.output != "name" {
		return usage("--null goes with -o name")
	}
	return nil
}

// oneOf is "a, b or c".
func oneOf(words []string) string {
	last := len(words) - 1
	return strings.Join(words[:last], ", ") + " or " + words[last]
}

// addRead adds the flags of a command that reads.
func (r *remote) addRead(cmd *cobra.Command, formats []string) *cobra.Command {
	cmd.Flags().StringVar(&r.consistency, "consistency", "linearizable", "linearizable, or stale: what the server asked has")
	completeFlag(cmd, "consistency", "linearizable", "stale")
	hasVariable(cmd.Flags(), "consistency")
	return r.addOutput(cmd, formats)
}

// read is how to read, as the flags say.
func (r *remote) read() []client.ReadOption {
	if r.stale() {
		return []client.ReadOption{client.Stale()}
	}
	return nil
}

func (r *remote) stale() bool { return r.consistency == "stale" }

// left is the time left of a lease, which only the leader knows.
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
	if !r.waits() {
		common = append(common, client.WithNoServerTimeout(time.Second))
	}
	return r.access.client(r.endpoints, append(common, opts...)...)
}

// waits reports whether the command line says to wait, for a lock or a server.
func (r *remote) waits() bool {
	wait, nonblock := r.flags.Lookup("wait"), r.flags.Lookup("nonblock")
	switch {
	case r.flags.Changed("timeout"):
		return true
	case wait != nil && wait.Changed:
		return wait.Value.String() != "0"
	}
	return nonblock != nil && !nonblock.Changed
}

// sayNoServer tells that a command goes on to look for a server, at most once in
// a while.
func sayNoServer(w client.Warning) {
	now := time.Now()
	if at := lastSaid.Load(); w.LeaseID == 0 && errors.Is(w.Err, client.ErrUnavailable) && now.Unix()-at >= 10 && lastSaid.CompareAndSwap(at, now.Unix()) {
		say("waits for a server: %s", strings.TrimPrefix(strings.TrimPrefix(line(w.Err), "no server answered in time: "), "no server at "))
	}
}

var lastSaid atomic.Int64 // Unix time

// run is a command's RunE with a client that lasts as long.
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

// print writes v as JSON or YAML, or calls table.
func (p *printer) print(w io.Writer, v any, table func(w io.Writer)) error {
	switch p.output {
	case "json":
		return writeJSON(w, v)
	case "yaml":
		return writeYAML(w, v)
	}
	text := &screen{to: w}
	table(text)
	_, err := w.Write(text.Bytes())
	return err
}

// tell is print for what somebody was given and could not find again, such as a token.
// It is given back unless it was told before ctx has ended: perhaps nobody reads.
func (r *remote) tell(ctx context.Context, w io.Writer, v any, table func(w io.Writer), what string, giveBack func(context.Context) error) error {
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

// screen gathers what is written at once, and is as wide as where it goes.
type screen struct {
	bytes.Buffer
	to io.Writer
}

func writeJSON(w io.Writer, v any) error {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return err
	}
	_, err := w.Write(escape.JSON(text.Bytes()))
	return err
}

// short is a duration for people.
func short(d time.Duration) string {
	switch {
	case d <= 0:
		return "0s"
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d < time.Hour:
		return d.Round(time.Second).String()
	}
	h := d.Round(time.Minute)
	return fmt.Sprintf("%dh%dm", int(h.Hours()), int(h.Minutes())%60)
}

func ago(t time.Time) string { return short(time.Since(t)) }

func dash(s string) string { return cmp.Or(s, "-") }

func modeName(shared bool) string {
	if shared {
		return "shared"
	}
	return "exclusive"
}

// counted is "1 lease", "2 leases".
func counted(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return strconv.Itoa(n) + " " + what
}

// showMore says how many items a server has left out of a list, if any.
func showMore(w io.Writer, n int, what string) {
	if n > 0 {
		fmt.Fprintf(w, "and %d more %s\n", n, what)
	}
}
