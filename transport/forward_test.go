package transport

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// anonymous forwards a call of an anonymous client, on a connection of its own.
func (f *forwarder) anonymous(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	return f.unary(f.gate.as(ctx, callOn(&conn{}, "")), req, info, handler)
}

// forgetful is both the leader and the connection to it; its first answer is
// lost.
type forgetful struct {
	Cluster
	grpc.ClientConnInterface
	calls int
	does  bool // what it is asked for again; otherwise it refuses
	why   error
}

func (f *forgetful) Leader(context.Context, int) (grpc.ClientConnInterface, context.Context, error) {
	return f, context.Background(), nil
}

func (f *forgetful) Invoke(_ context.Context, _ string, _, _ any, opts ...grpc.CallOption) error {
	for _, o := range opts {
		if to, ok := o.(grpc.PeerCallOption); ok {
			to.PeerAddr.Addr = &net.TCPAddr{} // it has reached the leader
		}
	}
	f.calls++
	if f.calls == 1 {
		return status.Error(codes.Unavailable, "EOF")
	}
	switch {
	case f.does:
		return nil
	case f.why != nil:
		return toStatus(f.why)
	}
	return toStatus(&lease.Refusal{Reason: machine.ReasonRequestEnded})
}

// TestARepeatThatTheClientKnowsNothingOf: the answer to a forwarded request is
// lost, and this member's repeat hears that the request has ended. A client
// that asked once must not be told that its request id is an old one.
func TestARepeatThatTheClientKnowsNothingOf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &forgetful{}
		f := newForwarder(leader, nil, newGate(Access{}, nil), context.Background(), nil, time.Minute)
		here := func(context.Context, any) (any, error) { return nil, lease.ErrNotLeader }
		_, err := f.anonymous(context.Background(), &pb.AcquireRequest{RequestId: 7}, &grpc.UnaryServerInfo{FullMethod: pb.LockService_Acquire_FullMethodName}, here)
		if got := reasonOf(asStatus(err)); got != ReasonOutcomeUnknown || leader.calls != 2 {
			t.Errorf("%d calls, %q: %v", leader.calls, got, err)
		}
		// The answer to a first attempt is passed on as it is.
		_, err = f.anonymous(context.Background(), &pb.AcquireRequest{RequestId: 7}, &grpc.UnaryServerInfo{FullMethod: pb.LockService_Acquire_FullMethodName}, here)
		if got := reasonOf(asStatus(err)); got != string(machine.ReasonRequestEnded) {
			t.Errorf("%q: %v", got, err)
		}
	})
}

// last is a leader that is lost with its first answer, and nobody leads after it.
type last struct{ forgetful }

func (l *last) Leader(context.Context, int) (grpc.ClientConnInterface, context.Context, error) {
	if l.calls > 0 {
		return nil, nil, lease.ErrNotLeader
	}
	return l, context.Background(), nil
}

// TestALostAnswerLeavesDoubt: NOT_LEADER says that nothing was done, and must not be the
// answer when a leader that was lost may have done it. A recall of whoever holds a lock is
// not repeated: it could hit the next holder.
func TestALostAnswerLeavesDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here := func(context.Context, any) (any, error) { return nil, lease.ErrNotLeader }
		for _, leader := range []Cluster{&last{}, &forgetful{does: true}} {
			f := newForwarder(leader, nil, newGate(Access{}, nil), context.Background(), nil, time.Minute)
			var req any = &pb.RecallRequest{Name: "a"}
			method := pb.LockService_Recall_FullMethodName
			if _, ok := leader.(*last); ok {
				req, method = &pb.GrantRequest{RequestId: 7}, pb.LeaseService_Grant_FullMethodName
			}
			_, err := f.anonymous(context.Background(), req, &grpc.UnaryServerInfo{FullMethod: method}, here)
			if got := reasonOf(asStatus(err)); got != ReasonOutcomeUnknown {
				t.Errorf("%s: %q: %v", method, got, err)
			}
		}
	})
}

