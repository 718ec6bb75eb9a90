package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

const maxTTL = 2500 * time.Millisecond

// client is a simulated client that follows the rules of package client. It computes a
// lease's deadline on its own clock, from the send time of the request, minus the safety
// margin. It retries a request under the same ID until it gets a response, and abandons
// requests that it has given up on. Each client runs in one goroutine.
type client struct {
	w         *World
	id        int
	who       int // identity in the history; changes when the client dies and is replaced
	rate      float64
	rng       *rand.Rand
	nodeIndex int // index of the node that it talks to
	latency   int // the usual delay of a message varies by this many microseconds

	mu       sync.Mutex
	calls    uint64
	requests uint64
	killed   chan struct{}
	stopped  bool
	done     chan struct{} // closed when the client has finished
}

func newClient(w *World, id int, rate float64) *client {
	return &client{w: w, id: id, who: id, rate: rate, latency: 3000, rng: w.rng(20, uint64(id)), killed: make(chan struct{}), done: make(chan struct{})}
}

// kill stops the client at the end of the run.
func (c *client) kill() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.stopped {
		c.stopped = true
		close(c.killed)
	}
}

// now returns the time on the client's clock.
func (c *client) now() time.Duration { return time.Duration(float64(c.w.time()) * c.rate) }

// toWorldTime converts a duration on the client's clock to the simulation's reference clock.
func (c *client) toWorldTime(d time.Duration) time.Duration {
	return time.Duration(float64(d) / c.rate)
}

func (c *client) key() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls++
	return 30<<56 | uint64(c.id)<<40 | c.calls
}

// sleep sleeps for d on the client's clock. It returns false if the run is over.
func (c *client) sleep(d time.Duration) bool {
	wake := make(chan struct{})
	c.w.after(c.toWorldTime(d), c.key(), func() bool { close(wake); return true })
	select {
	case <-wake:
		return true
	case <-c.killed:
		return false
	}
}

func (c *client) record(e invariants.Event) {
	e.Who = c.who
	c.w.record(e)
}

// reply is the result of a call.
type reply struct {
	value any
	err   error
}

var (
	errTimeout = errors.New("sim: request timed out")
	errRefused = errors.New("sim: connection refused")
	errKilled  = errors.New("sim: the run is over")
)

// call makes one attempt over the network. The request or the response may be lost or
// delayed, and the node may be down. When the client gives up on the attempt, it closes the
// connection with cause, which the node may or may not notice. The scheduler calls ack for
// every response that reaches the client, even after the client has given up.
func (c *client) call(patience time.Duration, cause error, fn func(context.Context, *lease.Manager) (any, error), ack func(any, error)) (any, error) {
	n := c.w.cluster.nodes[c.nodeIndex%len(c.w.cluster.nodes)]
	key := c.key()
	r := c.w.rng(key)
	clear := c.w.faultFree || c.quiet()
	delay := func() time.Duration {
		d := time.Duration(50+r.IntN(c.latency)) * time.Microsecond
		if !clear && r.IntN(25) == 0 {
			d *= time.Duration(1 + r.IntN(800))
		}
		return d
	}
	lostThere, lostBack := !clear && r.IntN(40) == 0, !clear && r.IntN(40) == 0
	there, back := delay(), delay()
	given := make(chan reply, 2)
	ctx, cancel := connection()
	if !lostThere {
		c.w.after(there, key<<4|1, func() bool {
			if !n.up {
				given <- reply{nil, errRefused}
				return true
			}
			n.after(0, key<<4|2, func() bool {
				manager, life := n.manager, n.incarnation.Load()
				go func() {
					v, err := fn(ctx, manager)
					c.w.after(back, key<<4|3, func() bool {
						if n.incarnation.Load() != life || lostBack {
							return false
						}
						if ack != nil {
							ack(v, err)
						}
						given <- reply{v, err}
						return true
					})
				}()
				return true
			})
			return false
		})
	}
	c.w.after(c.toWorldTime(patience), key<<4|4, func() bool {
		given <- reply{nil, errTimeout}
		return true
	})
	select {
	case x := <-given:
		if x.err == errTimeout || x.err == errRefused {
			c.nodeIndex++
			n.after(there+delay(), key<<4|5, func() bool { cancel(cause); return true })
		}
		var other *lease.NotLeaderError
		if errors.As(x.err, &other) {
			c.nodeIndex++
			fmt.Sscanf(other.Hint, nodeAddress, &c.nodeIndex)
		}
		return x.value, x.err
	case <-c.killed:
		cancel(cause)
		return nil, errKilled
	}
}

