package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distlock/distlock/client"
)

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

func (f *acquireFlags) isShared() bool { return f.shared || f.limit > 0 }

// within returns the deadline for a bounded acquisition: the wait plus answerMargin, or the call
// timeout if that is longer. A bounded wait also shortens the call timeout, unless --timeout is
// given.
func (f *acquireFlags) within(flags *pflag.FlagSet, timeout time.Duration) time.Duration {
	if (flags.Changed("wait") || flags.Changed("nonblock")) && !flags.Changed("timeout") {
		timeout = shortTimeout
	}
	return max(f.wait+answerMargin, timeout)
}

// answerMargin is added to the wait, or the client would ask the server to wait less than the user
// wants.
const answerMargin = time.Second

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
			catchSIGPIPE()
			ctx, ended := untilSignal(cmd.Context(), syscall.SIGHUP, syscall.SIGQUIT)
			asking, cancel := context.WithTimeout(ctx, f.within(cmd.Flags(), r.timeout))
			defer cancel()
			lock, err := c.AcquireAll(asking, names, opts...)
			if err != nil {
				return exitBySignal(ended(), notAcquired(err))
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
			err = r.printOrUndo(ctx, cmd.OutOrStdout(), v, func(w io.Writer) {
				for _, name := range lock.Names() {
					fmt.Fprintf(w, "acquired %s: token %d, lease %d, expires in %s\n", printable(name), v.Token, v.LeaseID, v.TTL)
				}
			}, "lock", lock.Release)
			return exitBySignal(ended(), err)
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

// notAcquired adds to a refusal what the request was waiting for.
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
		if h.HandedOverBy != 0 { // explains why earlier waiters still wait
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
