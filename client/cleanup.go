package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// unsettled is what the server must still be told: to give up an unwanted
// request, or an unanswered release or revocation. The client relies on none of it. It is
// sent again, over whatever connection there is, until it is answered or can
// make no difference any more.
type unsettled struct {
	op      *pb.Operation // a Grant is repeated to learn which lease to end
	instead *pb.Operation // once op is refused; nil for nothing
	own     uint64        // request id of an acquisition with a lease of its own, for an Abandon
	of      *cluster      // whose leases and tokens it names; nil for the present one
	session *session      // the lease it is under; nil for a lease that is not a session here
	since   time.Duration
	missed  time.Time     // when the one to whom it hands a lock over was first away; belongs to who sends
	until   time.Duration // when its lease has certainly ended, if session is nil; 0 for never
}

// refused reports whether an answer to op means that the other is to be sent.
func (u *unsettled) refused(err error) bool {
	return u.instead != nil && answered(err) && !u.away(err) && !errors.Is(err, ErrNotHeld) && !errors.Is(err, ErrLeaseGone)
}

// away reports whether an answer to op says that the one to whom a lock is handed over
// has lost its connection, and may soon be back.
func (u *unsettled) away(err error) bool {
	if err == nil {
		return false
	}
	var e *Error
	if !errors.As(err, &e) || e.Reason != "WAITER_AWAY" {
		return false
	}
	if u.missed.IsZero() {
		u.missed = time.Now()
	}
	return time.Since(u.missed) < awaited
}

// awaited is how long a lock is kept for one who has lost its connection.
const awaited = 2 * time.Second

// send tells the server until it answers or ctx ends. refused is its answer when the
// other operation was sent instead.
func (c *Client) send(ctx context.Context, u *unsettled) (err, refused error) {
	_, err = c.operateIn(ctx, u.of, u.op)
	for u.away(err) && ctx.Err() == nil {
		time.Sleep(20 * time.Millisecond) // pace of the network
		_, err = c.operateIn(ctx, u.of, again(u.op))
	}
	if !u.refused(err) {
		return err, nil
	}
	refused, u.op, u.instead = err, u.instead, nil
	_, err = c.operateIn(ctx, u.of, u.op)
	return err, refused
}

// unsettle adds an item to the list, and starts settle.
func (c *Client) unsettle(u *unsettled) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u.since = c.now()
	if u.session != nil {
		if u.session.gone {
			return
		}
		u.session.unsettled++
	}
	c.unsettled = append(c.unsettled, u)
	if !c.settling && !c.closed {
		c.settling = true
		c.group.Add(1)
		go c.settle()
	}
}