// connection returns the context for an attempt. It is canceled when the node notices that
// the connection was closed.
func connection() (context.Context, context.CancelCauseFunc) {
	return context.WithCancelCause(context.Background())
}

func (c *client) quiet() bool {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	return c.w.quiet
}

func (c *client) closing() bool {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	return c.w.closing
}

// retryable reports whether err means that the request had no effect or that its outcome is
// unknown.
func retryable(err error) bool {
	return errors.Is(err, errTimeout) || errors.Is(err, errRefused) || errors.Is(err, lease.ErrNotLeader) ||
		errors.Is(err, lease.ErrOutcomeUnknown) || errors.Is(err, lease.ErrStopping) || errors.Is(err, lease.ErrSuperseded) ||
		errors.Is(err, lease.ErrDetached) || errors.Is(err, context.Canceled)
}

// callUntilDone retries a call until it gets a definite response.
func (c *client) callUntilDone(fn func(context.Context, *lease.Manager) (any, error), ack func(any, error)) (any, error) {
	for {
		v, err := c.call(500*time.Millisecond, lease.ErrDetached, fn, ack)
		if err == nil || !retryable(err) {
			return v, err
		}
		if !c.sleep(time.Duration(5+c.rng.IntN(100)) * time.Millisecond) {
			return nil, errKilled
		}
	}
}

// run performs random operations, one at a time, until the run winds down.
func (c *client) run() {
	defer close(c.done)
	for !c.closing() && c.sleep(time.Duration(c.rng.IntN(150))*time.Millisecond) {
		switch k := c.rng.IntN(20); {
		case k < 12:
			c.useImplicitLease()
		case k < 16:
			c.useExplicitLease()
		case k < 18:
			c.readLock()
		case k < 19:
			c.actAsOperator()
		default:
			c.sleep(time.Duration(c.rng.IntN(2000)) * time.Millisecond)
		}
	}
}

// probe measures progress after the faults have ended, using uncontended locks.
func (c *client) probe() {
	defer close(c.done)
	for i := range uint64(20) {
		sent := c.w.time()
		name := fmt.Sprint("probe", i)
		v, err := c.callUntilDone(func(ctx context.Context, m *lease.Manager) (any, error) {
			return managerAPI{m}.Acquire(ctx, lease.AcquireRequest{Request: lease.RequestID(c.w.id(c.id, i+1)), Names: []string{name}, TTL: time.Second})
		}, nil)
		if err == errKilled {
			return
		}
		if err == nil {
			c.record(invariants.Event{Kind: invariants.Progressed, Sent: sent})
			c.release(0, name, uint64(v.(grantedHold).Token))
		}
		if !c.sleep(100 * time.Millisecond) {
			return
		}
	}
}

// acquisition describes an acquire request that the client is about to make.
type acquisition struct {
	lease   lease.ID
	request uint64 // the request's ID in the history
	id      lease.RequestID
	lowest  lease.RequestID
	names   []string
	mode    lease.Mode
	limit   uint32
	permits uint32
	wait    time.Duration
	delay   time.Duration
	ttl     time.Duration
	atMost  time.Duration
	atLeast time.Duration
	unaware bool          // atMost comes from a policy, and the client ignores it in the grant
	flaky   bool          // its connections break early, and its client may then stay away
	polls   bool          // each retry has the whole wait limit, instead of the time that remains
	isDead  bool          // its client died while it waited
	first   time.Duration // when the first attempt was sent, on the client's clock

	devices   []string // nil outside the pool, in which limit counts all devices
	isUnnamed bool     // it sends them as an earlier release does

	replace *machine.Replace // nil for an ordinary request
	owner   string
	ended   machine.EndCause // why it failed, if it had been accepted
}

