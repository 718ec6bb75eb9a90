package client

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/distlock/distlock/proto/distlock/v1"

	"github.com/distlock/distlock/proto/reason"
)

const (
	// leaderGrace is how long operations wait for the first search. The leader's stream is worth
	// a short wait, because only a stream pushes losses and recalls.
	leaderGrace   = 100 * time.Millisecond
	searchTimeout = 2 * time.Second
	// The pause between searches starts short, because the follower may be about to learn of a new leader.
	minSearchPause, maxSearchPause = 50 * time.Millisecond, time.Second
)

// detour sends operations through a follower, which forwards unary calls but does not serve the
// stream. The address that the leader advertises may be unreachable or belong to another server, so
// the client switches only to one of its endpoints, or after a search has found the follower's own leader.
//
// Operations start further searches, so an idle client makes none. The detour ends when a search
// finds the leader, or finds that the follower has none.
type detour struct {
	follower *connection
	// decided is done once operations no longer wait for the first search.
	decided context.Context
	// moved is canceled after leader is set to another connection.
	moved  context.Context
	move   context.CancelFunc
	leader atomic.Pointer[connection]

	// Guarded by connections.mu.
	advertised string // the leader's address according to the follower
	searching  bool
	dialed     *connection // by dialLeader
	searched   time.Time   // when the last search ended
	pause      time.Duration
}

