package client

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
)

const (
	// leaderGrace is how long operations wait for the first search. The leader's stream is worth
	// a short wait, because only a stream pushes losses and recalls.
	leaderGrace    = 100 * time.Millisecond
	searchTimeout  = 2 * time.Second
	maxSearchPause = time.Second
)

// detour sends operations through a follower, which forwards unary calls but does not serve the
// stream. The address that the leader advertises may be unreachable or belong to another server, so
// the client switches only to a standby, or after a search has found the follower's own leader.
type detour struct {
	follower *connection
	ended    context.Context // done once a search has found the leader, or that the follower has none
	end      context.CancelFunc

	// Guarded by connections.mu.
	decided   context.Context // done once operations no longer wait for the first search; nil before it
	searching bool
	searches  backoff
}

// handleRedirect reroutes the next attempt if err is a follower's rejection of an operation on the stream.
// It returns the error for the attempt.
func (c *connection) handleRedirect(err error) error {
	e, cs := *toError(err), c.pool
	if e.Reason != reason.NotLeader || e.Leader == "" {
		return err
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.current.conn == c {
		cs.redirect(c, e.Leader)
	}
	e.rerouted = true
	return &e
}

// redirect switches to the leader if it is a standby, and reports that. Otherwise the follower has a detour
// afterward. The caller must hold cs.mu.
func (cs *connections) redirect(follower *connection, advertised string) (switched bool) {
	cs.markFailed(follower.endpoint) // so that two members cannot redirect to each other forever
	for _, e := range cs.standbys() {
		if e.isAt(advertised) && e.failedAt == 0 {
			cs.current = e
			return true
		}
	}
	if follower.detour.Load() == nil {
		d := &detour{follower: follower}
		d.ended, d.end = context.WithCancel(context.Background())
		follower.detour.Store(d)
	}
	return false
}

func (e *endpoint) isAt(advertised string) bool {
	return e.target == advertised || e.address.Primary == advertised || e.address.Fallback == advertised
}

// send makes one attempt of an operation; see connection.send. A renewal starts no search, because after
// a failover thousands of holders would dial the leader at once; see afterRenewal.
func (d *detour) send(ctx context.Context, op *pb.Operation, opts attemptOptions) (*pb.Answer, error) {
	if cs := d.follower.pool; op.GetKeepAlive() == nil {
		cs.mu.Lock()
		decided := d.startSearch()
		cs.mu.Unlock()
		select {
		case <-decided:
		case <-ctx.Done():
			return nil, unsentError{status.FromContextError(ctx.Err()).Err()}
		}
	}
	if d.ended.Err() != nil {
		return nil, unsentError{errRetryAttempt}
	}
	call, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if op.GetAcquire().GetRequestId() != 0 { // a waiter moves to the leader's stream, and keeps its position
		defer context.AfterFunc(d.ended, func() { cancel(errRetryAttempt) })()
	}
	return d.follower.sendUnary(call, op, opts)
}

// startSearch starts a search in the background, if one is due. It returns d.decided's channel. The caller
// must hold connections.mu.
func (d *detour) startSearch() <-chan struct{} {
	cs, decide := d.follower.pool, func() {}
	if d.decided == nil {
		d.decided, decide = context.WithTimeout(cs.ctx, leaderGrace)
	}
	if d.searching || cs.ctx.Err() != nil || !d.searches.allow(maxSearchPause) {
		decide()
		return d.decided.Done()
	}
	d.searching = true
	cs.group.Go(func() {
		defer decide()
		d.search()
		cs.mu.Lock()
		defer cs.mu.Unlock()
		d.searching = false
	})
	return d.decided.Done()
}

// search asks the follower for its leader, and probes the places where that may be.
func (d *detour) search() {
	cs := d.follower.pool
	ctx, cancel := context.WithTimeout(cs.ctx, searchTimeout)
	defer cancel()
	own := d.follower.probeRole(ctx)
	if own.leader == "" {
		if own.leads || own.follows { // its stream serves operations, or fails them at once
			d.switchTo(d.follower)
		}
		return
	}
	var group sync.WaitGroup
	listed, unlisted := d.candidates(own.leader)
	try := func(c *connection) (adopted bool) {
		role := c.probeRole(ctx)
		sameCluster := own.cluster == "" || own.cluster == role.cluster
		if !role.leads || !sameCluster || !d.switchTo(c) {
			return false
		}
		cancel()
		return true
	}
	for _, c := range listed {
		group.Go(func() { try(c) })
	}
	if unlisted != nil && !try(unlisted) {
		unlisted.Close()
	}
	group.Wait()
}

// candidates returns connections to the endpoints at an advertised address. If there is none, the leader may be
// any endpoint under another name, or at a new one, whose connection the caller must close or pass to switchTo.
func (d *detour) candidates(advertised string) (listed []*connection, unlisted *connection) {
	cs := d.follower.pool
	cs.mu.Lock()
	defer cs.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(cs.endpoints), func(e *endpoint) bool { return e == d.follower.endpoint })
	isAdvertised := func(e *endpoint) bool { return e.isAt(advertised) }
	if slices.ContainsFunc(others, isAdvertised) {
		others = slices.DeleteFunc(others, func(e *endpoint) bool { return !isAdvertised(e) || e.failedAt > 0 }) // failOver retries those
	} else if !isAdvertised(d.follower.endpoint) && len(cs.endpoints) < maxEndpoints {
		unlisted, _ = cs.connect(&endpoint{target: advertised})
	}
	for _, e := range others {
		if conn, err := cs.connect(e); err == nil {
			listed = append(listed, conn)
		}
	}
	return listed, unlisted
}

// switchTo ends the detour and makes conn the current connection. It returns false if it is too late for that.
func (d *detour) switchTo(conn *connection) bool {
	cs := d.follower.pool
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.ctx.Err() != nil || d.ended.Err() != nil {
		return false
	}
	if !slices.Contains(cs.endpoints, conn.endpoint) {
		cs.endpoints = append(cs.endpoints, conn.endpoint)
	}
	if conn != d.follower {
		cs.current = conn.endpoint
	}
	conn.detour.Store(nil)
	d.follower.detour.CompareAndSwap(d, nil)
	d.end()
	return true
}

// serverRole is the result of a probe. The zero value means that the probe failed.
type serverRole struct {
	leads, follows bool
	leader         string // the address that a follower's leader advertises; "" if it knows none
	cluster        string // "" if the server reports none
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
