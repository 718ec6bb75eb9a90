package transport

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/distlock/distlock/internal/auth"
	"github.com/distlock/distlock/internal/bound"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
)

// forwarder sends unary calls that only the leader can answer to the leader,
// so that any client works with any node.
type forwarder struct {
	cluster  Cluster
	m        Manager
	gate     *gate
	stopping context.Context
	work     workers
	alone    bool // no other node ever leads
	// leaderless bounds how long a call waits for a leader. After that the client
	// may find another node that reaches the leader.
	leaderless time.Duration
	background sync.WaitGroup // goroutines of waits
	waits      proxyWaits
	forwarded  [lanes]bound.Count
}

func newForwarder(cluster Cluster, m Manager, gate *gate, stopping context.Context, work workers, leaderless time.Duration) *forwarder {
	f := &forwarder{cluster: cluster, m: m, gate: gate, stopping: stopping, work: work, leaderless: leaderless}
	f.waits.f = f
	return f
}

// Forwarded calls use lanes, each with its own connection to the leader: calls
// that wait in queues must not use up the connection that renewals need.
const (
	laneKeep = iota // calls that keep or give back: renewals, releases
	laneCall        // other calls that are answered at once
	laneWait        // acquisitions that may wait, their renewals and their ends
	lanes
)

// maxForwarded bounds the calls under way on one lane; beyond it, and up to
// mostForwarded, a connection may have its equal part of them. That is less than
// the leader accepts on one connection, where one call more would wait without a
// word.
const maxForwarded, mostForwarded = 8000, 9500

// enter counts a call on a lane, if there is room for it.
func (f *forwarder) enter(c *conn, lane int) (leave func(), ok bool) {
	all, own := &f.forwarded[lane], &c.forwarded[lane]
	n := own.Add(1)
	if all.Enter(maxForwarded) || n <= c.server.limiter.Share(maxForwarded) && all.Enter(mostForwarded) {
		return func() {
			own.Add(-1)
			all.Leave()
		}, true
	}
	own.Add(-1)
	return nil, false
}

func laneOf(req any) int {
	switch r := req.(type) {
	case *pb.AcquireRequest:
		if r.GetWaitForever() || r.GetWait().AsDuration() > 0 {
			return laneWait
		}
	case *pb.KeepAliveRequest, *pb.ReleaseRequest, *pb.AbandonRequest, *pb.RevokeRequest:
		return laneKeep
	}
	return laneCall
}

// betweenTries is how long a call waits before it asks again.
const betweenTries = 15 * time.Millisecond

// unary tries the call here first, which is all when this node leads. As long
// as the answer is that another node leads, it asks the leader.
func (f *forwarder) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (_ any, err error) {
	c := callerOf(ctx)
	if f.cluster == nil || c.call.conn.peer {
		return handler(ctx, req)
	}
	work, principal := f.work.forRequest(req), c.principal
	again := false // a leader's answer was lost, and the request was sent again
	waited := false
	acquire := f.name(req)
	if acquire != nil {
		defer func() {
			if err != nil && (again || !definite(err) || waited && notLeading(err)) {
				f.waits.settle(acquire, principal)
			}
		}()
		defer f.waits.keep(acquire, principal)()
	}
	defer func() {
		if again && undone(err) {
			err = lease.ErrOutcomeUnknown
		}
	}()
	unheard := false // a leader that an attempt has reached did not answer it
	defer func() {
		if unheard && !shows(req, err) {
			auditUnanswered(ctx, info.FullMethod, req)
		}
	}()
	began := time.Now()
	resp, err := handler(ctx, req)
	waited = time.Since(began) > betweenTries // it may have had a place in a queue
	until := time.Now().Add(f.leaderless)
	lane := laneOf(req)
	if notLeading(err) {
		if leave, ok := f.enter(c.call.conn, lane); ok {
			defer leave()
		} else {
			return nil, &lease.ExhaustedError{What: "calls that this node forwards to the leader", Max: maxForwarded}
		}
	}
	for notLeading(err) && time.Now().Before(until) {
		var conn grpc.ClientConnInterface
		var known error
		if what := ignoredByFirst(req); what != "" && !f.gate.reached(secondLevel) { // the leader may run the first build
			err = &lease.LevelError{What: what, Level: machine.Level(f.gate.level.Load()), Needs: secondLevel}
			break
		}
		work.yield(func() {
			wait, cancel := context.WithDeadline(ctx, until)
			defer cancel()
			defer context.AfterFunc(f.stopping, cancel)()
			var led context.Context
			if conn, led, known = f.cluster.Leader(wait, lane); known != nil || conn == nil {
				return
			}
			began := time.Now()
			var silent bool
			resp, silent, err = f.send(ctx, led, conn, principal, info.FullMethod, req)
			unheard = unheard || silent
			if errors.Is(err, errAnswerLost) {
				again = true
				if acquire != nil {
					acquire.Attempt++
				}
			}
			if time.Since(began) > betweenTries { // it was not refused at once
				waited, until = true, time.Now().Add(f.leaderless)
			}
		})
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case f.stopping.Err() != nil && notLeading(err):
			return nil, lease.ErrStopping
		case known != nil:
			return nil, err // there is no leader
		case conn == nil: // this node leads now, and the call may have waited long
			fresh, expired := f.gate.authenticate(c.call)
			if expired != nil {
				return nil, c.auditRefusal(expired)
			}
			*c = fresh
			resp, err = handler(ctx, req)
		}
		if notLeading(err) {
			work.yield(func() {
				select {
				case <-time.After(betweenTries):
				case <-ctx.Done():
				}
			})
		}
	}
	if again && err != nil && endedAlready(err) {
		// The lost answer was a refusal, or the hold that it granted is over. The
		// client knows of one attempt only: for the client the outcome is unknown,
		// until it asks again.
		return nil, lease.ErrOutcomeUnknown
	}
	return resp, err
}

