package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/escape"
)

func lockCommand() *cobra.Command {
	return group("lock", "Take, give back and inspect locks",
		acquireCommand(), releaseCommand(), getCommand(), lsCommand(), checkCommand(), watchCommand(), observeCommand())
}

// acquireFlags are shared by `lock acquire` and `run`.
type acquireFlags struct {
	ttl, lockDelay time.Duration
	wait           time.Duration
	shared         bool
	limit, permits uint32
	owner, actor   string
	value          string
	metadata       []string
	leaseID        uint64
}

func (f *acquireFlags) add(flags *pflag.FlagSet, ttl time.Duration) {
	durationVar(flags, &f.ttl, "ttl", "", ttl, "time to live of the lock's lease")
	durationVar(flags, &f.wait, "wait", "w", 0, "time to wait for the lock")
	flags.BoolVar(&f.shared, "shared", false, "share the lock with others that share it")
	flags.Uint32Var(&f.limit, "limit", 0, "share it with at most so many in all (a semaphore)")
	flags.Uint32Var(&f.permits, "permits", 1, "how many of the --limit to take")
	durationVar(flags, &f.lockDelay, "lock-delay", "", 0, "keep the lock ungrantable for so long if it is lost")
	flags.StringVar(&f.owner, "owner", "", "who holds it (default host:pid)")
	flags.StringVar(&f.actor, "actor", "", "thread of work, for deadlock detection")
	flags.StringVar(&f.value, "value", "", "shown to everybody who looks, as by 'lock observe'")
	metadataFlag(flags, &f.metadata, "shown to those who wait")
}

func (f *acquireFlags) options(cmd *cobra.Command) ([]client.AcquireOption, error) {
	if cmd.Flags().Changed("limit") && f.limit == 0 {
		return nil, usage("--limit must be at least 1")
	}
	if f.permits != 1 && (f.permits == 0 || f.permits > f.limit) {
		return nil, usage("--permits must be from 1 to --limit, and is %d", f.permits)
	}
	if f.wait < 0 {
		return nil, usage("--wait must not be negative, and is %v", f.wait)
	}
	metadata, err := metadataOf(f.metadata)
	if err != nil {
		return nil, err
	}
	opts := []client.AcquireOption{client.LockDelay(f.lockDelay), metadata, client.Actor(f.actor)}
	if f.leaseID == 0 {
		if cmd.Flags().Changed("lease") {
			return nil, usage("--lease must be the number of a lease, and is 0: 'distlock lease ls' shows them")
		}
		opts = append(opts, client.TTL(f.ttl))
	} else if cmd.Flags().Changed("ttl") {
		return nil, usage("--ttl is the lease's own: leave it out with --lease")
	}
	if f.owner != "" {
		opts = append(opts, client.Owner(f.owner))
	}
	if f.shared {
		opts = append(opts, client.Shared())
	}
	if f.limit > 0 {
		opts = append(opts, client.Limit(f.limit))
	}
	if f.permits > 1 {
		opts = append(opts, client.Permits(f.permits))
	}
	if cmd.Flags().Changed("value") {
		opts = append(opts, client.Value(f.value))
	}
	return opts, nil
}

// within is the time for an acquisition that does not wait for ever: its wait and
// the time of the answer, or what a server has to answer if that is longer. Who bounds the wait does not want
// to wait for a server either, unless --timeout says so.
func (f *acquireFlags) within(flags *pflag.FlagSet, timeout time.Duration) time.Duration {
	if (flags.Changed("wait") || flags.Changed("nonblock")) && !flags.Changed("timeout") {
		timeout = shortTimeout
	}
	return max(f.wait+forAnswer, timeout)
}

// forAnswer is how much longer than its wait an acquisition may take. Without it
// the client would have the server wait for less than was asked for.
const forAnswer = time.Second

// shortTimeout is enough for a cluster to elect another leader.
const shortTimeout = 2 * time.Second

// metadataFlag adds a flag that is given once for each pair: a value may hold
// anything, commas too.
func metadataFlag(flags *pflag.FlagSet, to *[]string, what string) {
	flags.StringArrayVar(to, "metadata", nil, "`KEY=VALUE`, "+what+"; may be repeated")
}

func metadataOf(pairs []string) (client.MetadataOption, error) {
	m := make(client.MetadataOption)
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if _, twice := m[key]; !ok || key == "" || twice {
			return nil, usage("--metadata must be KEY=VALUE, each key once, and is %q", pair)
		}
		m[key] = value
	}
	return m, nil
}

