package stack

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/bulk"
	"github.com/distlock/distlock/internal/test/kit/invariants"
)

// The operator aims at the leases of the crew, and at the holders of its locks. No client with a short TTL that
// counts toward lossBounds uses those locks.
const (
	crew          = "crew"
	commandPrefix = "command "
)

var crewLocks = []string{"crew/0", "crew/1", "crew/2"}

// targets records what commands have revoked, broken or recalled. The promise no longer covers those holds.
type targets struct {
	leases, tokens sync.Map
}

func (t *targets) has(l *client.Lock) bool {
	_, hasLease := t.leases.Load(l.LeaseID())
	_, hasToken := t.tokens.Load(uint64(l.Token()))
	return hasLease || hasToken
}

// startOperator starts the operator and its targets: a queue for the first lock, and a chain of explicit leases behind it.
func (w *world) startOperator(newUser func(host string) user, spawn func(func(*rand.Rand))) {
	victim, bystander := newUser(crew), newUser("bystander")
	victim.ttl, bystander.ttl = client.DefaultTTL, client.DefaultTTL
	for _, u := range []user{victim, victim, victim, bystander} {
		spawn(func(r *rand.Rand) { w.hold(r, u, crewLocks[0], 20*time.Second) })
	}
	for i, name := range crewLocks[1:] {
		spawn(func(r *rand.Rand) { w.holdAndWait(r, victim, name, crewLocks[i]) })
	}
	processes := []user{newUser("admin")}
	for range 3 {
		processes = append(processes, w.connect("admin", w.members[0]))
	}
	spawn(func(r *rand.Rand) { w.operate(r, processes) })
}

// holdAndWait acquires two locks in turn under an explicit lease, again and again.
func (w *world) holdAndWait(r *rand.Rand, u user, first, second string) {
	for sleep(w.ctx, between(r, 0, time.Second)) {
		l, err := u.Grant(w.ctx, pick(r, ttls...))
		if err != nil {
			continue
		}
		for _, name := range []string{first, second} {
			lock, err := l.Acquire(w.ctx, name)
			if err != nil {
				break
			}
			event := invariants.Event{At: w.now(), Kind: invariants.Believes, Who: u.id, Token: uint64(lock.Token()), Locks: []string{name}, Until: hangs}
			if lock.Err() == nil {
				w.history.Add(event)
			}
			context.AfterFunc(lock.Context(), func() {
				event.At, event.Kind = w.now(), invariants.Doubts
				w.history.Add(event)
			})
		}
		select {
		case <-l.Done():
		case <-time.After(between(r, 0, 5*time.Second)):
		case <-w.ctx.Done():
		}
		_ = l.Revoke(w.ctx) // the client retries in the background
	}
}

// command is one run of the command line.
type command struct {
	user
	by       string // identifies it in the events
	onSelect func() // called once it knows its targets
}

// operate runs commands, abandons some halfway, and repeats some. Each process but the last may be killed.
func (w *world) operate(r *rand.Rand, processes []user) {
	var action string
	var run func(context.Context, command) error
	for n, repeats := 1, false; ; n, repeats = n+1, r.IntN(3) == 0 {
		pause := between(r, 0, time.Second)
		if !repeats {
			pause = between(r, time.Second, 8*time.Second)
			action, run = w.chooseCommand(r)
		}
		if !sleep(w.ctx, pause) {
			return
		}
		ending := pick(r, "finished", "finished", "interrupted", "killed")
		if ending == "killed" && len(processes) == 1 {
			ending = "interrupted"
		}
		now := w.current()
		patience := time.Duration(r.Int64N(int64(4 * (4*w.latency + min(now.syncTime(now.leader), slowSync))))) // about four commits
		if ending = w.runCommand(processes[0], fmt.Sprint(commandPrefix, n), action, run, ending, patience); ending == "killed" {
			processes = processes[1:]
		}
		w.count(fmt.Sprintf("commands: %s, %s", action, ending))
	}
}

// runCommand abandons a command as ending says, if it still runs that long after its selection. It returns the actual ending.
func (w *world) runCommand(u user, by, action string, run func(context.Context, command) error, ending string, patience time.Duration) string {
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	abandon, done := make(chan struct{}), make(chan struct{})
	onSelect := func() {
		if ending != "finished" {
			time.AfterFunc(patience, func() { close(abandon) })
		}
	}
	w.notef("%s: %s", by, action)
	w.tasks.Go(func() {
		defer close(done)
		w.notef("%s returned %v", by, run(ctx, command{u, by, onSelect}))
	})
	select {
	case <-done:
		return "finished"
	case <-abandon:
	}
	w.notef("%s is %s", by, ending)
	if ending == "killed" {
		u.sockets.Kill()
		return ending
	}
	cancel()
	<-done
	return ending
}

func (w *world) chooseCommand(r *rand.Rand) (action string, run func(context.Context, command) error) {
	action = pick(r, "revoke many", "revoke many", "revoke many", "revoke one", "break", "recall")
	if action == "revoke many" {
		return action, w.revokeMany
	}
	name, within := pick(r, crewLocks...), pick(r, 0, time.Second, 10*time.Second)
	var target *client.Holder // a repeat names the same lease or token
	var mu sync.Mutex         // a killed command may still be running
	return action, func(ctx context.Context, c command) error {
		info, err := c.Get(ctx, name)
		if err != nil || len(info.Holders) == 0 {
			return err
		}
		mu.Lock()
		target = cmp.Or(target, &info.Holders[0])
		h := *target
		mu.Unlock()
		c.onSelect()
		switch action {
		case "revoke one":
			w.recordSelection(c, h.LeaseID, 0)
			return c.Admin().RevokeLease(ctx, h.LeaseID, client.RevokeRequest{By: c.by})
		case "break":
			w.recordSelection(c, h.LeaseID, uint64(h.Token))
			return c.Admin().Break(ctx, name, client.BreakRequest{Token: h.Token, By: c.by})
		}
		return c.Recall(ctx, name, client.RecallRequest{Token: h.Token, Within: within, By: c.by})
	}
}

// revokeMany is `distlock lease revoke --owner crew`.
func (w *world) revokeMany(ctx context.Context, c command) error {
	var selected []uint64
	leases := func(yield func(client.LeaseInfo, error) bool) {
		for l, err := range c.Admin().LeasesOf(ctx, crew, "") {
			if !yield(l, err) {
				return
			}
			selected = append(selected, l.ID)
			w.recordSelection(c, l.ID, 0)
		}
		w.notef("%s selects the leases %v", c.by, selected)
		c.onSelect()
	}
	b := bulk.Revocation{Client: c.Client, Request: client.RevokeRequest{By: c.by}, Timeout: 10 * time.Second}
	if err := b.Run(ctx, leases, math.MaxUint64); err != nil {
		return err
	}
	for _, id := range selected {
		w.history.Add(invariants.Event{At: w.now(), Kind: invariants.Revoked, Lease: id})
	}
	return nil
}

func (w *world) recordSelection(c command, lease, token uint64) {
	w.history.Add(invariants.Event{At: w.now(), Kind: invariants.Selected, By: c.by, Lease: lease, Token: token})
}