// name gives an id to a request without one, so that it can be sent again. If
// the request is an Acquire, name returns it: this node then has to renew and
// abandon it, like a client that names its requests. A node that is alone has
// nobody to send it to.
func (f *forwarder) name(req any) *pb.AcquireRequest {
	if f.alone {
		return nil
	}
	switch r := req.(type) {
	case *pb.AcquireRequest:
		switch {
		case r.GetRequestId() != 0:
			return nil
		case r.GetLeaseId() == 0:
			r.RequestId = rand.Uint64N(1<<63-1) + 1
		case f.m.Status().Level < randomLevel:
			return nil
		default:
			r.RequestId = uint64(machine.RandomRequest) + rand.Uint64N(uint64(machine.AnonymousRequest-machine.RandomRequest))
		}
		r.LowestOpenRequestId, r.Attempt = 0, 1
		return r
	case *pb.GrantRequest:
		if r.GetRequestId() == 0 {
			r.RequestId = rand.Uint64N(1<<63-1) + 1
		}
	}
	return nil
}

// secondLevel is the level from which on no member runs the first build.
const secondLevel = machine.FirstLevel + 1

// ignoredByFirst names what the first build would ignore in a request, to report
// success for something else; "" for nothing. Calls that it lacks it refuses itself.
func ignoredByFirst(req any) string {
	switch r := req.(type) {
	case *pb.AcquireRequest:
		if r.GetPermits() > 1 {
			return "permits"
		}
	case *pb.ReleaseRequest:
		if r.GetToLeaseId() != 0 {
			return "hand-overs"
		}
	case *pb.ListRequest:
		if r.GetOwner() != "" || r.GetPrincipal() != "" {
			return "lists by owner or principal"
		}
	}
	return ""
}

// randomLevel is the level at which a request under a lease may have an id that
// is not a sequence number.
const randomLevel = 2

// definite reports whether an error says that nothing was done, and nothing
// will be.
func definite(err error) bool {
	reason, _ := describe(err)
	if _, ok := status.FromError(err); ok {
		reason = reasonOf(err)
	}
	switch reason {
	case "", ReasonOutcomeUnknown, ReasonStopping, ReasonLogFailed, ReasonSuperseded, ReasonCanceled, ReasonDeadline, ReasonInternal:
		return false
	}
	return true
}

// atLeader makes one attempt of this node's own operation: here when this node
// leads, there when another does.
func (f *forwarder) atLeader(ctx context.Context, here lease.Operation, there func(grpc.ClientConnInterface) error) error {
	conn, _, err := f.cluster.Leader(ctx, laneWait)
	switch {
	case err != nil:
		return err
	case conn != nil:
		return there(conn)
	}
	_, err = f.m.Do(ctx, here)
	return err
}

// settle sends Abandon for a request that this node has named, until it is
// answered; once the server stops, it reports false if that is not at once.
func (f *forwarder) settle(leaseID, request uint64, principal string) bool {
	by := lease.Caller{Principal: principal}
	for pause := betweenTries; ; pause = min(2*pause, time.Second) {
		ctx, cancel := context.WithTimeout(forwardedFor(context.Background(), principal), max(f.leaderless, time.Second))
		err := f.atLeader(ctx, &lease.AbandonRequest{Caller: by, Lease: lease.ID(leaseID), Requests: []lease.RequestID{lease.RequestID(request)}},
			func(conn grpc.ClientConnInterface) error {
				_, err := pb.NewLockServiceClient(conn).Abandon(ctx, &pb.AbandonRequest{LeaseId: leaseID, RequestId: request})
				return err
			})
		cancel()
		if err == nil {
			return true
		}
		select {
		case <-time.After(pause):
		case <-f.stopping.Done():
			return false
		}
	}
}