// hold returns the client's view of the request's grant.
func (w *acquisition) hold(g grantedHold) *hold {
	h := &hold{grant: g, limit: w.limit}
	if atMost := time.Duration(g.Options.HoldLimit()); atMost > 0 && !w.unaware {
		h.until = w.first + minusMargin(atMost)
	}
	return h
}

func (c *client) randomAcquisition() *acquisition {
	w := &acquisition{mode: machine.Exclusive}
	switch c.rng.IntN(11) {
	case 0, 1:
		w.names = []string{"a", "b"}
	case 2:
		w.names = []string{"b", "c"}
	case 3, 4:
		w.names = []string{"rw"}
		if c.rng.IntN(4) > 0 {
			w.mode = machine.Shared
		}
	case 5, 6:
		w.names, w.mode, w.limit = []string{"two"}, machine.Shared, 2
		if c.rng.IntN(2) == 0 {
			w.names, w.limit, w.permits = []string{"five", "five too"}[c.rng.IntN(2):], 5, uint32(1+c.rng.IntN(4))
		}
	default:
		w.names = []string{string(rune('a' + c.rng.IntN(3)))}
	}
	w.wait = []time.Duration{0, time.Duration(c.rng.IntN(1500)) * time.Millisecond, lease.WaitForever, lease.WaitForever}[c.rng.IntN(4)]
	w.ttl = []time.Duration{300 * time.Millisecond, time.Second, maxTTL}[c.rng.IntN(3)]
	if c.rng.IntN(6) == 0 {
		w.delay = time.Duration(c.rng.IntN(500)) * time.Millisecond
	}
	if c.rng.IntN(3) == 0 { // shorter or longer than the TTL
		w.atMost = lease.ShortestHoldLimit + time.Duration(c.rng.IntN([]int{500, 4000}[c.rng.IntN(2)]))*time.Millisecond
		w.unaware = c.rng.IntN(4) == 0
	}
	if w.mode == machine.Exclusive && c.rng.IntN(8) == 0 { // short, or long enough to be marked
		w.atLeast = time.Duration(c.rng.IntN([]int{500, 4000}[c.rng.IntN(2)])) * time.Millisecond
	}
	w.flaky = c.rng.IntN(4) == 0
	if c.w.hasPool() && c.rng.IntN(4) > 0 {
		c.usePool(w)
	}
	return w
}

// useImplicitLease acquires locks with an implicit lease and holds them for a while. It then
// releases them, or dies while holding them.
func (c *client) useImplicitLease() {
	w := c.randomAcquisition()
	if c.w.seed%3 != 0 && w.limit == 0 && c.rng.IntN(2) == 0 { // the other runs keep long queues of ordinary waiters
		c.makeReplacing(w)
	}
	w, g, sent, ok := c.acquireOrResume(w)
	if !ok {
		return
	}
	l := &clientLease{c: c, lease: g.Lease, ttl: w.ttl, grantedTTL: g.TTL, sent: sent}
	l.holds = append(l.holds, w.hold(g))
	// If the request waited, its TTL and its maximum hold time started at an unknown time, so
	// renew before using the lock.
	for c.now()-sent > w.ttl/4 || l.holds[0].until > 0 && c.now()-w.first > w.atMost/4 {
		if !l.renew() {
			if l.ended && w.atLeast > 0 {
				c.abandon(w)
			}
			if l.ended || !c.sleep(20*time.Millisecond) {
				return
			}
			if c.now()-l.sent > 20*w.ttl {
				return
			}
			continue
		}
		break
	}
	l.recordHeld()
	renewals := c.rng.IntN(8)
	if w.atMost > 0 && c.rng.IntN(2) == 0 {
		renewals = 100 // the work hangs, and the renewals continue
	}
	l.use(renewals)
	if c.rng.IntN(6) == 0 {
		c.die(l)
		return
	}
	l.recordNotHeld(l.holds[0])
	c.releaseOrHandOver(l, l.holds[0], 0, g.Locks[0].Name)
}