// TestARefusedRepeatLeavesDoubt: a leader is lost after it may have done what it was asked
// for, and the next one refuses the repeat without a look at it.
func TestARefusedRepeatLeavesDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			why  error
			want string
		}{
			{lease.ErrStopping, ReasonOutcomeUnknown},
			{lease.ErrLogFailed, ReasonOutcomeUnknown},
			{&lease.ExhaustedError{What: "commands that wait for the log", Max: 1}, ReasonOutcomeUnknown},
			{&lease.Refusal{Reason: machine.ReasonExhausted, Field: "leases", Limit: 1}, ReasonExhausted}, // it has looked
		} {
			f := newForwarder(&forgetful{why: c.why}, nil, newGate(Access{}, nil), t.Context(), nil, time.Minute)
			_, err := f.anonymous(t.Context(), &pb.GrantRequest{RequestId: 7}, &grpc.UnaryServerInfo{FullMethod: pb.LeaseService_Grant_FullMethodName}, elsewhere)
			if got := reasonOf(asStatus(err)); got != c.want {
				t.Errorf("%v: %q: %v", c.why, got, err)
			}
		}
	})
}

// outlasting is a leader that is at work when the member that has asked it stops.
type outlasting struct {
	forgetful
	stop context.CancelFunc // of the member
}

func (o *outlasting) Leader(context.Context, int) (grpc.ClientConnInterface, context.Context, error) {
	return o, context.Background(), nil
}

func (o *outlasting) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	o.stop()
	<-ctx.Done()
	return o.forgetful.Invoke(ctx, method, req, resp, opts...)
}

// TestAMemberThatStopsLeavesDoubt: STOPPING says that nothing was done, and a client then
// repeats even what would hit the next holder. The leader may have done it all the same.
func TestAMemberThatStopsLeavesDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for method, req := range map[string]any{
			pb.LockService_ForceRelease_FullMethodName: &pb.ForceReleaseRequest{Name: "a"},
			pb.LockService_Recall_FullMethodName:       &pb.RecallRequest{Name: "a"},
		} {
			stopping, stop := context.WithCancel(t.Context())
			f := newForwarder(&outlasting{stop: stop}, nil, newGate(Access{}, nil), stopping, nil, time.Minute)
			_, err := f.anonymous(t.Context(), req, &grpc.UnaryServerInfo{FullMethod: method}, elsewhere)
			if got := reasonOf(asStatus(err)); got != ReasonOutcomeUnknown {
				t.Errorf("%s: %q: %v", method, got, err)
			}
		}
	})
}

// older is a leader that does not know a call, and the connection to it.
type older struct {
	Cluster
	grpc.ClientConnInterface
}

func (o older) Leader(context.Context, int) (grpc.ClientConnInterface, context.Context, error) {
	return o, context.Background(), nil
}

func (older) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return status.Error(codes.Unimplemented, "unknown method Recall for service distlock.v1.LockService")
}

// TestAnOlderLeaderIsNoBug: the answer says that the leader does not know the call.
func TestAnOlderLeaderIsNoBug(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newForwarder(older{}, nil, newGate(Access{}, nil), context.Background(), nil, time.Second)
		here := func(context.Context, any) (any, error) { return nil, lease.ErrNotLeader }
		_, err := f.anonymous(context.Background(), &pb.RecallRequest{Name: "a"}, &grpc.UnaryServerInfo{FullMethod: pb.LockService_Recall_FullMethodName}, here)
		if s := asStatus(err); status.Code(s) != codes.Unimplemented || reasonOf(s) != "UNIMPLEMENTED" {
			t.Errorf("%q: %v", reasonOf(s), s)
		}
	})
}

