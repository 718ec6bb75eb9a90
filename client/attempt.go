package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/fence"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// acquisition is one request for locks, sent in numbered attempts until it is
// answered. It belongs to the goroutine of its caller.
type acquisition struct {
	c     *Client
	o     acquireOptions
	lease *Lease // nil for a lease of its own, or under somebody else's lease

	cluster *cluster           // that the current attempt is for
	req     *pb.AcquireRequest // of the current attempt: never changed once it is sent
	began   time.Duration      // when the caller asked for it; the TTL counts from then
	sent    time.Duration      // when the current attempt was sent, or earlier
	asked   bool               // there was an attempt
	known   bool               // the server may know of an attempt
	earlier bool               // the same, of an attempt before the current one
	wait    *wait              // nil while its lease needs no renewal

	untilDeadline time.Duration // how long it may wait, if the context's deadline bounds that; otherwise 0

	// first holds the messages of the first attempt, which saves their allocations.
	first struct {
		op   pb.Operation
		call pb.Operation_Acquire
		req  pb.AcquireRequest
		ttl  durationpb.Duration
		name [1]string
	}
}

// newAcquisition returns an acquisition with the default options. lease may be nil.
func (c *Client) newAcquisition(lease *Lease) *acquisition {
	return &acquisition{c: c, lease: lease, o: acquireOptions{ttl: DefaultTTL, owner: c.owner}}
}

// makeRequest makes a request that shares nothing with the caller: a message may still
// be on its way after the call has returned.
func (a *acquisition) makeRequest(names []string) {
	o, req := &a.o, &a.first.req
	a.req, a.first.call.Acquire, a.first.op.Call = req, req, &a.first.call
	req.Names, req.Mode, req.Limit, req.LeaseId = append(a.first.name[:0], names...), pb.Mode_MODE_EXCLUSIVE, o.limit, o.leaseID
	req.Actor, req.Metadata, req.WaitForever, req.Attempt, req.Permits = o.actor, maps.Clone(o.metadata), o.wait == nil, 1, o.permits
	if o.value != nil {
		req.Metadata = with(o.metadata, valueKey, *o.value)
	}
	if o.shared {
		req.Mode = pb.Mode_MODE_SHARED
	}
	if o.lockDelay != 0 {
		req.LockDelay = durationpb.New(o.lockDelay)
	}
	if a.lease == nil && o.leaseID == 0 {
		a.first.ttl.Seconds, a.first.ttl.Nanos = int64(o.ttl/time.Second), int32(o.ttl%time.Second)
		req.Ttl, req.Owner = &a.first.ttl, o.owner
	}
	a.identify()
}

// identify gives the request an id of the right kind.
func (a *acquisition) identify() {
	switch {
	case a.lease != nil:
		a.req.LeaseId = a.lease.ID()
		a.req.RequestId, a.req.LowestOpenRequestId = a.lease.openRequest()
	case a.o.leaseID != 0:
		a.req.RequestId = underRequestID()
	default:
		a.req.RequestId = requestID()
	}
}

// closeRequest tells the Lease, if there is one, that the request id is finished.
func (a *acquisition) closeRequest() {
	if a.lease != nil {
		a.lease.closeRequest(a.req.GetRequestId())
	}
}

// requestID makes a random request id: 1 to 2^63-1.
func requestID() uint64 { return rand.Uint64N(1<<63-1) + 1 }

// underRequestID makes a random id for a request under a lease that others may
// use too: 2^62 to 2^63-1.
func underRequestID() uint64 { return 1<<62 + rand.Uint64N(1<<62) }

// attempt makes one attempt.
func (a *acquisition) attempt(ctx context.Context, conn *connection, opts attemptOptions) (*pb.Hold, error) {
	op := &a.first.op
	a.sent = a.began
	if a.asked {
		a.sent = a.c.now()
		if a.req.GetLeaseId() == 0 {
			a.cluster = a.c.conns.cluster.Load()
		}
		a.req = proto.CloneOf(a.req)
		a.req.Attempt++
		op = acquireOperation(a.req)
	}
	if a.o.wait != nil {
		left := *a.o.wait
		if a.asked && left > 0 {
			left = max(left-(a.c.now()-a.began), time.Millisecond) // a repeat keeps its place in the queue
		}
		a.req.Wait = durationpb.New(left)
	}
	opts.cluster = a.cluster
	repeat := a.asked
	a.asked, a.earlier = true, a.known
	answer, err := conn.send(ctx, op, opts)
	if err == nil {
		a.known = true
		return answer.GetAcquire().GetHold(), nil
	}
	e := toError(err)
	// A deposed leader also answers NOT_LEADER to a queued request, which keeps its position.
	redirected := e.Reason == "NOT_LEADER" && a.o.wait != nil && *a.o.wait == 0
	a.known = a.known || !isUnsent(err) && !redirected
	switch {
	case a.earlier && e.Reason == "RESOURCE_EXHAUSTED" && e.Field == "":
		// The server is busy, and has not looked for the request, which may have its place
		// there. A refusal with a field is by a cap, after it has looked.
		return nil, &Error{Code: codes.Unavailable, Reason: e.Reason, Message: e.Message}
	case repeat && e.Reason == "REQUEST_ENDED":
		// An earlier attempt, whose answer was lost, was refused. That ended the
		// request, so it will never be granted. Ask with a new id.
		a.closeRequest()
		a.req = proto.CloneOf(a.req)
		a.identify()
		a.req.Attempt, a.known = 0, false
		return nil, errAskAgain
	case a.o.leaseID != 0 && a.req.GetRequestId() != 0 && e.Reason == "INVALID_ARGUMENT" && e.Field == "request_id":
		// An older server, which knows sequence numbers only. It makes an id
		// itself, and undoes the request when its call ends.
		a.req = proto.CloneOf(a.req)
		a.req.RequestId, a.req.Attempt = 0, 0
		answer, err = conn.send(ctx, acquireOperation(a.req), opts)
		return answer.GetAcquire().GetHold(), err
	}
	return nil, err
}