// die simulates the client's death and its replacement by a new client. The dead client's
// leases are left to expire.
func (c *client) die(l *clientLease) {
	for _, h := range l.holds {
		c.w.record(invariants.Event{At: 0, Kind: invariants.Gone, Who: c.who, Token: uint64(h.grant.Token)})
	}
	c.who += 100
}

func (c *client) grantLease(ttl time.Duration) (lease.ID, error) {
	c.requests++
	request := lease.RequestID(c.w.id(c.id, c.requests))
	began := c.w.time()
	v, err := c.callUntilDone(func(ctx context.Context, m *lease.Manager) (any, error) {
		id, err := managerAPI{m}.GrantLease(ctx, lease.GrantLeaseRequest{Request: request, TTL: ttl})
		c.w.record(invariants.Event{Kind: invariants.Touched, Lease: uint64(id)})
		return id, err
	}, func(v any, err error) {
		if err == nil {
			c.w.record(invariants.Event{Kind: invariants.Renewed, Who: c.id, Lease: uint64(v.(lease.ID)), TTL: ttl, Sent: began})
		}
	})
	if err != nil {
		return 0, err
	}
	return v.(lease.ID), nil
}

// useExplicitLease acquires several locks under one lease, one after another.
func (c *client) useExplicitLease() {
	ttl := []time.Duration{300 * time.Millisecond, time.Second, maxTTL}[c.rng.IntN(3)]
	sent := c.now()
	id, err := c.grantLease(ttl)
	if err != nil {
		return
	}
	l := &clientLease{c: c, lease: id, ttl: ttl, grantedTTL: ttl, sent: sent}
	for seq := range 1 + c.rng.IntN(5) {
		if l.ended || c.now() >= l.deadline() || c.closing() {
			break
		}
		w := c.randomAcquisition()
		w.lease, w.ttl = l.lease, 0
		if w.wait == lease.WaitForever { // the lease is only renewed between acquisitions
			w.wait = ttl / 3
		}
		w.id = lease.RequestID(seq + 1)
		w.lowest = w.id
		w.request = uint64(l.lease)<<40 | uint64(w.id)
		if g, _, ok := c.acquire(w); ok {
			l.holds = append(l.holds, w.hold(g))
			l.recordHeld()
		}
		if w.isDead {
			return
		}
		if !l.renew() && l.ended {
			break
		}
		l.use(c.rng.IntN(3))
		if len(l.holds) > 0 && c.rng.IntN(2) == 0 {
			h := l.holds[0]
			l.holds = l.holds[1:]
			l.recordNotHeld(h)
			c.releaseOrHandOver(l, h, l.lease, h.grant.Locks[0].Name)
		}
	}
	if c.rng.IntN(3) == 0 {
		c.die(l)
		return
	}
	for _, h := range l.holds {
		l.recordNotHeld(h)
		if c.rng.IntN(2) == 0 {
			c.release(l.lease, "", uint64(h.grant.Token))
		}
	}
	c.callUntilDone(func(ctx context.Context, m *lease.Manager) (any, error) {
		return nil, managerAPI{m}.RevokeLease(ctx, id, "itself")
	},
		func(_ any, err error) {
			if err == nil {
				c.w.record(invariants.Event{Kind: invariants.Revoked, Who: c.id, Lease: uint64(id)})
			}
		})
}