// metadataText is metadata for people.
func metadataText(m map[string]string) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(m)) {
		pairs = append(pairs, key+"="+m[key])
	}
	return strings.Join(pairs, " ")
}

type acquiredView struct {
	Name    string         `json:"name"`
	Token   uint64         `json:"token"`
	Floor   uint64         `json:"floor"`
	LeaseID uint64         `json:"leaseId"`
	TTL     string         `json:"ttl"`
	Locks   []acquiredLock `json:"locks,omitempty"` // when there are several
}

type acquiredLock struct {
	Name  string `json:"name"`
	Floor uint64 `json:"floor"`
}

func acquireCommand() *cobra.Command {
	r, f := &remote{}, &acquireFlags{}
	cmd := &cobra.Command{
		Use: "acquire NAME...", Short: "Take a lock, or several at once",
		Long: `Take a lock, or several all at once, and print the fencing token.

Nothing renews the lock once the command has ended: it expires after its TTL
unless 'distlock lease keepalive' renews its lease.`,
		Example: `  distlock lock acquire orders/42 --ttl 30s
  distlock lock acquire a b --wait 10s -o json`,
		Args: needNames,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, names []string) error {
			opts, err := f.options(cmd)
			if err != nil {
				return err
			}
			opts = append(opts, client.NoRenew(), client.Wait(f.wait))
			if f.leaseID != 0 {
				opts = append(opts, client.UnderLeaseID(f.leaseID))
			}
			// Neither a reader that has gone nor a terminal that is closed may leave a lock
			// or a waiter that nobody knows of.
			outliveReaders()
			ctx, ended := untilSignal(cmd.Context(), syscall.SIGHUP, syscall.SIGQUIT)
			asking, cancel := context.WithTimeout(ctx, f.within(cmd.Flags(), r.timeout))
			defer cancel()
			lock, err := c.AcquireAll(asking, names, opts...)
			if err != nil {
				return endedBy(ended(), notAcquired(err))
			}
			v := acquiredView{
				Name: lock.Name(), Token: uint64(lock.Token()), Floor: uint64(lock.Pass().Floor),
				LeaseID: lock.LeaseID(), TTL: lock.TTL().String(),
			}
			if len(names) > 1 {
				for _, name := range lock.Names() {
					pass, _ := lock.PassFor(name)
					v.Locks = append(v.Locks, acquiredLock{name, uint64(pass.Floor)})
				}
			}
			err = r.tell(ctx, cmd.OutOrStdout(), v, func(w io.Writer) {
				for _, name := range lock.Names() {
					fmt.Fprintf(w, "acquired %s: token %d, lease %d, expires in %s\n", printable(name), v.Token, v.LeaseID, v.TTL)
				}
			}, "lock", lock.Release)
			return endedBy(ended(), err)
		}),
	}
	f.add(cmd.Flags(), client.DefaultTTL)
	cmd.Flags().Uint64Var(&f.leaseID, "lease", 0, "hold it under this lease, in place of one of its own")
	return r.addOutput(cmd, basicFormats)
}

func needNames(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return usage("%s needs the NAME of a lock", cmd.CommandPath())
	}
	return nil
}

// notAcquired adds to a refusal what the request waited for.
func notAcquired(err error) error {
	e, ok := errors.AsType[*client.Error](err)
	if !ok || !errors.Is(err, client.ErrNotAcquired) || len(e.Obstacles) == 0 {
		return err
	}
	o := e.Obstacles[0]
	text := fmt.Sprintf("lock %q not acquired: %s", o.Name, obstacle(o))
	if e.Reason == "WAIT_TIMEOUT" {
		text = e.Message + ": " + fmt.Sprintf("lock %q is %s", o.Name, obstacle(o))
	}
	return &exitError{code: exitNotAcquired, err: errors.New(text)}
}

const graceText = "not granted for %s more, because the cluster was restored and clients of the old cluster may still hold it"