// isFinal reports whether an error means that the request has ended at the server. A
// retry can also be refused for its credentials or its content: then the request that an
// earlier attempt has made may still be queued.
func (a *acquisition) isFinal(err error) bool {
	if !answered(err) || !a.earlier {
		return answered(err)
	}
	code := toError(err).Code
	return code == codes.Aborted || code == codes.FailedPrecondition || code == codes.NotFound
}

// abandon gives the request up in the background, if the server may know of it.
func (a *acquisition) abandon() {
	id, leaseID := a.req.GetRequestId(), a.req.GetLeaseId()
	if id == 0 || !a.known {
		return
	}
	t := task{cluster: a.cluster, op: abandonOperation(&pb.AbandonRequest{RequestId: id, LeaseId: leaseID})}
	switch {
	case a.lease != nil:
		t.session = a.lease.session
	case leaseID == 0:
		start := max(a.sent, a.began) // the latest time from which the server may count the TTL
		if a.wait != nil {
			start = max(start, a.c.renewal.lastRenewal(a.wait))
		}
		t.request, t.expires = id, start+maxLifetime(a.o.ttl)
	}
	a.c.cleanup.add(t)
}

// waitBound sets how long the server lets the request wait, and returns bounds
// for the whole call and for one attempt; 0 sets no bound. A context's deadline
// bounds the wait too, a little earlier: then the answer still says what the
// request waited for.
func (a *acquisition) waitBound(ctx context.Context) (total, within time.Duration) {
	var early time.Duration
	if deadline, bounded := ctx.Deadline(); bounded {
		left := time.Until(deadline)
		early = left - min(left/10, 200*time.Millisecond)
	}
	switch o := &a.o; {
	case o.wait != nil && *o.wait == 0:
		return a.c.conns.callTimeout, a.c.conns.attemptTimeout() // answered at once, or lost
	case early > 0 && (o.wait == nil || early < *o.wait):
		a.untilDeadline, o.wait = early, &a.untilDeadline
		a.req.WaitForever, a.began = false, a.c.now()
	case o.wait != nil:
		return *o.wait + a.c.conns.callTimeout, 0
	}
	return 0, 0
}

// acquire asks until there is an answer. It asks anew when the request's own lease ended
// before the caller had the lock, as when this program was stopped for longer than the TTL;
// and, if it may wait, when others share the lock with another limit, which the server refuses
// to queue: once they may be gone.
func (c *Client) acquire(ctx context.Context, names []string, a *acquisition) (*Lock, error) {
	o, lease := a.o, a.lease // as the caller gave them: run may shorten the wait
	if o.replace != nil && o.leaseID != 0 {
		return nil, invalid("lease_id", "Replace is for a lock with a lease of its own, not with UnderLeaseID")
	}
	holder := fence.MaxToken // that was seen last: not yet
	a.began = c.now()
	for began, last := a.began, false; ; {
		l, err := a.run(ctx, names)
		if err == nil {
			return l, nil
		}
		_, lost := errors.AsType[*LostError](err)
		e := withReason(err, "LIMIT_DISAGREES")
		over := false // the time to wait
		switch disagrees := e != nil && (last || o.wait == nil || *o.wait > 0); {
		case disagrees && last:
			return nil, &Error{Reason: "WAIT_TIMEOUT", Code: codes.DeadlineExceeded, Name: e.Name, Message: fmt.Sprintf("not acquired within %v: %s", o.waited.Round(time.Millisecond), e.Message)}
		case disagrees:
			if holder, over = c.otherHolder(ctx, e.Name, holder, o.wait); ctx.Err() != nil {
				return nil, &notAcquired{err, ctx.Err()}
			}
		case last, lease != nil, o.leaseID != 0, !lost && !errors.Is(err, ErrLeaseGone):
			return l, err
		case ctx.Err() != nil: // its cause may be the loss of another lock
			return nil, &notAcquired{err, ctx.Err()}
		}
		rest := o
		rest.waited = c.now() - began
		if o.wait != nil {
			if over {
				rest.waited = o.waited + *o.wait
			}
			left := max(o.waited+*o.wait-rest.waited, 0)
			rest.wait, last = &left, left == 0
		}
		o, a = rest, &acquisition{c: c, o: rest, lease: lease, began: c.now()}
	}
}

