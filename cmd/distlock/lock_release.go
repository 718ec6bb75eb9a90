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
		Use: "release NAME --token N", Short: "Give a lock back, ask its holder for it, or break it",
		Example: `  distlock lock release orders/42 --token 17
  distlock lock release orders/42 --ask --within 1m --reason "new disks"
  distlock lock release orders/42 --force`,
		Args: exactly("NAME"),
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			switch {
			case force && ask:
				return usage("--ask asks the holder, and --force does not: give one of them")
			case !ask && (cmd.Flags().Changed("within") || reason != ""):
				return usage("--within and --reason go with --ask")
			case !force && !ask && !cmd.Flags().Changed("token"):
				return usage("--token is needed: the token that 'distlock lock get' shows; --ask asks the holder for it, --force breaks the lock")
			case cmd.Flags().Changed("token") && token == 0:
				return usage("--token must be the token of a grant, which is never 0")
			case by != "" && !force && !ask:
				return usage("--by goes with --ask and --force")
			}
			ctx, out, name := cmd.Context(), cmd.OutOrStdout(), args[0]
			if ask {
				err := c.Recall(ctx, name, client.RecallRequest{Token: fence.Token(token), Within: within, Reason: reason, By: by})
				if err == nil {
					fmt.Fprintf(out, "asked for %s%s\n", printable(name), recallOutcome(ctx, c, name))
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
				fmt.Fprintf(out, "released %s\n", printable(name))
			}
			return nil
		}),
	}
	cmd.Flags().Uint64Var(&token, "token", 0, "the token of the hold")
	cmd.Flags().BoolVar(&force, "force", false, "break the lock: its holder is told, a lock-delay applies; without --token, every hold on it, and after a restore it no longer waits for the grace period")
	cmd.Flags().BoolVar(&ask, "ask", false, "ask the holder to give it back, or with it every holder without --token; it is lost if that takes too long")
	durationVar(cmd.Flags(), &within, "within", "", 30*time.Second, "with --ask: the time that the holder has")
	cmd.Flags().StringVar(&reason, "reason", "", "with --ask: shown to the holder")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask, on a terminal, when that frees other locks too")
	cmd.Flags().StringVar(&by, "by", "", "who asks or breaks it, shown to the holder (default host:pid)")
	return r.add(cmd)
}

// recallOutcome says when a recalled lock is free at the latest. Its holder may have been promised
// more time than --within.
func recallOutcome(ctx context.Context, c *client.Client, name string) string {
	k, err := c.Get(ctx, name)
	if err != nil { // a recall needs no permission to read
		return ""
	}
	left := time.Duration(-1)
	for _, h := range k.Holders {
		if h.Recall != nil {
			left = max(left, h.Recall.Remaining)
		}
	}
	switch {
	case left < 0 && k.HolderCount > len(k.Holders): // the list does not show all
		return ""
	case left < 0:
		return ", and given back"
	}
	return fmt.Sprintf(": given back within %s", short(left))
}

// forceRelease breaks the hold with a token, or all holds of the lock if token is 0, and returns
// the locks that this frees. A hold on several locks ends as a whole, so it asks first, unless
// confirmed. It fails if none of the holds was left.
func forceRelease(ctx context.Context, c *client.Client, name string, token fence.Token, by string, confirmed bool) ([]string, error) {
	plan, err := planBreak(ctx, c, name, token)
	switch {
	case err != nil || confirmed:
	case plan.partial:
		err = confirm(ctx, "this breaks holds that may have other locks too")
	case len(plan.names) > 1:
		err = confirm(ctx, fmt.Sprintf("this breaks the hold of %s on %s", strings.Join(plan.owners, ", "), namesOf(plan.names)))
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

// breakPlan is what forceRelease is about to do.
type breakPlan struct {
	// tokens are the holds to break, so that a later holder is spared. 0 stands for all holders,
	// where the server does not list them.
	tokens  []fence.Token
	names   []string // of the locks that become free
	owners  []string // of the holds that have several locks
	partial bool     // names may be incomplete: a server lists only some holds of a lock or lease
}

func planBreak(ctx context.Context, c *client.Client, name string, token fence.Token) (breakPlan, error) {
	plan := breakPlan{tokens: []fence.Token{token}, names: []string{name}}
	k, err := c.Get(ctx, name)
	if errors.Is(err, client.ErrDenied) { // breaking a lock needs no permission to read it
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
			plan.owners = append(plan.owners, printable(dash(h.Owner)))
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

// confirm asks for confirmation on a terminal. Elsewhere --force is enough.
func confirm(ctx context.Context, what string) error {
	if terminalWidth(os.Stdin) == 0 || terminalWidth(os.Stderr) == 0 {
		return nil
	}
	fmt.Fprintf(os.Stderr, "distlock: %s; go on? [y/N] ", escape.Text(what))
	answers := make(chan string, 1)
	go func() { // which ends with the process if nobody answers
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