// obstacle says why a lock is not granted.
func obstacle(o client.Obstacle) string {
	text := "free, and others are ahead in its queue"
	switch {
	case len(o.Holders) > 0:
		h := o.Holders[0]
		text = fmt.Sprintf("held by %s with token %d for %s", printable(dash(h.Owner)), h.Token, ago(h.Since))
		if h.Permits > 1 && o.Limit > 0 { // an exclusive request is not told the limit
			text += fmt.Sprintf(", %d of its %d permits", h.Permits, o.Limit)
		} else if h.Permits > 1 {
			text += fmt.Sprintf(", %d permits", h.Permits)
		}
		if m := metadataText(h.Metadata); m != "" {
			text += " (" + printable(m) + ")"
		}
		if h.HandedOverBy != 0 { // past whoever waited before: why they still wait
			text += fmt.Sprintf(", handed over by token %d", h.HandedOverBy)
		}
		if r := h.Recall; r != nil {
			text += ", asked for by " + recalledBy(*r)
		}
		if o.HolderCount > 1 {
			text += fmt.Sprintf(" and %d more", o.HolderCount-1)
		}
	case o.HolderCount > 0:
		text = "held by somebody whom you may not see"
	case o.Grace:
		text = fmt.Sprintf(graceText, short(o.DelayRemaining))
	case o.DelayRemaining > 0:
		text = fmt.Sprintf("delayed for %s more, because its holder was lost", short(o.DelayRemaining))
	}
	if o.Position > 1 {
		text += fmt.Sprintf(", %d ahead in the queue", o.Position-1)
	} else if n := len(o.Ahead); n > 0 {
		text += fmt.Sprintf(", %d waiting", n)
	}
	return text
}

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
					fmt.Fprintf(out, "asked for %s%s\n", printable(name), untilGiven(ctx, c, name))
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

// untilGiven says when a lock that was asked for is free at the latest: a holder was
// perhaps promised more time than it is given now.
func untilGiven(ctx context.Context, c *client.Client, name string) string {
	k, err := c.Get(ctx, name)
	if err != nil { // who may ask need not be allowed to read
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

// namesOf is a list of names for a sentence.
func namesOf(names []string) string {
	var quoted []string
	for _, name := range names[:min(len(names), 10)] {
		quoted = append(quoted, strconv.Quote(name))
	}
	if more := len(names) - len(quoted); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(quoted, ", "), more)
	}
	return strings.Join(quoted, ", ")
}

// confirm asks on a terminal whether to go on; elsewhere nobody can be asked, and
// --force has said it. Errors: also ctx's.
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

func getCommand() *cobra.Command {
	r := &remote{}
	return r.addRead(&cobra.Command{
		Use: "get NAME", Short: "Show one lock with its holders and waiters", Args: exactly("NAME"),
		Example: `  distlock lock get orders/42`,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			k, err := c.Get(cmd.Context(), args[0], r.read()...)
			if err != nil {
				return err
			}
			return r.print(cmd.OutOrStdout(), k, func(w io.Writer) { showLock(w, k) })
		}),
	}, basicFormats)
}

func showLock(w io.Writer, k client.LockInfo) {
	state := "free"
	switch {
	case len(k.Holders) > 0:
		state = "held, " + modeName(k.Holders[0].Shared)
		if k.Limit > 0 {
			state += fmt.Sprintf(", %d of at most %d", k.Permits, k.Limit)
		}
	case k.Grace:
		state = fmt.Sprintf(graceText, short(k.DelayRemaining))
	case k.DelayRemaining > 0:
		state = fmt.Sprintf("delayed for %s more", short(k.DelayRemaining))
	}
	if k.Declared {
		state += fmt.Sprintf("; declared, clock %d", k.Clock)
	}
	fmt.Fprintf(w, "%s: %s\n", printable(k.Name), state)
	var rows [][]string
	for _, h := range k.Holders {
		rows = append(rows, []string{"holds", h.Token.String(), strconv.FormatUint(h.LeaseID, 10), ago(h.Since), dash(h.Owner), shownAs(h.Principal), metadataText(h.Metadata)})
	}
	for i, x := range k.Waiters {
		rows = append(rows, []string{fmt.Sprintf("waits %d", i+1), "-", strconv.FormatUint(x.LeaseID, 10), ago(x.Since), dash(x.Owner), shownAs(x.Principal), metadataText(x.Metadata)})
	}
	if len(rows) > 0 {
		of := []column{{}, {"TOKEN", 0}, {"LEASE", 0}, {"FOR", 0}, {"OWNER", 8}, {"PRINCIPAL", 8}, {"METADATA", 8}}
		for at := len(of) - 1; of[at].name == "METADATA" || of[at].name == "PRINCIPAL"; at-- {
			if slices.ContainsFunc(rows, func(row []string) bool { return row[at] != "" }) {
				continue
			}
			of = slices.Delete(of, at, at+1)
			for i := range rows {
				rows[i] = slices.Delete(rows[i], at, at+1)
			}
		}
		columns(w, of, rows)
	}
	for _, h := range k.Holders {
		if h.Recall != nil {
			fmt.Fprintf(w, "token %d is asked for by %s, within %s\n", h.Token, recalledBy(*h.Recall), short(h.Recall.Remaining))
		}
		if h.HandedOverBy != 0 {
			fmt.Fprintf(w, "token %d was handed over by token %d\n", h.Token, h.HandedOverBy)
		}
	}
	showMore(w, k.HolderCount-len(k.Holders), "holding")
	showMore(w, k.WaiterCount-len(k.Waiters), "waiting")
}

