package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/distlock/distlock/fence"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Lock is a hold on one or several locks. All methods are safe for concurrent
// use.
type Lock struct {
	client  *Client
	session *session
	names   []string
	floors  []fence.Token // by name
	token   fence.Token
	leaseID uint64
	ttl     time.Duration
	request uint64 // of its grant
	ctx     context.Context
	cancel  context.CancelCauseFunc

	onRecall func(Recall) // may be nil

	first *Lock // the original of a handle from Share, else nil; it has the state below, except for given

	// renewal.mu guards these.
	given    bool              // this handle has been released
	others   int               // handles that Share has made, and that have not been released
	recall   *Recall           // the latest; nil while nobody asks for the lock
	until    time.Duration     // it may be believed held without a renewal, once it is recalled
	over     time.Duration     // when the recall's time is over
	asked    chan struct{}     // closed with the first recall; nil before somebody waits for that
	metadata map[string]string // never changed, but replaced
	revision uint64            // of the metadata
	changing chan struct{}     // has an element while a call changes the metadata; nil before the first
}

// Acquire takes a lock. It waits until the lock is granted, ctx ends or Wait
// has passed. It reconnects and retries by itself: the request keeps its place.
// When ctx ends, the wait is abandoned, and a grant that came at the same time
// is undone. Errors: ErrNotAcquired, ErrInvalid, ErrDeadlock, ErrExhausted,
// ErrUnavailable, ctx's.
func (c *Client) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Lock, error) {
	return c.AcquireAll(ctx, []string{name}, opts...)
}

// TryAcquire is Acquire without waiting: when the lock is not free it returns
// ErrNotAcquired at once.
func (c *Client) TryAcquire(ctx context.Context, name string, opts ...TryAcquireOption) (*Lock, error) {
	a := c.newAcquisition(nil)
	for _, opt := range opts {
		opt.tryAcquire(&a.o)
	}
	a.o.wait = &noWait
	return c.acquire(ctx, []string{name}, a)
}

// AcquireAll takes several locks, all at once or none, under one token. Two
// such requests cannot deadlock each other.
func (c *Client) AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Lock, error) {
	a := c.newAcquisition(nil)
	for _, opt := range opts {
		opt.acquire(&a.o)
	}
	return c.acquire(ctx, names, a)
}

// granted makes a Lock of a grant. When it fails, the client does not hold the
// grant.
func (c *Client) granted(ctx context.Context, g *pb.Hold, a *acquisition) (*Lock, error) {
	if a.lease != nil {
		l := newLock(c, g, a, &lockMemory{})
		return l, c.renewal.join(l, a.lease.session)
	}
	made := &struct { // one allocation
		lockMemory
		session session
		held    [1]*Lock
	}{}
	l := newLock(c, g, a, &made.lockMemory)
	o, s := &a.o, &made.session
	s.id, s.ttl, s.own, s.request, s.onRenew = l.leaseID, l.ttl, true, l.request, o.onRenew
	s.passive, s.followed, s.cluster = o.noRenew || o.leaseID != 0, o.leaseID != 0, a.cluster
	made.held[0] = l
	l.session, s.locks = s, made.held[:] // they end together, and share one context
	var start time.Duration
	var err error
	if s.followed {
		start, err = c.renewal.queryLeaseStart(ctx, s)
	} else {
		start, err = c.renewal.confirmLeaseStart(ctx, s, a.sent)
	}
	if err != nil && errors.Is(err, context.Cause(ctx)) { // it may be the loss of another lock
		return nil, err
	}
	if err == nil {
		err = c.renewal.add(ctx, s, start, a.wait)
	}
	if err != nil {
		return nil, l.lostAs(err)
	}
	a.wait = nil // add has ended it
	return l, nil
}

// lockMemory has what most locks need, in one allocation.
type lockMemory struct {
	lock  Lock
	name  [1]string
	floor [1]fence.Token
}

func newLock(c *Client, g *pb.Hold, a *acquisition, m *lockMemory) *Lock {
	l := &m.lock
	l.client, l.token, l.leaseID, l.ttl = c, fence.Token(g.GetToken()), g.GetLeaseId(), g.GetTtl().AsDuration()
	l.names, l.floors, l.request = m.name[:0], m.floor[:0], a.req.GetRequestId()
	l.metadata, l.onRecall = a.req.GetMetadata(), a.o.onRecall
	for _, k := range g.GetLocks() {
		l.names, l.floors = append(l.names, k.GetName()), append(l.floors, fence.Token(k.GetFloor()))
	}
	return l
}

// lostAs turns the end of a session into the lock's own error.
func (l *Lock) lostAs(cause error) error {
	lost, ok := errors.AsType[*LostError](cause)
	if !ok {
		return cause
	}
	own := *lost
	own.Names, own.Token, own.LeaseID = l.names, l.token, l.leaseID
	own.replaced = own.Cause == CauseRecalled && l.isReplaced()
	return &own
}

// isReplaced reports whether a waiter has recalled the lock for itself.
func (l *Lock) isReplaced() bool { return l.recall != nil && l.recall.ToLeaseID != 0 }

// Name returns the first of the lock's names, in order.
func (l *Lock) Name() string { return l.names[0] }

// Names returns all names of the lock, in order.
func (l *Lock) Names() []string { return slices.Clone(l.names) }

