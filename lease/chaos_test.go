package lease

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/lease/machine"
)

// chaoticLog is a log with a slow disk that occasionally loses leadership while a batch is in
// flight, which may or may not take effect. Sometimes it reports only the next gain, not the
// loss before it.
type chaoticLog struct {
	script
	rng   *rand.Rand // under mu
	calm  bool       // under mu: stop losing leadership
	group sync.WaitGroup
}

func (l *chaoticLog) Propose(b machine.Batch, done func(machine.Outcome, error)) {
	l.mu.Lock()
	term, took, lost := l.term, time.Duration(l.rng.IntN(30))*time.Millisecond, !l.calm && l.rng.IntN(50) == 0
	l.mu.Unlock()
	l.group.Go(func() {
		if term == 0 {
			done(machine.Outcome{}, ErrNotLeader)
			return
		}
		time.Sleep(took)
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.term == term && !lost {
			b.Term = term
			done(l.store.Apply(b), nil)
			return
		}
		// Whether the batch takes effect is decided before anyone leads again.
		if l.term == term && l.rng.IntN(2) == 0 {
			b.Term = term
			l.store.Apply(b)
		}
		if l.term == term {
			l.nextTerm()
		}
		done(machine.Outcome{}, ErrOutcomeUnknown)
	})
}

func (l *chaoticLog) Confirm(term uint64, done func(error)) {
	l.mu.Lock()
	took := time.Duration(l.rng.IntN(10)) * time.Millisecond
	l.mu.Unlock()
	l.group.Go(func() {
		time.Sleep(took)
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.term != term {
			done(ErrNotLeader)
			return
		}
		done(nil)
	})
}

// nextTerm ends the current term and starts another. The caller must hold mu.
func (l *chaoticLog) nextTerm() {
	term := l.term + 1
	if l.rng.IntN(2) == 0 {
		l.leadership <- Leadership{}
	}
	l.term = term
	l.leadership <- Leadership{Leader: true, Term: term}
}

// TestChaos runs clients that acquire, renew, reconnect, give up and vanish, on a log that
// keeps losing leadership. No lease may expire before its client's deadline, no two clients
// may consider the same lock held, tokens must increase, and nothing may remain at the end.
func TestChaos(t *testing.T) {
	for seed := range explore.Seeds(t, 50) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { chaos(t, seed) })
		})
	}
}

func chaos(t *testing.T, seed uint64) {
	store := NewStore(0)
	l := &chaoticLog{script: script{store: store, leadership: make(chan Leadership, 64)}, rng: rand.New(rand.NewPCG(seed, 1))}
	l.term = 1
	l.leadership <- Leadership{Leader: true, Term: 1}
	r := start(t, store, l)

	var mu sync.Mutex
	holders := map[string]int{} // the client that considers each lock held
	last := map[string]uint64{} // tokens
	hold := func(id int, name string, token uint64) {
		mu.Lock()
		defer mu.Unlock()
		if other, held := holders[name]; held {
			t.Errorf("%d and %d hold %s", other, id, name)
		}
		if token <= last[name] {
			t.Errorf("token %d of %s comes after %d", token, name, last[name])
		}
		holders[name], last[name] = id, token
	}
	unhold := func(name string) {
		mu.Lock()
		defer mu.Unlock()
		delete(holders, name)
	}

	var clients sync.WaitGroup
	for id := range 8 {
		rng := rand.New(rand.NewPCG(seed, uint64(id)+100))
		clients.Go(func() {
			for i := range 12 {
				c := &chaosClient{rig: r, rng: rng, id: id, request: RequestID(id*1000 + i + 1), name: fmt.Sprint("lock", rng.IntN(3))}
				c.once(hold, unhold)
			}
		})
	}
	clients.Wait()
	l.mu.Lock()
	l.calm = true
	l.mu.Unlock()
	time.Sleep(time.Minute) // whatever was left behind expires
	r.checkEmpty()
	r.cancel()
	<-r.ended
	l.group.Wait()
	at := r.loop
	kept := map[string]int{
		"parked": len(at.waiting.parked), "bounds": len(at.waiting.byTimer), "ending": len(at.waiting.timedOut), "newest": len(at.waiting.newest),
		"marks":  len(at.marks.leases),
		"leases": len(at.leases), "lossy": len(at.expiry.lossy), "delays": len(at.expiry.delays) + len(r.deadlines.at), "recalls": len(at.recalls.byToken) + len(at.recalls.byLease), "due": len(at.expiry.due),
	}
	for what, n := range kept {
		if n != 0 {
			t.Errorf("the loop keeps %d %s", n, what)
		}
	}
	if at.reserved != (usage{}) {
		t.Errorf("%+v reserved", at.reserved)
	}
}