// handleRedirect starts a detour if err is a follower's rejection of an operation on the stream.
// It returns the error for the attempt.
func (c *connection) handleRedirect(err error) error {
	e, cs := *toError(err), c.pool
	if e.Reason != reason.NotLeader {
		return err
	}
	if e.Leader == "" {
		cs.redial(c)
		return err
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if i := slices.Index(cs.endpoints, e.Leader); i >= 0 && i != c.index && cs.conns[i].isUsable() && !cs.callerWaits() {
		return err // failOver switches to the standby connection
	}
	cs.beginDetour(c, e.Leader)
	e.Leader = c.endpoint // keeps failOver from switching, because the detour routes the next attempt
	return &e
}

// beginDetour makes sure that a follower has a detour. The caller must hold cs.mu.
func (cs *connections) beginDetour(follower *connection, advertised string) {
	if d := follower.detour.Load(); d != nil {
		d.advertised = advertised
		d.searchIfDue(func() {})
		return
	}
	d := &detour{follower: follower, advertised: advertised}
	var decide context.CancelFunc
	d.decided, decide = context.WithTimeout(cs.ctx, leaderGrace)
	if !cs.callerWaits() { // the follower forwards renewals
		decide()
	}
	d.moved, d.move = context.WithCancel(context.Background())
	follower.detour.Store(d)
	d.searchIfDue(decide)
}

// send makes one attempt of an operation; see connection.send.
func (d *detour) send(ctx context.Context, op *pb.Operation, opts attemptOptions) (*pb.Answer, error) {
	cs := d.follower.pool
	select {
	case <-d.decided.Done():
	case <-ctx.Done():
		return nil, unsentError{status.FromContextError(ctx.Err()).Err()}
	}
	if leader := d.leader.Load(); leader != nil {
		return leader.send(ctx, op, opts)
	}
	cs.mu.Lock()
	d.searchIfDue(func() {})
	cs.mu.Unlock()

	call, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if op.GetAcquire().GetRequestId() != 0 { // a waiter moves to the leader's stream, and keeps its position
		defer context.AfterFunc(d.moved, func() { cancel(errRetryAttempt) })()
	}
	answer, err := d.follower.sendUnary(call, op, opts)
	if err != nil && ctx.Err() == nil {
		if e := toError(err); e.Reason == reason.NotLeader || e.Code == codes.DeadlineExceeded {
			cs.redial(d.follower)
		}
	}
	return answer, err
}

// dialLeader starts connecting to the advertised address, and reports whether it did. It does that once, and
// only if the address is an endpoint. That costs less than a search. The caller must hold connections.mu.
func (d *detour) dialLeader() bool {
	cs := d.follower.pool
	i := slices.Index(cs.endpoints, d.advertised)
	if i < 0 || i == d.follower.index || d.dialed != nil {
		return false
	}
	leader, err := cs.connect(i)
	if err != nil {
		return false
	}
	d.dialed = leader
	leader.Connect()
	return true
}

// switchToDialed ends the detour if dialLeader has connected. The caller must hold connections.mu.
func (d *detour) switchToDialed() bool {
	return d.dialed.isUsable() && d.dialed.endpoint == d.advertised && d.switchLocked(d.dialed)
}

// searchIfDue starts a search in the background, which calls done when it ends. The caller must
// hold connections.mu.
func (d *detour) searchIfDue(done func()) {
	if d.follower.pool.callerWaits() { // otherwise afterRenewal decides
		d.startSearch(done)
	}
}

// startSearch is searchIfDue without regard to the callers.
func (d *detour) startSearch(done func()) {
	cs := d.follower.pool
	if d.searching || time.Since(d.searched) < d.pause || cs.ctx.Err() != nil {
		return
	}
	first := d.pause == 0
	d.searching, d.pause = true, min(max(2*d.pause, minSearchPause), maxSearchPause)
	advertised := d.advertised
	cs.group.Go(func() {
		defer done()
		advertised := d.search(advertised, first)
		cs.mu.Lock()
		defer cs.mu.Unlock()
		d.advertised, d.searching, d.searched = cmp.Or(advertised, d.advertised), false, time.Now()
	})
}

// search probes the follower, the other endpoints and the advertised address concurrently. The leader
// may be among the endpoints under another name. The first search skips them if the advertised address
// is one of them, because that is nearly always the leader. search returns the address that is advertised now.
func (d *detour) search(advertised string, first bool) string {
	cs := d.follower.pool
	ctx, cancel := context.WithTimeout(cs.ctx, searchTimeout)
	defer cancel()
	var own serverRole
	ownKnown := make(chan struct{}) // not a sync.Once, whose waiters would stop time in a synctest bubble
	try := func(c *connection) (adopted bool) {
		role := c.probeRole(ctx)
		<-ownKnown
		if !role.leads || !role.sameCluster(own) || !d.switchTo(c) {
			return false
		}
		cancel()
		return true
	}
	var group sync.WaitGroup
	defer group.Wait()
	conns, _ := cs.matching(func(endpoint string) bool { return endpoint == advertised })
	if !first || len(conns) == 0 || advertised == d.follower.endpoint {
		conns, _ = cs.all()
	}
	for _, c := range conns {
		if c.index != d.follower.index {
			group.Go(func() { try(c) })
		}
	}
	if !slices.ContainsFunc(conns, func(c *connection) bool { return c.endpoint == advertised }) {
		group.Go(func() {
			if c, err := cs.newConnection(advertised); err == nil && !try(c) {
				c.Close()
			}
		})
	}
	own = d.follower.probeRole(ctx)
	close(ownKnown)
	hasNoLeader := own.follows && own.leader == ""
	if own.leads || hasNoLeader {
		d.follower.detour.CompareAndSwap(d, nil) // its stream serves operations, or fails them at once
		cancel()
	}
	return own.leader
}

// switchTo ends the detour and makes leader the current connection. It returns false if it is too
// late for that, or there is no room for another endpoint.
func (d *detour) switchTo(leader *connection) bool {
	cs := d.follower.pool
	cs.mu.Lock()
	defer cs.mu.Unlock()
	leader.noteServed()
	return d.switchLocked(leader)
}

// switchLocked is switchTo for a caller that holds connections.mu.
func (d *detour) switchLocked(leader *connection) bool {
	cs := d.follower.pool
	i := slices.Index(cs.endpoints, leader.endpoint)
	switch {
	case cs.ctx.Err() != nil, d.leader.Load() != nil:
		return false
	case i < 0 && len(cs.endpoints) < maxEndpoints:
		leader.index = len(cs.endpoints)
		cs.endpoints, cs.conns = append(cs.endpoints, leader.endpoint), append(cs.conns, leader)
	case i < 0, cs.conns[i] != leader:
		return false
	}
	cs.current = leader.index
	leader.detour.Store(nil)
	d.follower.detour.CompareAndSwap(d, nil)
	d.leader.Store(leader)
	d.move()
	return true
}

// serverRole is the result of a probe. The zero value means that the probe failed.
type serverRole struct {
	leads, follows bool
	leader         string // the address that a follower's leader advertises; "" if it knows none
	cluster        string // "" if the server reports none
}

// sameCluster reports whether a server can be the leader of the follower's cluster.
func (r serverRole) sameCluster(follower serverRole) bool {
	return follower.follows && (follower.cluster == "" || follower.cluster == r.cluster)
}

// probeRole sends an empty renewal on a stream of its own. That needs no permission, changes
// nothing, and succeeds only on a leader.
func (c *connection) probeRole(ctx context.Context) serverRole {
	ctx, cancel := context.WithCancel(forCluster(ctx, nil))
	defer cancel()
	rpc, err := pb.NewStreamServiceClient(c).Multiplex(ctx)
	if err != nil {
		return serverRole{}
	}
	op := keepAliveOperation(&pb.KeepAliveRequest{})
	op.Id = 1
	rpc.Send(&pb.MultiplexRequest{Operations: []*pb.Operation{op}}) // Recv reports any error
	msg, err := rpc.Recv()
	for _, a := range msg.GetAnswers() {
		if a.GetFailure() == nil {
			return serverRole{leads: true, cluster: msg.GetClusterId()}
		}
		err = failureError(a.GetFailure())
	}
	if err == nil || toError(err).Reason != reason.NotLeader {
		return serverRole{}
	}
	return serverRole{follows: true, leader: toError(err).Leader, cluster: msg.GetClusterId()}
}