// Token returns the fencing token of the grant.
func (l *Lock) Token() fence.Token { return l.token }

// Pass returns what to show to the resource that Name guards.
func (l *Lock) Pass() fence.Pass { return fence.Pass{Token: l.token, Floor: l.floors[0]} }

// PassFor returns what to show to the resource that name guards; false when the
// lock does not include name.
func (l *Lock) PassFor(name string) (fence.Pass, bool) {
	i := slices.Index(l.names, name)
	if i < 0 {
		return fence.Pass{}, false
	}
	return fence.Pass{Token: l.token, Floor: l.floors[i]}, true
}

// LeaseID returns the id of the lease under which the lock is held.
func (l *Lock) LeaseID() uint64 { return l.leaseID }

// TTL returns the TTL of the lease.
func (l *Lock) TTL() time.Duration { return l.ttl }

// Remaining returns how long the lock may still be believed held if no renewal
// succeeds: 0 when it may not be believed held.
func (l *Lock) Remaining() time.Duration {
	if l.ctx.Err() != nil {
		return 0
	}
	l.client.renewal.mu.Lock()
	defer l.client.renewal.mu.Unlock()
	if l.given {
		return 0
	}
	return max(l.hold().deadline()-l.client.now(), 0)
}

// Deadline returns when the lock may no longer be believed held if no renewal
// succeeds. It is for display only: a jump of the wall clock moves it.
func (l *Lock) Deadline() time.Time { return l.client.clock.Now().Add(l.Remaining()) }

// Context ends when the lock is lost or released; context.Cause says how.
func (l *Lock) Context() context.Context { return l.ctx }

// Done is Context().Done().
func (l *Lock) Done() <-chan struct{} { return l.ctx.Done() }

// Err returns nil while the lock is held; afterwards a *LostError, or
// ErrReleased. It reads the clock itself, so it is right even before the client
// has noticed that the deadline has passed.
func (l *Lock) Err() error {
	if l.ctx.Err() != nil {
		return context.Cause(l.ctx)
	}
	l.client.renewal.mu.Lock()
	defer l.client.renewal.mu.Unlock()
	return l.err()
}

// err is Err. The caller must hold renewal.mu.
func (l *Lock) err() error {
	switch h := l.hold(); {
	case l.ctx.Err() != nil:
		return context.Cause(l.ctx)
	case l.given:
		return ErrReleased
	case l.client.now() < h.deadline():
		return nil
	case h.recall != nil:
		return h.lostAs(h.recallExpired())
	}
	return l.lostAs(&LostError{Cause: CauseUnreachable})
}

// Release gives the lock back and ends its context at once, whatever the server
// answers. It may be repeated. If the lock was lost before, the error says how:
// a *LostError, or an *Error that is ErrNotHeld. ctx bounds only the wait: an
// unanswered release goes on in the background.
func (l *Lock) Release(ctx context.Context) error {
	err, _ := l.release(ctx, 0, false)
	return err
}

// HandOver is Release to somebody who waits for the lock under a lease: at no moment
// is the lock free, and those who waited before are passed over. Their
// Holder.HandedOverBy says so. If it cannot be handed over, because nobody waits
// there, or for more than this lock gives, it goes to whoever is next, and the error
// says so: it is ErrNotWaiting, ErrNotAcquired or ErrDeadlock.
func (l *Lock) HandOver(ctx context.Context, leaseID uint64) error {
	err, refused := l.release(ctx, leaseID, true)
	return cmp.Or(err, refused)
}

// GiveBack is HandOver to whoever has recalled the lock for themselves, and Release
// otherwise, also if nobody waits there any more.
func (l *Lock) GiveBack(ctx context.Context) error {
	r, _ := l.Recall()
	err, _ := l.release(ctx, r.ToLeaseID, false)
	return err
}

// release gives the lock back, to a lease that waits for it unless to is 0: with this
// handle, if it is the last one, or with all. refused says why it went to whoever is
// next instead.
func (l *Lock) release(ctx context.Context, to uint64, all bool) (err, refused error) {
	c, s := l.client, l.session
	last, state, lost := c.renewal.release(l, all)
	if last && !state.closed {
		defer c.renewal.releases.Done()
	}
	if !last || state.otherCluster || state.closed && !s.passive { // Close has released what it renewed
		return lost, nil
	}
	t := task{op: l.releaseOperation(0), session: s, cluster: s.cluster}
	if to != 0 {
		t.op, t.fallback = l.releaseOperation(to), t.op
	}
	err, refused = c.cleanup.send(ctx, &t)
	if errors.Is(err, errOtherCluster) {
		return cmp.Or(lost, l.lostAs(&LostError{Cause: CauseExpired})), nil
	}
	if err != nil && (t.receiverAway(err) || !answered(err)) {
		switch {
		case s.passive: // somebody else may renew it, so the task never expires
			t.session = nil
		case s.own:
			t.request, t.session, t.expires = s.request, nil, c.renewal.latestExpiry(s)
		}
		c.cleanup.add(t)
	}
	return cmp.Or(lost, err), refused
}

func (l *Lock) releaseOperation(to uint64) *pb.Operation {
	op := releaseOperation(l.leaseID, l.names[0], l.token)
	req := op.GetRelease()
	req.ToLeaseId = to
	if !l.session.own || l.session.passive {
		req.RequestId = l.request
	}
	return op
}