// chaosClient runs one acquisition from start to finish.
type chaosClient struct {
	*rig
	rng     *rand.Rand
	id      int
	request RequestID
	name    string
}

func (c *chaosClient) once(hold func(int, string, uint64), unhold func(string)) {
	ttl := time.Duration(500+c.rng.IntN(1000)) * time.Millisecond
	g, sent, ok := c.acquire(ttl)
	if !ok {
		return
	}
	// It holds until its own deadline, which moves with each acknowledged
	// renewal.
	deadline := sent.Add(ttl)
	if !time.Now().Before(deadline) {
		return
	}
	hold(c.id, c.name, uint64(g.Token))
	defer unhold(c.name)
	for range c.rng.IntN(5) {
		time.Sleep(time.Duration(c.rng.Int64N(int64(ttl) / 3)))
		if !time.Now().Before(deadline) {
			return
		}
		sent = time.Now()
		ctx, cancel := context.WithDeadline(context.Background(), deadline)
		list, err := c.KeepAlive(ctx, []ID{g.Lease})
		cancel()
		switch {
		case err == nil && list[0].Err == nil:
			deadline = sent.Add(ttl)
		case err == nil && !errors.Is(list[0].Err, ErrOutcomeUnknown):
			c.t.Errorf("the lease of %s is gone %v before its time: %v", c.name, time.Until(deadline), list[0].Err)
			return
		}
	}
	if c.rng.IntN(4) == 0 { // it vanishes, and considers the lock held until its deadline
		time.Sleep(time.Until(deadline))
		return
	}
	unhold(c.name) // before the release: the next grant may come first
	for range 20 {
		err := c.Release(context.Background(), ReleaseRequest{Lease: g.Lease, Name: c.name, Token: g.Token})
		if err == nil {
			return
		}
		if reason(err) == machine.ReasonNotHeld && time.Now().Before(deadline) {
			c.t.Errorf("released in time, but not held: %v", err)
		}
		if reason(err) != "" {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// acquire retries with the same request ID across leader changes and lost connections, as a
// real client does. Sometimes it gives up.
func (c *chaosClient) acquire(ttl time.Duration) (Hold, time.Time, bool) {
	wait := []time.Duration{0, 300 * time.Millisecond, WaitForever, WaitForever}[c.rng.IntN(4)]
	for range 100 {
		ctx, cancel := context.WithCancelCause(context.Background())
		var alarm *time.Timer
		switch after := time.Duration(c.rng.IntN(400)) * time.Millisecond; c.rng.IntN(4) {
		case 0:
			alarm = time.AfterFunc(after, func() { cancel(nil) })
		case 1:
			alarm = time.AfterFunc(after, func() { cancel(ErrDetached) })
		}
		sent := time.Now()
		g, err := c.Acquire(ctx, AcquireRequest{Request: c.request, Names: []string{c.name}, TTL: ttl, Wait: wait})
		if alarm != nil {
			alarm.Stop()
		}
		cancel(nil)
		var held *HeldError
		var timeout *WaitTimeoutError
		switch {
		case err == nil:
			return g, sent, true
		case errors.Is(err, ErrNotLeader), errors.Is(err, ErrOutcomeUnknown), errors.Is(err, ErrDetached):
			time.Sleep(time.Duration(c.rng.IntN(50)) * time.Millisecond)
			continue
		case errors.Is(err, context.Canceled), errors.As(err, &held), errors.As(err, &timeout),
			reason(err) == machine.ReasonRequestEnded, reason(err) == machine.ReasonLeaseEnded:
			return Hold{}, sent, false
		}
		c.t.Errorf("acquire: %v", err)
		return Hold{}, sent, false
	}
	c.t.Errorf("request %d never completed", c.request)
	return Hold{}, time.Time{}, false
}
