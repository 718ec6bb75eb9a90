package main

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
)

// historyFlags holds the flags of `lock history`.
type historyFlags struct {
	remote
	since, until, at timeFlag
	limit            int
}

func historyCommand() *cobra.Command {
	f := &historyFlags{}
	cmd := &cobra.Command{
		Use: "history NAME | --at TIME [PREFIX]", Short: "Show who held and waited for a lock in the past", Args: f.check,
		Long: `List the holds and waits on a lock, oldest first. With --at, show who held and
who waited for each lock under PREFIX at that instant.

TIME is one of:
  90m, 1h, 2d               that long ago
  03:12, 03:12:05           the most recent such local time
  '2026-12-26 03:12[:05]'   a local time
  2026-12-26                the start of that local day
  2026-12-26T03:12:05Z      RFC 3339`,
		Example: `  distlock lock history orders/42 --since 1h
  distlock lock history --at 03:12 orders/`,
		RunE: f.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			if f.at.text != "" {
				return f.printInstant(cmd, c, optionalArg(args))
			}
			return f.printPeriod(cmd, c, args[0])
		}),
	}
	cmd.Flags().Var(&f.since, "since", "omit what ended before `TIME`")
	cmd.Flags().Var(&f.until, "until", "omit what began after `TIME`")
	cmd.Flags().Var(&f.at, "at", "show the holders and waiters at `TIME`")
	cmd.Flags().IntVar(&f.limit, "limit", 10000, "stop after `N` entries; 0 for no limit")
	for _, flag := range []string{"since", "until", "at", "limit"} {
		completeFlag(cmd, flag)
	}
	return f.addRead(cmd, basicFormats)
}

// check validates the arguments together with the flags.
func (f *historyFlags) check(cmd *cobra.Command, args []string) error {
	for _, t := range []timeFlag{f.at, f.since, f.until} {
		if i := slices.IndexFunc(args, t.continuesIn); i >= 0 {
			return usage("the date and the time are separate arguments: quote them, as in '%s %s'", t.text, args[i])
		}
	}
	switch {
	case f.limit < 0:
		return usage("--limit must be 0 or more, got %d", f.limit)
	case f.at.text == "" && len(args) == 0:
		return usage("NAME is missing: name a lock, or use --at TIME to see all locks at one instant")
	case f.at.text == "" && f.until.text != "" && f.since.time.After(f.until.time):
		return usage("--since (%s) is after --until (%s): give --since the earlier time", localTime(f.since.time), localTime(f.until.time))
	case f.at.text == "":
		return exactArgs("NAME")(cmd, args)
	case f.since.text != "" || f.until.text != "" || cmd.Flags().Changed("limit"):
		return usage("--at cannot be combined with --since, --until or --limit: ask for an instant or for a period")
	case f.at.time.After(time.Now()):
		return usage("--at is in the future (%s): pass an earlier time", localTime(f.at.time))
	}
	return atMostOneArg("PREFIX")(cmd, args)
}

func (f *historyFlags) printPeriod(cmd *cobra.Command, c *client.Client, name string) error {
	opts := []client.HistoryOption{client.Since(f.since.time), client.Until(f.until.time), client.MaxEntries(f.limit)}
	if f.stale() {
		opts = append(opts, client.Stale())
	}
	h, err := c.History(cmd.Context(), name, opts...)
	if err != nil {
		return err
	}
	r := historyResult{h, f.since.text != "" && f.since.time.Before(h.Since)}
	err = f.print(cmd.OutOrStdout(), r, func(w io.Writer) { r.showPeriod(w, name, time.Now()) })
	if err == nil && !h.NextSince.IsZero() && f.output != "table" { // a script may read only the entries
		notify("%s", r.cutWarning())
	}
	return err
}

func (f *historyFlags) printInstant(cmd *cobra.Command, c *client.Client, prefix string) error {
	h, err := c.HistoryAt(cmd.Context(), f.at.time, prefix, f.readOptions()...)
	if err != nil {
		return err
	}
	r := historyResult{History: h}
	return f.print(cmd.OutOrStdout(), r, func(w io.Writer) { r.showInstant(w, f.at.time) })
}

// historyResult is the output of `lock history`.
type historyResult struct {
	client.History
	sinceTooEarly bool // --since is before the start of the history
}

// MarshalJSON adds sinceTooEarly to the history's JSON object.
func (r historyResult) MarshalJSON() ([]byte, error) {
	text, err := r.History.MarshalJSON()
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(text[:len(text)-len("}")], `,"sinceTooEarly":%t}`, r.sinceTooEarly), nil
}