// acquire retries a request until it gets a definite response or gives up.
func (c *client) acquire(w *acquisition) (g grantedHold, sent time.Duration, ok bool) {
	who := c.who
	began := c.w.time()
	asked := invariants.Event{
		Kind: invariants.Asked, Request: w.request, Sent: began, Forever: w.wait == lease.WaitForever, Limit: int(w.limit), Permits: int(w.permits),
		Devices: w.devices,
	}
	if w.isUnnamed {
		c.w.unnamed.Store(w.request, true)
	}
	if w.replace != nil {
		asked.Resumes = uint64(w.replace.Resumes)
	}
	c.record(asked)
	patience := time.Duration(-1)
	if c.rng.IntN(6) == 0 {
		patience = time.Duration(c.rng.IntN(1500)) * time.Millisecond
	}
	start := c.now()
	w.first = start
	for {
		wait := w.wait
		if wait > 0 && !w.polls {
			wait = max(wait-(c.now()-start), time.Millisecond)
		}
		attempt := 300*time.Millisecond + time.Duration(c.rng.IntN(2500))*time.Millisecond
		if w.flaky {
			attempt /= 10
		}
		if patience >= 0 {
			attempt = min(attempt, max(patience-(c.now()-start), time.Millisecond))
		}
		cause := lease.ErrDetached
		if patience >= 0 && c.now()-start+attempt >= patience {
			cause = context.Canceled
			c.record(invariants.Event{Kind: invariants.Canceling, Request: w.request})
		}
		sent = c.now()
		worldSent := c.w.time()
		v, err := c.call(attempt, cause, func(ctx context.Context, m *lease.Manager) (any, error) {
			return c.serveAcquire(ctx, m, w, wait)
		}, func(v any, err error) {
			if err != nil {
				return
			}
			g := v.(grantedHold)
			e := invariants.Event{Kind: invariants.Acquired, Who: who, Request: w.request, Lease: uint64(g.Lease), Token: uint64(g.Token), Locks: w.names, Sent: began, TTL: g.TTL}
			c.w.record(e)
			if w.limit > 0 {
				c.w.record(invariants.Event{Kind: invariants.SawSlots, Who: who, Token: e.Token, Locks: w.names, Slots: slotsOf(g.Options, len(w.names)), Limit: int(w.limit), Permits: int(w.permits)})
			}
			if w.lease == 0 {
				e.Kind, e.Sent, e.Locks = invariants.Renewed, worldSent, nil
				c.w.record(e)
				e.Kind = invariants.Promised
				c.w.record(e)
			}
		})
		switch {
		case err == nil:
			return v.(grantedHold), sent, true
		case err == errKilled:
			return g, 0, false
		case !retryable(err):
			var held *lease.HeldError
			var timeout *lease.WaitTimeoutError
			if w.wait == lease.WaitForever && (errors.As(err, &held) || errors.As(err, &timeout)) {
				c.w.cluster.addViolation("I6", "request %d has no wait limit but failed with: %v", w.request, err)
			}
			c.recordRefusal(w, err)
			if w.atLeast > 0 { // an earlier attempt may have been granted
				c.abandon(w)
			}
			return g, 0, false
		}
		if patience >= 0 && c.now()-start >= patience {
			break
		}
		if w.flaky && err == errTimeout {
			if !c.stayAway(w) {
				return g, 0, false
			}
			continue
		}
		if !c.sleep(time.Duration(5+c.rng.IntN(60)) * time.Millisecond) {
			return g, 0, false
		}
	}
	c.abandon(w)
	return g, 0, false
}

// abandon ends a request whose grant, if there is one, has started no work.
func (c *client) abandon(w *acquisition) {
	who := c.who
	_, _ = c.callUntilDone(func(ctx context.Context, m *lease.Manager) (any, error) { // an error means that the client was killed
		return nil, managerAPI{m}.Abandon(ctx, w.lease, w.id, w.atLeast > 0)
	}, func(_ any, err error) {
		if err == nil {
			c.w.record(invariants.Event{Kind: invariants.Canceled, Who: who, Request: w.request})
		}
	})
}

// serveAcquire is the server side of an acquire call. The call may renew the lease whatever
// its outcome.
func (c *client) serveAcquire(ctx context.Context, m *lease.Manager, w *acquisition, wait time.Duration) (grantedHold, error) {
	endCall := c.beginCall(m, w, wait)
	g, err := managerAPI{m}.Acquire(ctx, w.withDevices(lease.AcquireRequest{
		Lease: w.lease, Request: w.id, LowestOpen: w.lowest, Names: w.names, Mode: w.mode, Limit: w.limit, Permits: w.permits,
		Wait: wait, LockDelay: w.delay, TTL: w.ttl, AtMost: w.atMost, Unaware: w.unaware, AtLeast: w.atLeast, Owner: w.owner, Replace: w.replace,
	}))
	endCall(err)
	c.w.record(invariants.Event{Kind: invariants.Touched, Request: w.request, Lease: uint64(g.Lease)})
	return g, err
}