// settled removes items from the list.
func (c *Client) settled(list []*unsettled) {
	if len(list) == 0 {
		return
	}
	gone := make(map[*unsettled]bool, len(list))
	for _, u := range list {
		gone[u] = true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsettled = slices.DeleteFunc(c.unsettled, func(u *unsettled) bool {
		if gone[u] && u.session != nil {
			u.session.unsettled--
		}
		return gone[u]
	})
}

// matters reports whether an item may still make a difference at the server.
// The caller must hold c.mu.
func (c *Client) matters(u *unsettled) bool {
	s := u.session
	switch {
	case s != nil && s.gone:
		return false
	case s != nil:
		return c.now() <= s.tried+outlived(s.ttl) || !s.over && !s.stopped
	}
	return u.until == 0 || c.now() <= u.until
}

// settle sends the unsettled items until there are none. At most one goroutine
// runs it, and it ends with the client.
func (c *Client) settle() {
	defer c.group.Done()
	pause := 10 * time.Millisecond
	for {
		c.mu.Lock()
		var list, over []*unsettled
		for _, u := range c.unsettled {
			if c.matters(u) {
				list = append(list, u)
			} else {
				over = append(over, u)
			}
		}
		if len(list) == 0 || c.closed {
			c.settling = false
		}
		going := c.settling
		c.mu.Unlock()
		c.settled(over)
		if !going {
			return
		}
		answered := c.tell(list)
		c.settled(answered)
		if len(answered) == len(list) {
			pause = 10 * time.Millisecond
			continue
		}
		select {
		case <-time.After(pause): // pace of the network, not of a lease
		case <-c.accepting.Done():
			c.mu.Lock()
			c.settling = false
			c.mu.Unlock()
			return
		}
		pause = min(2*pause, 500*time.Millisecond)
	}
}

// tellers bounds how many operations are sent at once.
const tellers = 64

// tell makes one attempt of each item, and returns the answered ones.
func (c *Client) tell(list []*unsettled) []*unsettled {
	var group sync.WaitGroup
	done := make([]bool, len(list))
	next := make(chan int)
	for range min(tellers, len(list)) {
		group.Go(func() {
			for i := range next {
				done[i] = c.tellOne(list[i])
			}
		})
	}
	for i := range list {
		next <- i
	}
	close(next)
	group.Wait()
	var answered []*unsettled
	for i, u := range list {
		if done[i] {
			answered = append(answered, u)
		}
	}
	return answered
}

func (c *Client) tellOne(u *unsettled) bool {
	c.mu.Lock()
	at, of := c.current, cmp.Or(u.of, c.cluster)
	conn, err := c.connLocked(at)
	c.mu.Unlock()
	if err != nil {
		return false
	}
	c.waiting.Add(1)
	defer c.waiting.Add(-1)
	answer, err := c.ask(c.ctx, conn, again(u.op), patience{within: c.attemptTimeout(), of: of})
	if id := answer.GetGrant().GetLeaseId(); id != 0 {
		return c.tellOne(&unsettled{of: of, op: abandonOperation(&pb.AbandonRequest{LeaseId: id, EndLease: true})})
	}
	if err == nil {
		return true
	}
	e := toError(err)
	if u.refused(e) {
		return c.tellOne(&unsettled{of: of, op: u.instead})
	}
	if definite(e) {
		return !u.away(e)
	}
	c.next(at, e.Leader)
	return false
}

// again returns an operation for sending once more: the one sent may still be
// on its way.
func again(op *pb.Operation) *pb.Operation { return &pb.Operation{Call: op.Call} }

// definite reports whether an error is the server's answer to the request, and
// final.
func definite(e *Error) bool {
	switch e.Reason {
	case "", "OUTCOME_UNKNOWN", "NOT_LEADER", "STOPPING", "LOG_FAILED", "SUPERSEDED", "CANCELED", "DEADLINE_EXCEEDED", "INTERNAL", "RESOURCE_EXHAUSTED":
		return false
	}
	return true
}

// answered reports whether a call has failed by the server's final answer. Otherwise
// the server may have done what was asked, or may yet do it.
func answered(err error) bool {
	var e *Error
	return errors.As(err, &e) && definite(e)
}

// unwanted gives up a request: the client does not want any grant of it.
func (c *Client) unwanted(a *acquisition) {
	r := a.req
	if r.GetRequestId() == 0 || !a.known {
		return
	}
	u := &unsettled{of: a.of, op: abandonOperation(&pb.AbandonRequest{RequestId: r.GetRequestId(), LeaseId: r.GetLeaseId()})}
	switch {
	case a.lease != nil:
		u.session = a.lease.session
	case r.GetLeaseId() == 0:
		u.own, u.until = r.GetRequestId(), a.alive()+outlived(a.o.ttl)
	}
	c.unsettle(u)
}

// endAll gives back everything that the client had when it was closed: sessions
// are those that it kept alive. It makes the attempts that time allows.
func (c *Client) endAll(ctx context.Context, sessions []*session) {
	c.mu.Lock()
	list := c.unsettled
	c.unsettled = nil
	c.mu.Unlock()
	var own []uint64
	var tasks []func()
	for _, s := range sessions {
		if s.own {
			own = append(own, s.request)
		} else {
			tasks = append(tasks, func() { c.endSession(ctx, s) })
		}
	}
	for _, u := range list {
		switch {
		case u.instead != nil: // an Abandon would hand nothing over
			tasks = append(tasks, func() { c.send(ctx, &unsettled{op: u.op, instead: u.instead, of: u.of}) })
		case u.own != 0:
			own = append(own, u.own)
		case u.session == nil || u.session.over && !slices.Contains(sessions, u.session):
			tasks = append(tasks, func() {
				of := cmp.Or(u.of, c.present())
				answer, _ := c.operateIn(ctx, of, again(u.op))
				if id := answer.GetGrant().GetLeaseId(); id != 0 {
					c.endSession(ctx, &session{id: id, of: of})
				}
			})
		}
	}
	for chunk := range slices.Chunk(own, maxAbandon) {
		tasks = append(tasks, func() { c.abandonMany(ctx, chunk) })
	}
	var group sync.WaitGroup
	slots := make(chan struct{}, tellers)
	for _, task := range tasks {
		slots <- struct{}{}
		group.Go(func() {
			task()
			<-slots
		})
	}
	group.Wait()
}

// maxAbandon bounds the requests in one AbandonRequest.
const maxAbandon = 4096

// endSession ends a lease and all under it without lock-delay.
func (c *Client) endSession(ctx context.Context, s *session) {
	_, err := c.operateIn(ctx, s.of, abandonOperation(&pb.AbandonRequest{LeaseId: s.id, EndLease: true}))
	if !errors.Is(err, ErrInvalid) {
		return
	}
	// An older server: it refuses an Abandon without a request.
	var group sync.WaitGroup
	for _, l := range s.last {
		group.Go(func() {
			c.operateIn(ctx, s.of, releaseOperation(&pb.ReleaseRequest{LeaseId: s.id, Name: l.names[0], Token: uint64(l.token)}))
		})
	}
	group.Wait()
	c.operateIn(ctx, s.of, &pb.Operation{Call: &pb.Operation_Revoke{Revoke: &pb.RevokeRequest{LeaseId: s.id, By: c.owner}}})
}

// abandonMany ends acquisitions with leases of their own.
func (c *Client) abandonMany(ctx context.Context, ids []uint64) {
	_, err := c.operate(ctx, abandonOperation(&pb.AbandonRequest{RequestIds: ids}))
	if !errors.Is(err, ErrInvalid) {
		return
	}
	var group sync.WaitGroup // for an older server
	slots := make(chan struct{}, tellers)
	for _, id := range ids {
		slots <- struct{}{}
		group.Go(func() {
			c.operate(ctx, abandonOperation(&pb.AbandonRequest{RequestId: id}))
			<-slots
		})
	}
	group.Wait()
}

// isTransport reports whether an error comes from the way to the server, not
// from the server: a proxy or a lost connection ended the attempt.
func isTransport(e *Error) bool {
	if e.Reason != "" {
		return false
	}
	switch e.Code {
	case codes.Canceled, codes.Internal, codes.Unknown, codes.Unavailable:
		return true
	}
	return false
}