// TestNothingNewIsForwardedToTheFirstBuild: it would ignore the field, and report
// success.
func TestNothingNewIsForwardedToTheFirstBuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for method, req := range map[string]any{
			pb.LockService_Acquire_FullMethodName: &pb.AcquireRequest{RequestId: 1, Permits: 5},
			pb.LockService_Release_FullMethodName: &pb.ReleaseRequest{LeaseId: 1, Token: 1, ToLeaseId: 2},
			pb.LockService_List_FullMethodName:    &pb.ListRequest{Owner: "ann"},
		} {
			for _, below := range []int{levelPrincipals - 1, 0} {
				f := newForwarder(older{}, nil, newGate(Access{}, &judge{below: below}), context.Background(), nil, time.Second)
				here := func(context.Context, any) (any, error) { return nil, lease.ErrNotLeader }
				_, err := f.anonymous(context.Background(), req, &grpc.UnaryServerInfo{FullMethod: method}, here)
				var low *lease.LevelError
				if sent := !errors.As(err, &low); sent != (below == 0) {
					t.Errorf("%s at level %d: %v", method, levelPrincipals-below, err)
				}
			}
		}
	})
}

// queueing is a leader where acquisitions wait and all other calls are
// answered. It counts calls by lane.
type queueing struct {
	Cluster
	waiting atomic.Int64
	lanes   [lanes]atomic.Int64
}

func (q *queueing) Leader(_ context.Context, lane int) (grpc.ClientConnInterface, context.Context, error) {
	return laned{q, lane}, context.Background(), nil
}

type laned struct {
	*queueing
	lane int
}

func (l laned) Invoke(ctx context.Context, _ string, req, _ any, _ ...grpc.CallOption) error {
	l.lanes[l.lane].Add(1)
	if a, ok := req.(*pb.AcquireRequest); ok && a.GetWaitForever() {
		l.waiting.Add(1)
		<-ctx.Done()
	}
	return nil
}

func (l laned) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	panic("not asked for")
}

// TestForwardedWaitsAreBounded: one wait too many is refused at once, and
// renewals go over another connection than waits.
func TestForwardedWaitsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &queueing{}
		f := newForwarder(leader, nil, newGate(Access{}, nil), context.Background(), nil, time.Second)
		here := func(context.Context, any) (any, error) { return nil, lease.ErrNotLeader }
		client := callOn(&conn{}, "").conn
		ask := func(ctx context.Context, method string, req any) error {
			_, err := f.unary(f.gate.as(ctx, &call{conn: client}), req, &grpc.UnaryServerInfo{FullMethod: method}, here)
			return err
		}
		wait := func(ctx context.Context, id uint64) error {
			return ask(ctx, pb.LockService_Acquire_FullMethodName, &pb.AcquireRequest{RequestId: id, Attempt: 1, WaitForever: true})
		}
		ctx, cancel := context.WithCancel(t.Context())
		var waits sync.WaitGroup
		for i := range maxForwarded {
			waits.Go(func() { wait(ctx, uint64(i+1)) })
		}
		soonTrue(t, "all wait", func() bool { return leader.waiting.Load() == maxForwarded })
		var exhausted *lease.ExhaustedError
		if err := wait(soon(t), maxForwarded+1); !errors.As(err, &exhausted) {
			t.Errorf("one more: %v", err)
		}
		if err := ask(soon(t), pb.LeaseService_KeepAlive_FullMethodName, &pb.KeepAliveRequest{LeaseIds: []uint64{1}}); err != nil {
			t.Error(err)
		}
		if err := ask(soon(t), pb.LockService_Get_FullMethodName, &pb.GetRequest{Name: "a"}); err != nil {
			t.Error(err)
		}
		for lane, want := range map[int]int64{laneKeep: 1, laneCall: 1, laneWait: maxForwarded} {
			if n := leader.lanes[lane].Load(); n != want {
				t.Errorf("%d calls by lane %d, not %d", n, lane, want)
			}
		}
		cancel()
		waits.Wait()
		if err := wait(ctx, 1); errors.As(err, &exhausted) {
			t.Error("there is no room after they have ended")
		}
	})
}