// shownAs is a principal that says something: not that of whoever shows nothing.
func shownAs(principal string) string {
	if principal == "anonymous" {
		return ""
	}
	return principal
}

func lsCommand() *cobra.Command {
	r := &remote{}
	var owner, principal, mode string
	var waiting bool
	cmd := &cobra.Command{
		Use: "ls [PREFIX]", Short: "List locks: who holds what, and how many wait", Args: atMostOne("PREFIX"),
		Example: `  distlock lock ls
  distlock lock ls orders/ -o json
  distlock lock ls --owner host-7:4711 --waiting -o name`,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			if mode != "" && mode != "exclusive" && mode != "shared" && mode != "free" {
				return usage("--mode must be exclusive, shared or free, and is %q", mode)
			}
			opts := []client.ListOption{client.Owner(owner), client.Principal(principal)}
			if r.stale() {
				opts = append(opts, client.Stale())
			}
			list := lockListing
			list.skip = func(k client.LockInfo) bool { return mode != "" && mode != modeOf(k) || waiting && k.WaiterCount == 0 }
			return list.write(&r.printer, cmd.OutOrStdout(), c.List(cmd.Context(), optionalArg(args), opts...))
		}),
	}
	cmd.Flags().StringVar(&owner, "owner", "", "only those that this owner holds or waits for")
	cmd.Flags().StringVar(&principal, "principal", "", "only those that somebody holds or waits for who was found to be this one, such as cert:billing")
	cmd.Flags().StringVar(&mode, "mode", "", "only those held so: exclusive, shared, or free")
	cmd.Flags().BoolVar(&waiting, "waiting", false, "only those that somebody waits for")
	completeFlag(cmd, "mode", "exclusive", "shared", "free")
	return r.addRead(cmd, listFormats)
}

var lockListing = listing[client.LockInfo]{
	key: "locks", row: lockRow, name: func(k client.LockInfo) string { return k.Name },
	columns: []column{{"NAME", 12}, {"TOKEN", 0}, {"FOR", 0}, {"WAITING", 0}, {"OWNER", 8}},
	wide: []column{{"NAME", 12}, {"MODE", 0}, {"TOKEN", 0}, {"LEASE", 0}, {"FOR", 0}, {"HOLDERS", 0}, {"WAITING", 0},
		{"OWNER", 8}, {"PRINCIPAL", 8}, {"METADATA", 8}},
}

func modeOf(k client.LockInfo) string {
	if len(k.Holders) == 0 {
		return "free"
	}
	return modeName(k.Holders[0].Shared)
}

func lockRow(k client.LockInfo, wide bool) []string {
	token, since, owner, principal, lease, metadata := "-", "-", "-", "-", "-", ""
	if n := len(k.Holders); n > 0 {
		h := k.Holders[0]
		token, since, owner, principal = h.Token.String(), ago(h.Since), dash(h.Owner), dash(h.Principal)
		lease, metadata = strconv.FormatUint(h.LeaseID, 10), metadataText(h.Metadata)
		if n = k.HolderCount; n > 1 && !wide {
			token = fmt.Sprintf("%s (+%d)", token, n-1)
		}
	} else if k.DelayRemaining > 0 {
		token = "delayed"
	}
	if wide {
		return []string{k.Name, modeOf(k), token, lease, since, strconv.Itoa(k.HolderCount), strconv.Itoa(k.WaiterCount), owner, principal, metadata}
	}
	return []string{k.Name, token, since, strconv.Itoa(k.WaiterCount), owner}
}