// otherHolder waits until the first holder of a lock is not the one that was seen last, for
// no longer than within, and returns its token, or that the time is over.
func (c *Client) otherHolder(ctx context.Context, name string, seen fence.Token, within *time.Duration) (holder fence.Token, over bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.accepting, cancel)()
	if within != nil {
		timer := time.AfterFunc(*within, cancel)
		defer func() { over = !timer.Stop() }()
	}
	for h, err := range c.Observe(ctx, name) {
		if err != nil { // perhaps it may not read the lock
			sleep(ctx, time.Second)
			break
		}
		if h.Token != seen {
			return h.Token, false
		}
	}
	return seen, false
}

// run sends the request until it is answered or ctx ends.
func (a *acquisition) run(ctx context.Context, names []string) (*Lock, error) {
	c, o, lease := a.c, &a.o, a.lease
	a.makeRequest(names)
	defer a.closeRequest()
	total, within := a.waitBound(ctx)
	if a.cluster = c.conns.cluster.Load(); lease != nil {
		a.cluster = lease.session.cluster
	} else if o.leaseID == 0 && (a.o.wait == nil || *a.o.wait > 0) {
		a.wait = c.renewal.newWait(a.req.GetRequestId(), o.ttl, a.began)
	}
	if err := c.renewal.beginRequest(a.wait); err != nil {
		return nil, err
	}
	defer func() { c.renewal.endRequest(a.wait) }()
	asked := ctx
	if total > 0 && within == 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, total)
		defer cancel()
	}
	opts := attemptOptions{timeout: within, closing: c.accepting}
	if a.wait != nil {
		opts.again, opts.againAfter = a.wait.again, min(20*time.Millisecond, o.ttl/8)
		if deadline, _ := ctx.Deadline(); a.untilDeadline > 0 {
			// A server that was paused counts from when it read the request, and would say too late
			// what the request waited for.
			late := time.Until(deadline) - *a.o.wait
			again := a.wait.again
			defer time.AfterFunc(*a.o.wait+late/4, func() { signal(again) }).Stop()
		}
	}
	asking, replaced := ctx, func() error { return nil }
	if o.replace != nil && a.wait != nil {
		asking, replaced = c.replacing(ctx, a, *o.replace)
	}
	var grant *pb.Hold
	err := c.conns.retry(asking, total, func(ctx context.Context, conn *connection) (err error) {
		if a.wait != nil && a.asked {
			c.renewal.beginAttempt(a.wait, a.req.GetRequestId())
		}
		if o.replace != nil { // later, an older server would not say whether the request waits
			if err := conn.checkLevel(ctx, "RecallRequest"); err != nil {
				return unsent{err}
			}
			if err := a.recordReplaced(ctx, conn); err != nil {
				return unsent{err}
			}
		}
		grant, err = a.attempt(ctx, conn, opts)
		return err
	})
	if refused := replaced(); refused != nil && err != nil {
		a.abandon()
		return nil, refused
	}
	if err == nil {
		var l *Lock
		if l, err = c.granted(ctx, grant, a); err == nil {
			return l, nil
		}
	}
	if !a.isFinal(err) {
		a.abandon()
	}
	if e := withReason(err, "WAIT_TIMEOUT"); e != nil { // the server knows only how long the last attempt could wait
		e.Message = fmt.Sprintf("not acquired within %v", (a.o.waited + *a.o.wait).Round(time.Millisecond))
		if a.untilDeadline > 0 {
			return nil, &notAcquired{err, context.DeadlineExceeded}
		}
	}
	switch _, lost := errors.AsType[*LostError](err); {
	case answered(err), lost, errors.Is(err, ErrClosed):
	case asked.Err() != nil: // a server that waited for the lock would have said so before
		return nil, &notAcquired{c.conns.asUnavailable(err), asked.Err()}
	case ctx.Err() != nil && !errors.Is(err, ErrUnavailable):
		return nil, c.conns.asUnavailable(ctx.Err())
	}
	return nil, err
}

// notAcquired is the error of an acquisition whose context ended: err is what
// it waited for.
type notAcquired struct{ err, ctx error }

func (n *notAcquired) Error() string {
	if errors.Is(n.err, ErrUnavailable) {
		return n.err.Error()
	}
	if errors.Is(n.err, n.ctx) || n.err.Error() == n.ctx.Error() {
		return ErrNotAcquired.Error() + ": " + n.err.Error()
	}
	return n.err.Error() + ": " + n.ctx.Error()
}

func (n *notAcquired) Unwrap() []error {
	if errors.Is(n.err, ErrUnavailable) { // nobody has said that the lock is not free
		return []error{n.err, n.ctx}
	}
	return []error{n.err, n.ctx, ErrNotAcquired}
}