// releaseOrHandOver releases a hold. If the hold was recalled for a particular waiter, it
// first tries to hand the hold over to that waiter.
func (c *client) releaseOrHandOver(l *clientLease, h *hold, id lease.ID, name string) {
	if r, recalled := l.recalls[h.grant.Token]; recalled && r.to != 0 {
		token := h.grant.Token
		c.record(invariants.Event{Kind: invariants.Releasing, Token: uint64(token)})
		who := c.who
		_, err := c.callUntilDone(func(ctx context.Context, m *lease.Manager) (any, error) {
			return nil, managerAPI{m}.Release(ctx, lease.ReleaseRequest{Lease: id, Name: name, Token: token, To: r.to})
		}, func(_ any, err error) {
			if err == nil {
				c.w.record(invariants.Event{Kind: invariants.Released, Who: who, Token: uint64(token)})
			}
		})
		if err == nil || err == errKilled {
			return
		}
	}
	c.release(id, name, uint64(h.grant.Token))
}

func (c *client) release(id lease.ID, name string, token uint64) {
	c.record(invariants.Event{Kind: invariants.Releasing, Token: token})
	who := c.who
	c.callUntilDone(func(ctx context.Context, m *lease.Manager) (any, error) {
		return nil, managerAPI{m}.Release(ctx, lease.ReleaseRequest{Lease: id, Name: name, Token: fence.Token(token)})
	}, func(_ any, err error) {
		if err == nil {
			c.w.record(invariants.Event{Kind: invariants.Released, Who: who, Token: token})
		}
	})
}

// readLock performs a linearizable read of a random lock.
func (c *client) readLock() {
	name := []string{"a", "b", "c", "five too"}[c.rng.IntN(4)]
	sent := c.w.time()
	v, err := c.call(500*time.Millisecond, context.Canceled, func(ctx context.Context, m *lease.Manager) (any, error) {
		info, _, err := managerAPI{m}.Lock(ctx, name)
		return info, err
	}, nil)
	if err != nil {
		return
	}
	e := invariants.Event{Kind: invariants.Read, Sent: sent, Locks: []string{name}}
	for _, h := range v.(lease.LockInfo).Holders {
		e.Holders = append(e.Holders, uint64(h.Token))
		if limit := v.(lease.LockInfo).Limit; limit > 0 {
			slots := slotsOf(&machine.Options{Slots: [][]machine.Slot{h.Slots}}, 1)
			c.record(invariants.Event{Kind: invariants.SawSlots, Token: uint64(h.Token), Locks: e.Locks, Slots: slots, Limit: int(limit), Permits: int(h.Permits)})
		}
	}
	c.record(e)
}

// actAsOperator force-releases a random lock or recalls it, for its last waiter if it has one.
func (c *client) actAsOperator() {
	name := string(rune('a' + c.rng.IntN(3)))
	if c.rng.IntN(4) > 0 {
		within := time.Duration(c.rng.IntN(3000)) * time.Millisecond
		c.call(500*time.Millisecond, context.Canceled, func(ctx context.Context, m *lease.Manager) (any, error) {
			info, _, err := managerAPI{m}.Lock(ctx, name)
			if err != nil {
				return nil, err
			}
			var to lease.ID
			if n := len(info.Waiters); n > 0 {
				to = info.Waiters[n-1].Lease
			}
			return nil, managerAPI{m}.Recall(ctx, name, within, to)
		}, nil)
		return
	}
	c.call(500*time.Millisecond, context.Canceled, func(ctx context.Context, m *lease.Manager) (any, error) {
		return nil, managerAPI{m}.ForceRelease(ctx, name, 0, "operator")
	}, nil)
}