// errAnswerLost is an ErrNotLeader: the call reached a leader, which may have
// executed it, and the answer was lost.
var errAnswerLost = fmt.Errorf("%w: its answer was lost", lease.ErrNotLeader)

// endedAlready reports whether a request was refused because it has ended.
func endedAlready(err error) bool {
	var r *lease.Refusal
	return errors.As(err, &r) && r.Reason == machine.ReasonRequestEnded || reasonOf(err) == string(machine.ReasonRequestEnded)
}

// notLeading reports whether a call was refused because another node leads:
// nothing was done.
func notLeading(err error) bool {
	if err == nil {
		return false
	}
	if errors.Is(err, lease.ErrNotLeader) {
		return true
	}
	return reasonOf(err) == ReasonNotLeader
}

// undone reports whether an error says that the node which gives it has done nothing, and
// has not looked whether another one did: a cap names its field, and has looked.
func undone(err error) bool {
	if err == nil {
		return false
	}
	s := status.Convert(asStatus(err))
	switch reasonOf(s.Err()) {
	case ReasonNotLeader, ReasonStopping, ReasonLogFailed:
		return true
	case ReasonExhausted:
		return !slices.ContainsFunc(s.Details(), func(d any) bool {
			p, ok := d.(*pb.Problem)
			return ok && p.GetField() != ""
		})
	}
	return false
}

// lost reports whether a forwarded call ended without the leader's answer.
func lost(err error) bool { return status.Code(err) == codes.Unavailable && reasonOf(err) == "" }

func reasonOf(err error) string {
	s, ok := status.FromError(err)
	if !ok {
		return ""
	}
	for _, d := range s.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return ""
}

// repeatable reports whether a request may be sent again when its answer was
// lost: sent twice, it has the effect of one.
func repeatable(req any) bool {
	switch r := req.(type) {
	case *pb.AcquireRequest:
		return r.GetRequestId() != 0
	case *pb.GrantRequest:
		return r.GetRequestId() != 0
	case *pb.ReleaseRequest:
		return r.GetLeaseId() != 0
	case *pb.RecallRequest:
		return r.GetToken() != 0 // otherwise it could hit the next holder
	case *pb.SetMetadataRequest, *pb.AbandonRequest, *pb.GetRequest, *pb.ListRequest, *pb.CheckTokenRequest, *pb.KeepAliveRequest,
		*pb.GetLeaseRequest, *pb.ListLeasesRequest, *pb.AddMemberRequest, *pb.PromoteMemberRequest, *pb.RemoveMemberRequest:
		return true
	}
	return false
}

// send makes the call at the leader, which does nothing when a call's context
// ends. A client that counts its attempts sends Abandon for an attempt that it
// gives up. For other clients this node sends it, with the number of this call,
// so that a later call of the same request is left alone. It reports whether the
// call reached the leader and was not answered: the leader may have executed it.
func (f *forwarder) send(ctx, led context.Context, conn grpc.ClientConnInterface, principal, method string, req any) (_ any, unheard bool, _ error) {
	resp, err := newResponse(method)
	if err != nil {
		return nil, false, err
	}
	out, cancel := context.WithCancelCause(metadata.AppendToOutgoingContext(forwardedFor(context.WithoutCancel(ctx), principal), fromKey, callerOf(ctx).from()))
	defer cancel(nil)
	for _, end := range []struct {
		ctx   context.Context
		cause error
	}{{ctx, context.Canceled}, {led, lease.ErrNotLeader}, {f.stopping, lease.ErrStopping}} {
		if _, ok := req.(*pb.TransferLeadershipRequest); ok && end.ctx == led {
			continue // that the leader changes is its answer
		}
		defer context.AfterFunc(end.ctx, func() { cancel(end.cause) })()
	}
	var number string
	acquire, _ := req.(*pb.AcquireRequest)
	if acquire.GetRequestId() != 0 && acquire.GetAttempt() == 0 {
		number = strconv.FormatUint(rand.Uint64()|1<<63, 10)
	}
	var reached peer.Peer // nobody, where there was no connection
	err = conn.Invoke(numbered(out, number), method, req, resp, grpc.ForceCodecV2(forwarding{wire.Proto}), grpc.Peer(&reached))
	if err == nil {
		return resp, false, nil
	}
	cause := context.Cause(out)
	unheard = (cause != nil || lost(err)) && reached.Addr != nil
	switch {
	case errors.Is(cause, lease.ErrStopping):
		if unheard && acquire == nil { // ErrStopping would say that nothing was done
			return nil, unheard, lease.ErrOutcomeUnknown
		}
		return nil, unheard, lease.ErrStopping
	case errors.Is(cause, context.Canceled):
		if number != "" && callOf(ctx).conn.clientCancelled() {
			f.abandon(conn, acquire, principal, number)
		}
		return nil, unheard, ctx.Err()
	case cause != nil || lost(err):
		if reached.Addr == nil {
			return nil, false, lease.ErrNotLeader // it was sent to nobody
		}
		if repeatable(req) {
			return nil, unheard, errAnswerLost // ask the next leader
		}
		return nil, unheard, lease.ErrOutcomeUnknown
	case status.Code(err) == codes.Unimplemented:
		return nil, unheard, errOlderLeader
	}
	return nil, unheard, err
}