func checkCommand() *cobra.Command {
	r := &remote{}
	var token uint64
	cmd := &cobra.Command{
		Use: "check NAME --token N", Short: "Tell whether a token holds a lock now; exit 1 if not", Args: exactly("NAME"),
		Example: `  distlock lock check orders/42 --token 17`,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			if token == 0 {
				return usage("--token is needed: the token of a grant, which is never 0")
			}
			check, err := c.CheckToken(cmd.Context(), args[0], fence.Token(token))
			if err != nil {
				return err
			}
			err = r.print(cmd.OutOrStdout(), check, func(w io.Writer) {
				switch {
				case check.Live:
					fmt.Fprintf(w, "token %d holds %s\n", token, printable(args[0]))
				case check.CurrentToken != 0:
					fmt.Fprintf(w, "token %d does not hold %s; token %d does\n", token, printable(args[0]), check.CurrentToken)
				default:
					fmt.Fprintf(w, "token %d does not hold %s; nobody does\n", token, printable(args[0]))
				}
			})
			if err == nil && !check.Live {
				return &exitError{code: exitFailed}
			}
			return err
		}),
	}
	cmd.Flags().Uint64Var(&token, "token", 0, "the token in question")
	return r.addOutput(cmd, basicFormats)
}

func watchCommand() *cobra.Command {
	r := &remote{}
	var from uint64
	cmd := &cobra.Command{
		Use: "watch [PREFIX]", Short: "Print what happens to locks, as it happens", Args: atMostOne("PREFIX"),
		Example: `  distlock lock watch orders/`,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			return printStream(cmd, &r.printer, c.Watch(cmd.Context(), optionalArg(args), from), showEvent)
		}),
	}
	cmd.Flags().Uint64Var(&from, "from", 0, "first revision wanted; 0 for from now on")
	return r.addOutput(cmd, basicFormats)
}

// recalledBy says who asks for a lock, and why.
func recalledBy(r client.Recall) string {
	text := printable(dash(r.By))
	if r.Reason != "" {
		text += fmt.Sprintf(" (%s)", printable(r.Reason))
	}
	return text
}

func observeCommand() *cobra.Command {
	r := &remote{}
	return r.addOutput(&cobra.Command{
		Use: "observe NAME", Short: "Print who holds a lock, and its value, at each change", Args: exactly("NAME"),
		Long: `Print who holds a lock, and the value beside it, now and after each change.

What changes very fast is left out; nothing is older than the line before. It
goes on over reconnects and changes of the cluster's leader.`,
		Example: `  distlock lock observe scheduler`,
		RunE: r.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			return printStream(cmd, &r.printer, c.Observe(cmd.Context(), args[0]), showHolder)
		}),
	}, basicFormats)
}

func showHolder(w io.Writer, h client.Holder) {
	what := "free"
	if h.Token != 0 {
		what = fmt.Sprintf("held by %s, token %d", printable(dash(h.Owner)), h.Token)
	}
	if v := h.Value(); v != "" {
		what += ": " + printable(v)
	}
	fmt.Fprintln(w, time.Now().Format("15:04:05.000"), what)
}

func showEvent(w io.Writer, e client.Event) {
	what := string(e.Kind)
	if e.Kind == client.EventEnded {
		what = string(e.Cause)
	}
	if e.By != "" {
		what += " by " + recalledBy(client.Recall{By: e.By, Reason: e.Reason})
	}
	if e.Kind == client.EventRecalled {
		what += " within " + short(e.Within)
	}
	fmt.Fprintf(w, "%s %s %s", e.Time.Local().Format("15:04:05.000"), printable(e.Name), what)
	if e.Token != 0 {
		fmt.Fprintf(w, " token %d", e.Token)
	}
	if e.Owner != "" {
		fmt.Fprintf(w, " %s", printable(e.Owner))
	}
	if e.HandedOverBy != 0 {
		fmt.Fprintf(w, ", handed over by token %d", e.HandedOverBy)
	}
	fmt.Fprintln(w)
}

// printStream prints values as they arrive, until the command is interrupted or its reader exits.
func printStream[T any](cmd *cobra.Command, p *printer, values iter.Seq2[T, error], show func(io.Writer, T)) error {
	go endWithReader(os.Stdout)
	for v, err := range values {
		if err := cmp.Or(cmd.Context().Err(), err); err != nil {
			return err
		}
		if err := p.print(cmd.OutOrStdout(), v, func(w io.Writer) { show(w, v) }); err != nil {
			return err
		}
	}
	return nil
}