// clientLease is the client's view of a lease and its holds.
type clientLease struct {
	c          *client
	lease      lease.ID
	ttl        time.Duration
	grantedTTL time.Duration // from the last response; less than ttl if an implicit lease's hold is ending
	sent       time.Duration // on the client's clock
	holds      []*hold
	ended      bool
	// recalls come from the last renewal. They may include holds whose grant the client has
	// not received yet.
	recalls  map[fence.Token]recall
	recalled bool // one of them is a real recall, and not a maximum hold time
}

type recall struct {
	until time.Duration // on the client's clock
	to    lease.ID
}

type hold struct {
	grant     grantedHold
	limit     uint32
	until     time.Duration // on the client's clock: the limit from the first attempt; 0 once renewed
	revision  uint64        // of the hold's value
	uncertain bool          // the client gave up on an update, which may still take effect
}

// deadline computes the lease's deadline the same way as package client.
func (l *clientLease) deadline() time.Duration { return l.sent + minusMargin(l.grantedTTL) }

// minusMargin returns the part of a promised duration that a client relies on.
func minusMargin(d time.Duration) time.Duration { return d - d/6 }

// holdDeadline returns the deadline of one hold, which a recall or its maximum hold time may bring
// forward.
func (l *clientLease) holdDeadline(h *hold) time.Duration {
	deadline := l.deadline()
	if r, recalled := l.recalls[h.grant.Token]; recalled {
		deadline = min(deadline, r.until)
	}
	if h.until > 0 {
		deadline = min(deadline, h.until)
	}
	return deadline
}

// recordHeld records how long the client considers each of its holds valid.
func (l *clientLease) recordHeld() {
	if l.ended || l.c.now() >= l.deadline() {
		return
	}
	for _, h := range l.holds {
		if l.c.now() >= l.holdDeadline(h) {
			continue
		}
		e := invariants.Event{
			Kind: invariants.Believes, Token: uint64(h.grant.Token), Until: l.c.toWorldTime(l.holdDeadline(h)),
			Shared: h.grant.Mode == machine.Shared, Limit: int(h.limit), Permits: int(h.grant.Permits),
		}
		for _, k := range h.grant.Locks {
			e.Locks = append(e.Locks, k.Name)
		}
		l.c.record(e)
	}
}

func (l *clientLease) recordNotHeld(h *hold) {
	l.c.record(invariants.Event{Kind: invariants.Doubts, Token: uint64(h.grant.Token)})
}

// renew makes one renewal attempt and reports whether it was acknowledged.
func (l *clientLease) renew() bool {
	c := l.c
	sent, worldSent := c.now(), c.w.time()
	id := l.lease
	var tokens []fence.Token
	for _, h := range l.holds {
		tokens = append(tokens, h.grant.Token)
	}
	v, err := c.call(max(l.ttl/3, 20*time.Millisecond), context.Canceled, func(ctx context.Context, m *lease.Manager) (any, error) {
		c.w.record(invariants.Event{Kind: invariants.Touched, Lease: uint64(id)})
		k, recalls, err := managerAPI{m}.KeepAlive(ctx, id)
		return renewal{k, recalls}, err
	}, func(v any, err error) {
		if r, ok := v.(renewal); ok && err == nil && r.Err == nil {
			c.w.record(invariants.Event{Kind: invariants.Renewed, Who: c.id, Lease: uint64(id), TTL: r.TTL, Sent: worldSent})
			for _, token := range tokens {
				if r.lost(token) {
					continue
				}
				c.w.record(invariants.Event{Kind: invariants.Promised, Who: c.id, Token: uint64(token), TTL: r.promisedTTL(token), Sent: worldSent})
			}
		}
	})
	switch {
	case err != nil:
		return false
	case v.(renewal).Err != nil:
		var gone *lease.Refusal
		l.ended = errors.As(v.(renewal).Err, &gone)
		return false
	}
	l.sent, l.grantedTTL, l.recalls = sent, v.(renewal).TTL, map[fence.Token]recall{}
	l.holds = slices.DeleteFunc(l.holds, func(h *hold) bool {
		r := v.(renewal)
		lost := r.lost(h.grant.Token)
		if lost {
			l.recordNotHeld(h)
		}
		return lost
	})
	for _, h := range l.holds {
		h.until = 0 // the renewal was sent after the grant arrived
	}
	l.recalled = false
	for _, r := range v.(renewal).recalls {
		l.recalled = l.recalled || !r.HoldLimit
		l.recalls[r.Token] = recall{sent + minusMargin(r.Remaining), r.To}
	}
	return true
}