// shows reports whether the answer to a repeat shows what was done, so that the
// leader that gave it has that in its audit. Releases and Abandon are answered alike
// when a leader that was lost has done them before.
func shows(req any, err error) bool {
	switch req.(type) {
	case *pb.ReleaseRequest, *pb.AbandonRequest:
		return false
	}
	return err == nil
}

// auditUnanswered records what a call without a response may have done to other clients or
// to the cluster, because a lost leader has no audit of it.
func auditUnanswered(ctx context.Context, method string, req any) {
	c := callerOf(ctx)
	if note, member := changes(req); note != "" && c.rights.May(auth.Admin, "") {
		c.auditAdmin(note, member, lease.ErrOutcomeUnknown)
		return
	}
	op, err := new(operations).of(ctx, req)
	switch method {
	case original.Distlock_DeleteLock_FullMethodName:
		op, err = &lease.UndeclareRequest{Name: req.(*original.Lock).GetKey()}, nil
	case original.Distlock_ReleaseLock_FullMethodName:
		op, err = &lease.ReleaseClockRequest{Name: req.(*original.Lock).GetKey()}, nil
	}
	if err != nil || c.endsOwn(op) {
		return
	}
	c.auditOutcome(op, &lease.Reply{Err: lease.ErrOutcomeUnknown})
}

// errOlderLeader says that the leader does not know a call: the cluster is being
// upgraded.
var errOlderLeader = errors.New("the leader runs an older version, which does not know this call")

// forwarding is gRPC's own codec for protobuf, with buffers of the right size:
// the pool's next one after 32 KiB is 1 MiB, for as long as the leader does not
// read.
type forwarding struct{ encoding.CodecV2 }

// Marshal implements encoding.CodecV2.
func (forwarding) Marshal(v any) (mem.BufferSlice, error) {
	buf, err := encode(v)
	if err != nil {
		return nil, err
	}
	return wire.Slice(buf), nil
}

// callNumberKey is the metadata with which a member numbers the calls of clients that do
// not count their attempts.
const callNumberKey = "distlock-call"

func numbered(ctx context.Context, number string) context.Context {
	if number == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, callNumberKey, number)
}

// callNumber returns the number that a member gave a call; 0 for none.
func callNumber(ctx context.Context) (n uint64) {
	if c := callOf(ctx); c.conn.peer {
		n, _ = strconv.ParseUint(c.header(callNumberKey), 10, 64)
	}
	return n
}

// abandon ends a wait at the leader after the client has cancelled it.
func (f *forwarder) abandon(conn grpc.ClientConnInterface, r *pb.AcquireRequest, principal, number string) {
	ctx, cancel := context.WithTimeout(forwardedFor(context.Background(), principal), f.leaderless)
	defer cancel()
	pb.NewLockServiceClient(conn).Abandon(numbered(ctx, number), &pb.AbandonRequest{LeaseId: r.GetLeaseId(), RequestId: r.GetRequestId()})
}

// newResponse returns an empty response for a method such as "/distlock.v1.LockService/Get".
func newResponse(method string) (proto.Message, error) {
	name := protoreflect.FullName(strings.ReplaceAll(method[1:], "/", "."))
	d, _ := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if m, ok := d.(protoreflect.MethodDescriptor); ok {
		if t, err := protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName()); err == nil {
			return t.New().Interface(), nil
		}
	}
	return nil, status.Errorf(codes.Unimplemented, "unknown method %s", method)
}
