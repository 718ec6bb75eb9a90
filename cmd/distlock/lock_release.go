package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/cmd/distlock/internal/cmdline"
	"github.com/distlock/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/escape"
)

func releaseCommand() *cobra.Command {
	r := &remote{}
	var token uint64
	var force, ask, yes bool
	var within time.Duration
	var by, reason string
	cmd := &cobra.Command{
		Use: "release NAME", Short: "Release a lock, recall it from its holder, or break it",
		Example: `  distlock lock release orders/42 --token 17
  distlock lock release orders/42 --ask --within 1m --reason "new disks"
  distlock lock release orders/42 --force`,
		Args: cmdline.ExactArgs("NAME"),
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			switch {
			case force && ask:
				return cmdline.Usage("--ask and --force cannot be combined")
			case !ask && (cmd.Flags().Changed("within") || reason != ""):
				return cmdline.Usage("--within and --reason require --ask")
			case !force && !ask && !cmd.Flags().Changed("token"):
				return cmdline.Usage("--token is required: pass the token that 'distlock lock get' shows, or use --ask to recall the lock or --force to break it")
			case cmd.Flags().Changed("token") && token == 0:
				return cmdline.Usage("--token must be a fencing token, which is never 0")
			case by != "" && !force && !ask:
				return cmdline.Usage("--by requires --ask or --force")
			}
			ctx, out, name := cmd.Context(), cmd.OutOrStdout(), args[0]
			if ask {
				err := c.Recall(ctx, name, client.RecallRequest{Token: fence.Token(token), Within: within, Reason: reason, By: by})
				if err == nil {
					fmt.Fprintf(out, "recalled %s%s\n", output.Printable(name), recallOutcome(ctx, c, name))
				}
				return err
			}
			var err error
			released := args
			if force {
				released, err = forceRelease(ctx, c, name, fence.Token(token), by, yes)
			} else {
				err = c.Admin().Release(ctx, name, fence.Token(token))
			}
			if err != nil {
				return err
			}
			for _, name := range released {
				fmt.Fprintf(out, "released %s\n", output.Printable(name))
			}
			return nil
		}),
	}
	cmd.Flags().Uint64Var(&token, "token", 0, "fencing token of the hold; required unless you use --ask or --force")
	cmd.Flags().BoolVar(&force, "force", false, "break the lock: the holder is notified and any lock-delay applies; without --token, break every hold and end the lock's grace period after a restore")
	cmd.Flags().BoolVar(&ask, "ask", false, "recall the lock: ask the holder (without --token, every holder) to release it; a holder that takes too long loses it")
	cmdline.DurationVar(cmd.Flags(), &within, "within", "", 30*time.Second, "with --ask, how long the holder has to release the lock")
	cmd.Flags().StringVar(&reason, "reason", "", "with --ask, the reason to show to the holder")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not prompt on a terminal when --force also frees other locks")
	cmd.Flags().StringVar(&by, "by", "", "with --ask or --force, your name as shown to the holder (default host:pid)")
	return r.add(cmd)
}

// recallOutcome describes the latest time at which a recalled lock becomes free. The holder may
// have been promised more time than --within.
func recallOutcome(ctx context.Context, c *client.Client, name string) string {
	k, err := c.Get(ctx, name)
	if err != nil { // the caller may be allowed to recall but not to read
		return ""
	}
	left := time.Duration(-1)
	for _, h := range k.Holders {
		if h.Recall != nil {
			left = max(left, h.Recall.Remaining)
		}
	}
	switch {
	case left < 0 && k.HolderCount > len(k.Holders): // the holder list is truncated
		return ""
	case left < 0:
		return ": already released"
	}
	return fmt.Sprintf(": must be released within %s", output.Duration(left))
}

// forceRelease breaks the hold with the given token, or all holds on the lock if token is 0, and
// returns the locks that were freed. Breaking a hold on several locks frees all of them, so it
// prompts first unless confirmed is set. It fails if all the holds had already ended.
func forceRelease(ctx context.Context, c *client.Client, name string, token fence.Token, by string, confirmed bool) ([]string, error) {
	plan, err := planBreak(ctx, c, name, token)
	switch {
	case err != nil || confirmed:
	case plan.partial:
		err = confirm(ctx, "this breaks holds that may include other locks")
	case len(plan.names) > 1:
		err = confirm(ctx, fmt.Sprintf("this breaks the hold of %s on %s", strings.Join(plan.owners, ", "), output.QuoteNames(plan.names)))
	}
	if err != nil {
		return nil, err
	}
	broken := false
	for _, t := range plan.tokens {
		if err = c.Admin().ForceRelease(ctx, name, t, by); err != nil && !errors.Is(err, client.ErrNotHeld) {
			return nil, err
		}
		broken = broken || err == nil
	}
	if !broken {
		return nil, err
	}
	return plan.names, nil
}

// breakPlan describes what forceRelease is about to do.
type breakPlan struct {
	// tokens identifies the holds to break, so that a later holder is not affected. If the server
	// does not list them all, the token 0 stands for every holder.
	tokens  []fence.Token
	names   []string // locks that will be freed
	owners  []string // owners of the holds that cover several locks
	partial bool     // names may be incomplete, because the server truncates long lists of holds
}

func planBreak(ctx context.Context, c *client.Client, name string, token fence.Token) (breakPlan, error) {
	plan := breakPlan{tokens: []fence.Token{token}, names: []string{name}}
	k, err := c.Get(ctx, name)
	if errors.Is(err, client.ErrDenied) { // the caller may be allowed to break but not to read
		return plan, nil
	}
	if err != nil {
		return plan, err
	}
	var listed []fence.Token
	for _, h := range k.Holders {
		if token != 0 && h.Token != token {
			continue
		}
		listed = append(listed, h.Token)
		l, err := c.Admin().Lease(ctx, h.LeaseID)
		if errors.Is(err, client.ErrLeaseGone) {
			continue
		}
		if err != nil {
			return plan, err
		}
		at := slices.IndexFunc(l.Holds, func(hold client.Hold) bool { return hold.Token == h.Token })
		switch {
		case at < 0:
			plan.partial = plan.partial || l.HoldCount != len(l.Holds)
		case len(l.Holds[at].Locks) > 1:
			plan.owners = append(plan.owners, holderName(h))
			for _, other := range l.Holds[at].Names() {
				if !slices.Contains(plan.names, other) {
					plan.names = append(plan.names, other)
				}
			}
		}
	}
	if k.HolderCount != len(k.Holders) && (token == 0 || listed == nil) {
		plan.partial = true
	} else if listed != nil {
		plan.tokens = listed
	}
	return plan, nil
}

// confirm prompts for confirmation on a terminal. Without a terminal, --force is enough.
func confirm(ctx context.Context, what string) error {
	if output.TerminalWidth(os.Stdin) == 0 || output.TerminalWidth(os.Stderr) == 0 {
		return nil
	}
	fmt.Fprintf(os.Stderr, "distlock: %s; continue? [y/N] ", escape.Text(what))
	answers := make(chan string, 1)
	go func() { // if there is no input, this runs until the process exits
		answer, _ := bufio.NewReader(os.Stdin).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(answer))
	}()
	select {
	case answer := <-answers:
		if answer != "y" && answer != "yes" {
			return errors.New("nothing was released")
		}
		return ctx.Err()
	case <-ctx.Done():
		fmt.Fprintln(os.Stderr)
		return ctx.Err()
	}
}