// lost reports whether the response says that the hold has ended.
func (r *renewal) lost(token fence.Token) bool {
	return slices.ContainsFunc(r.Lost, func(x machine.Lost) bool { return x.Token == token })
}

// renewal is the response to a renewal request.
type renewal struct {
	lease.KeepAlive
	recalls []lease.Recall
}

// promisedTTL returns how long the response guarantees the hold.
func (r *renewal) promisedTTL(token fence.Token) time.Duration {
	for _, x := range r.recalls {
		if x.Token == token {
			return min(r.TTL, x.Remaining)
		}
	}
	return r.TTL
}

// updateValue sets the value of a hold, possibly to its current value. No other client
// changes it, so an update that follows an acknowledged one must find the expected revision,
// even if old requests arrive late. When the client gives up on an update, it immediately
// sends another, and the two may be applied in either order.
func (l *clientLease) updateValue(h *hold) {
	c := l.c
	name, at := h.grant.Locks[0].Name, c.nodeIndex
	for changes := 1 + c.rng.IntN(3); changes > 0; {
		value := fmt.Sprint(c.rng.IntN(2))
		replaces := h.revision // a late request must keep the revision that it was sent with
		set := func(ctx context.Context, m *lease.Manager) (any, error) {
			return managerAPI{m}.SetValue(ctx, h.grant.Token, name, value, replaces)
		}
		var v any
		var err error
		if c.rng.IntN(4) == 0 {
			if v, err = c.call(time.Millisecond, lease.ErrDetached, set, nil); err != nil && retryable(err) {
				h.uncertain, c.nodeIndex = true, at // the next request goes to the same node and may overtake this one
				continue
			}
		} else {
			v, err = c.callUntilDone(set, nil)
		}
		var refusal *lease.Refusal
		switch {
		case err == nil:
			h.revision, h.uncertain, at = v.(uint64), false, c.nodeIndex
			changes--
			continue
		case errors.As(err, &refusal) && refusal.Reason == machine.ReasonRevisionDisagrees:
			if h.uncertain {
				h.revision, h.uncertain = refusal.Clock, false
				continue
			}
			c.w.cluster.addViolation("I3", "value %s of token %d: %v", value, h.grant.Token, err)
		}
		return
	}
}

// use holds the locks for a number of renewals and writes to the resources that they guard.
// Occasionally the client pauses right after checking its deadline, and so writes late.
func (l *clientLease) use(renewals int) {
	c := l.c
	for range renewals {
		if len(l.holds) > 0 && !l.ended && c.now() < l.deadline() {
			if c.rng.IntN(12) == 0 {
				c.sleep(l.ttl/10 + time.Duration(c.rng.Int64N(int64(3*l.ttl))))
			}
			h := l.holds[c.rng.IntN(len(l.holds))]
			if c.rng.IntN(5) == 0 {
				l.updateValue(h)
			}
			k := h.grant.Locks[c.rng.IntN(len(h.grant.Locks))]
			pass := fence.Pass{Token: h.grant.Token, Floor: k.Floor}
			if c.w.cluster.guard.Write(context.Background(), k.Name, pass, func() error { return nil }) == nil {
				c.record(invariants.Event{Kind: invariants.Wrote, Locks: []string{k.Name}, Token: uint64(pass.Token), Floor: uint64(pass.Floor), Shared: h.grant.Mode == machine.Shared})
			}
		}
		if !c.sleep(l.ttl/6 + time.Duration(c.rng.Int64N(int64(l.ttl/3)))) {
			return
		}
		if l.ended || c.now() >= l.deadline() {
			return
		}
		if l.renew() {
			l.recordHeld()
		}
		if l.recalled && c.rng.IntN(2) == 0 { // clients usually release a recalled hold, but some ignore the recall
			return
		}
	}
}
