package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Lease is a lease of this client, which keeps it alive and holds locks under
// it. All methods are safe for concurrent use.
type Lease struct {
	client  *Client
	session *session

	mu     sync.Mutex
	last   uint64          // highest request id given out
	lowest uint64          // lowest id that may still be open
	open   map[uint64]bool // ids whose requests are not answered
}

// Grant makes a lease and keeps it alive until Revoke or Close. When it fails
// without an answer, a lease that the server has made all the same is given back in
// the background.
func (c *Client) Grant(ctx context.Context, ttl time.Duration, opts ...GrantOption) (l *Lease, err error) {
	err = c.grant(ctx, ttl, opts, func(id uint64, in *cluster, sent time.Duration) error {
		l = &Lease{client: c, session: &session{id: id, cluster: in, ttl: ttl}, open: make(map[uint64]bool), lowest: 1}
		return c.renewal.add(ctx, l.session, sent, nil)
	})
	if err != nil {
		return nil, err
	}
	return l, nil
}

// grant makes a lease and passes it to accept, with the time from which its TTL counts.
// The lease ends if the answer does not come, or accept fails.
func (c *Client) grant(ctx context.Context, ttl time.Duration, opts []GrantOption, accept func(id uint64, in *cluster, sent time.Duration) error) error {
	if err := c.renewal.beginRequest(nil); err != nil {
		return err
	}
	defer c.renewal.endRequest(nil)
	o := grantOptions{owner: c.owner}
	for _, opt := range opts {
		opt.grant(&o)
	}
	op := &pb.Operation{Call: &pb.Operation_Grant{
		Grant: &pb.GrantRequest{Ttl: durationpb.New(ttl), Owner: o.owner, Metadata: o.metadata, RequestId: requestID()},
	}}
	// The first attempt may have made the lease, so the TTL counts from its time.
	sent := c.now()
	var answer *pb.Answer
	var in *cluster
	known := false // the server may have done an attempt
	err := c.conns.retry(ctx, c.conns.callTimeout, func(ctx context.Context, conn *connection) (err error) {
		in = c.conns.cluster.Load()
		answer, err = conn.send(ctx, copyOperation(op), attemptOptions{timeout: c.conns.attemptTimeout(), closing: c.accepting})
		known = known || err == nil || !isUnsent(err) && !notExecuted(toError(err))
		if err == nil && in != c.conns.cluster.Load() {
			return errAskAgain // it may be in either cluster
		}
		return err
	})
	if err == nil {
		err = accept(answer.GetGrant().GetLeaseId(), in, sent)
	}
	if err != nil && known && !answered(err) {
		c.cleanup.add(task{op: op, expires: c.now() + maxLifetime(ttl)})
	}
	return c.conns.asUnavailable(err)
}

// openRequest returns a new request id under the lease, and the lowest open id.
func (l *Lease) openRequest() (id, lowest uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	l.open[l.last] = true
	return l.last, l.lowest
}

// closeRequest records that a request id will not be sent again.
func (l *Lease) closeRequest(id uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, id)
	for l.lowest <= l.last && !l.open[l.lowest] {
		l.lowest++
	}
}

// ID returns the id of the lease.
func (l *Lease) ID() uint64 { return l.session.id }

// TTL returns the TTL of the lease.
func (l *Lease) TTL() time.Duration { return l.session.ttl }

// Remaining returns how long the lease may still be believed alive if no
// renewal succeeds.
func (l *Lease) Remaining() time.Duration {
	if l.session.ctx.Err() != nil {
		return 0
	}
	l.client.renewal.mu.Lock()
	defer l.client.renewal.mu.Unlock()
	return max(l.session.deadline()-l.client.now(), 0)
}

// Deadline is Remaining as a time, for display.
func (l *Lease) Deadline() time.Time { return l.client.clock.Now().Add(l.Remaining()) }

// Context ends when the lease is lost or revoked; context.Cause says how.
func (l *Lease) Context() context.Context { return l.session.ctx }

// Done is Context().Done().
func (l *Lease) Done() <-chan struct{} { return l.session.ctx.Done() }

// Err returns nil while the lease lives; afterwards a *LostError, or
// ErrReleased.
func (l *Lease) Err() error {
	if l.session.ctx.Err() == nil && l.Remaining() == 0 && l.session.ctx.Err() == nil {
		return &LostError{Cause: CauseUnreachable, LeaseID: l.session.id}
	}
	return context.Cause(l.session.ctx)
}

// Acquire takes a lock under the lease, as Client.Acquire does. Errors: also
// ErrLeaseGone, with that of Err.
func (l *Lease) Acquire(ctx context.Context, name string, opts ...LeaseAcquireOption) (*Lock, error) {
	return l.AcquireAll(ctx, []string{name}, opts...)
}

// TryAcquire is Acquire that does not wait.
func (l *Lease) TryAcquire(ctx context.Context, name string, opts ...LeaseTryAcquireOption) (*Lock, error) {
	a := l.client.newAcquisition(l)
	for _, opt := range opts {
		opt.leaseTryAcquire(&a.o)
	}
	a.o.wait = &noWait
	return l.acquire(ctx, []string{name}, a)
}

// AcquireAll takes several locks under the lease, all at once or none.
func (l *Lease) AcquireAll(ctx context.Context, names []string, opts ...LeaseAcquireOption) (*Lock, error) {
	a := l.client.newAcquisition(l)
	for _, opt := range opts {
		opt.leaseAcquire(&a.o)
	}
	return l.acquire(ctx, names, a)
}

func (l *Lease) acquire(caller context.Context, names []string, a *acquisition) (*Lock, error) {
	if l.Err() != nil {
		return nil, l.gone()
	}
	ctx, cancel := context.WithCancelCause(caller)
	defer cancel(nil)
	defer context.AfterFunc(l.session.ctx, func() { cancel(context.Cause(l.session.ctx)) })()
	lock, err := l.client.acquire(ctx, names, a)
	// The server's answer says more than gone, except after Revoke, which it may overtake.
	if err != nil && caller.Err() == nil && l.session.ctx.Err() != nil && (!errors.Is(err, ErrLeaseGone) || errors.Is(l.Err(), ErrReleased)) {
		err = l.gone()
	}
	return lock, err
}

// gone is the error of an acquisition when the lease has ended.
func (l *Lease) gone() error {
	if l.client.renewal.isClosed() {
		return ErrClosed
	}
	return fmt.Errorf("%w: %w", ErrLeaseGone, l.Err())
}

// Revoke ends the lease and the locks still held under it. Their Err is ErrReleased, but
// the server counts them as lost, so their lock-delays apply: release them first for a clean
// end. ctx bounds only the wait: an unanswered revocation continues in the background.
func (l *Lease) Revoke(ctx context.Context) error {
	c, s := l.client, l.session
	state := c.renewal.revoke(s)
	if !state.closed {
		defer c.renewal.releases.Done()
	}
	if state.otherCluster {
		return l.Err()
	}
	op := revokeOperation(s.id, c.owner)
	_, err := c.conns.doIn(ctx, s.cluster, op)
	if errors.Is(err, errOtherCluster) {
		return &LostError{Cause: CauseExpired, LeaseID: s.id}
	}
	if err != nil && !answered(err) {
		c.cleanup.add(task{op: op, session: s, cluster: s.cluster})
	}
	return err
}
