package api

import (
	"context"
	"fmt"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// dialLossy returns a connection to the server, and a function that cuts it like a network failure.
func dialLossy(r *rig.Server) (conn *grpc.ClientConn, cut func()) {
	conns := make(chan net.Conn, 8)
	conn = r.Dial(grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		c, err := r.Config.Dial(ctx, "tcp", address)
		if err == nil {
			conns <- c
		}
		return c, err
	}))
	return conn, func() { (<-conns).Close() }
}

// cycles acquires and releases locks about n times in total. Each cycle produces four events.
func cycles(r *rig.Server, n int) {
	r.T.Helper()
	p := rig.Multiplex(r.T, rig.Soon(r.T), r.Conn)
	const batchSize = 128
	first := r.Status().GetRevision() + 1 // above the request IDs of earlier cycles
	for round := range uint64(n / batchSize) {
		var acquires, releases []*pb.Operation
		for id := range uint64(batchSize) {
			acquires = append(acquires, rig.AcquireOp(first+round*batchSize+id, fmt.Sprint("busy/", id), false))
		}
		p.SendAll(acquires...)
		for id, a := range p.Receive(batchSize) {
			releases = append(releases, rig.ReleaseOp(id, a.GetAcquire().GetHold()))
		}
		p.SendAll(releases...)
		for _, a := range p.Receive(batchSize) {
			if f := a.GetFailure(); f != nil {
				r.T.Fatal(f)
			}
		}
	}
}

func TestMultiplexCarriesEveryOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		p := rig.Multiplex(t, rig.Soon(t), r.Conn)
		p.SendAll(
			rig.AcquireOp(1, "a", false), rig.AcquireOp(2, "a", false), rig.AcquireOp(3, "a", true), rig.AcquireOp(4, "", false),
			&pb.Operation{Id: 5, Call: &pb.Operation_Grant{Grant: &pb.GrantRequest{Ttl: rig.Span(time.Hour), RequestId: 9}}},
			&pb.Operation{Id: 6, Call: &pb.Operation_Grant{Grant: &pb.GrantRequest{Ttl: rig.Span(1 << 62)}}},
			&pb.Operation{Id: 7, Call: &pb.Operation_Abandon{Abandon: &pb.AbandonRequest{RequestId: 77}}},
			&pb.Operation{Id: 8, Call: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: make([]uint64, 10_001)}}},
			&pb.Operation{Id: 9, Call: &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{Names: []string{"b"}, Mode: 9}}},
			&pb.Operation{Id: 10},
		)
		got := p.Receive(9) // all but the wait
		g := got[1].GetAcquire().GetHold()
		if g.GetToken() == 0 || g.GetLocks()[0].GetName() != "a" || g.GetTtl().AsDuration() != time.Minute || g.GetRequestId() != 1 {
			t.Errorf("granted: %v", got[1])
		}
		// A failure is the same as that of the unary call.
		_, err := r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute)})
		f := got[2].GetFailure()
		if s := status.Convert(err); codes.Code(f.GetCode()) != s.Code() || f.GetReason() != "LOCK_HELD" ||
			f.GetProblem().GetReason() != "LOCK_HELD" || f.GetProblem().GetObstacles()[0].GetHolders()[0].GetOwner() != "o1" || f.GetMessage() == "" {
			t.Errorf("held: %v, unary call: %v", f, err)
		}
		for id, field := range map[uint64]string{4: "name", 6: "ttl", 8: "lease_ids", 9: "mode", 10: "call"} {
			f := got[id].GetFailure()
			if codes.Code(f.GetCode()) != codes.InvalidArgument || f.GetProblem().GetField() != field {
				t.Errorf("operation %d: %v, want one about %s", id, got[id], field)
			}
		}
		if got[5].GetGrant().GetLeaseId() == 0 || got[5].GetGrant().GetTtl().AsDuration() != time.Hour || got[7].GetAbandon() == nil {
			t.Errorf("%v %v", got[5], got[7])
		}
		p.SendAll(
			&pb.Operation{Id: 11, Call: &pb.Operation_CheckToken{CheckToken: &pb.CheckTokenRequest{Name: "a", Token: g.GetToken()}}},
			&pb.Operation{Id: 12, Call: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: []uint64{g.GetLeaseId(), 99}}}},
		)
		got = p.Receive(2)
		if !got[11].GetCheckToken().GetLive() {
			t.Errorf("%v", got[11])
		}
		if k := got[12].GetKeepAlive().GetResults(); len(k) != 2 || k[0].GetTtl().AsDuration() != time.Minute || k[1].GetProblem().GetReason() != "LEASE_NOT_FOUND" {
			t.Errorf("%v", got[12])
		}
		p.SendAll(&pb.Operation{Id: 13, Call: &pb.Operation_ForceRelease{ForceRelease: &pb.ForceReleaseRequest{Name: "a", By: "ops"}}})
		got = p.Receive(2) // and the grant to the waiter
		next := got[3].GetAcquire().GetHold()
		if got[13].GetForceRelease() == nil || next.GetToken() <= g.GetToken() {
			t.Errorf("%v", got)
		}
		p.SendAll(rig.ReleaseOp(14, next), &pb.Operation{Id: 15, Call: &pb.Operation_Revoke{Revoke: &pb.RevokeRequest{LeaseId: 99}}})
		got = p.Receive(2)
		if got[14].GetRelease() == nil || got[15].GetFailure().GetReason() != "LEASE_NOT_FOUND" {
			t.Errorf("%v", got)
		}
		if len(p.Losses) != 2 || p.Losses[0].GetCause() != pb.EndCause_END_CAUSE_FORCE_RELEASED || p.Losses[0].GetBy() != "ops" ||
			p.Losses[0].GetToken() != g.GetToken() || p.Losses[1].GetLeaseId() != g.GetLeaseId() {
			t.Errorf("losses: %v", p.Losses)
		}
		// Closing the sending side lets waits finish.
		p.SendAll(rig.AcquireOp(20, "c", false), rig.AcquireOp(21, "c", true))
		g = p.Receive(1)[20].GetAcquire().GetHold()
		if err := p.CloseSend(); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Locks().Release(rig.Soon(t), &pb.ReleaseRequest{LeaseId: g.GetLeaseId(), Token: g.GetToken()}); err != nil {
			t.Fatal(err)
		}
		if got := p.Receive(1); got[21].GetAcquire() == nil {
			t.Errorf("%v", got)
		}
		if _, err := p.Recv(); err != io.EOF {
			t.Errorf("the stream ends with %v", err)
		}
	})
}

// TestInvalidMessageEndsStream covers messages that cannot be rejected per operation: an operation
// without an ID, too many operations, and an oversized message.
func TestInvalidMessageEndsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		for name, msg := range map[string]*pb.MultiplexRequest{
			"id":         {Operations: []*pb.Operation{rig.AcquireOp(0, "a", false)}},
			"operations": {Operations: make([]*pb.Operation, 8193)},
			"request":    {Operations: []*pb.Operation{rig.AcquireOp(1, string(make([]byte, 2<<20)), false)}},
		} {
			for i, op := range msg.Operations {
				if op == nil {
					msg.Operations[i] = &pb.Operation{Id: uint64(i + 1)}
				}
			}
			p := rig.Multiplex(t, rig.Soon(t), r.Conn)
			p.SendAll(msg.Operations...)
			_, err := p.Recv()
			if field := rig.CheckError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT").GetField(); field != name {
				t.Errorf("%s: the field is %q", name, field)
			}
		}
	})
}

// TestWaitsAfterStreamEnds checks that waits are abandoned when the client cancels its stream, but
// keep their queue positions when the connection is lost.
func TestWaitsAfterStreamEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		r.Acquire("a", time.Hour)
		ctx, cancel := context.WithCancel(rig.Soon(t))
		p := rig.Multiplex(t, ctx, r.Conn)
		p.SendAll(rig.AcquireOp(1, "a", true))
		r.CheckWaiters("a", 1)
		cancel()
		r.CheckWaiters("a", 0)

		conn, cut := dialLossy(r)
		p = rig.Multiplex(t, rig.Soon(t), conn)
		p.SendAll(rig.AcquireOp(2, "a", true))
		r.CheckWaiters("a", 1)
		before := r.Get("a").GetWaiters()[0].GetLeaseId()
		cut()
		if _, err := p.Recv(); status.Code(err) != codes.Unavailable {
			t.Errorf("the client of a lost connection got %v", err)
		}
		p = rig.Multiplex(t, rig.Soon(t), r.Conn)
		p.SendAll(rig.AcquireOp(2, "a", true), rig.AcquireOp(3, "b", false))
		p.Receive(1)
		if w := r.Get("a").GetWaiters(); len(w) != 1 || w[0].GetLeaseId() != before {
			t.Errorf("%v, the queue position belonged to lease %d", w, before)
		}
	})
}

// TestStopEndsStreamWaits checks that waits fail with STOPPING and keep their queue positions, and
// that the stream then ends with UNAVAILABLE.
func TestStopEndsStreamWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := rig.Start(t, rig.Durable(dir))
		r.Acquire("a", time.Hour)
		p := rig.Multiplex(t, rig.Soon(t), r.Conn)
		p.SendAll(rig.AcquireOp(1, "a", true))
		r.CheckWaiters("a", 1)
		stopped := make(chan error, 1)
		go func() { stopped <- r.Stop() }()
		if got := p.Receive(1); got[1].GetFailure().GetReason() != "STOPPING" || codes.Code(got[1].GetFailure().GetCode()) != codes.Unavailable {
			t.Errorf("%v", got)
		}
		if _, err := p.Recv(); status.Code(err) != codes.Unavailable {
			t.Errorf("the stream ended with %v", err)
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
		r = rig.Start(t, rig.Durable(dir))
		if n := r.Get("a").GetWaiterCount(); n != 1 {
			t.Errorf("%d waiters", n)
		}
	})
}

// TestBackpressureOnClientThatDoesNotRead checks that the server stops reading from such a client,
// and keeps serving others.
func TestBackpressureOnClientThatDoesNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx, cancel := context.WithCancel(rig.Soon(t))
		defer cancel()
		p := rig.Multiplex(t, ctx, r.Dial())
		sent := make(chan int, 1)
		go func() {
			n := 0
			defer func() { sent <- n }()
			for ; n < 1_000_000; n++ {
				ops := make([]*pb.Operation, 100)
				for i := range ops {
					ops[i] = &pb.Operation{Id: uint64(n*100 + i + 1), Call: &pb.Operation_CheckToken{CheckToken: &pb.CheckTokenRequest{Name: "a", Token: 1}}}
				}
				if p.Send(&pb.MultiplexRequest{Operations: ops}) != nil {
					return
				}
			}
		}()
		// The sender blocks once all buffers in between are full.
		other := rig.Multiplex(t, rig.Soon(t), r.Conn)
		for i := range uint64(20) {
			other.SendAll(rig.AcquireOp(i+1, fmt.Sprint(i), false))
			elapsed.AtMost(t, 0, "another client's call", func() {
				if a := other.Receive(1)[i+1]; a.GetAcquire() == nil {
					t.Fatalf("another client: %v", a)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		cancel()
		if n := <-sent; n >= 10_000 {
			t.Errorf("%d messages of 100 operations were accepted from a client that does not read", n)
		}
	})
}

// TestWatchCannotResumeAcrossInMemoryRestart checks that a watch that resumes from a revision before
// the restart learns that it has missed events, whatever has happened since.
func TestWatchCannotResumeAcrossInMemoryRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := rig.Start(t)
		for _, name := range []string{"a", "b"} {
			first.Acquire(name, time.Hour)
		}
		seen := first.Status().GetRevision()
		if err := first.Stop(); err != nil {
			t.Fatal(err)
		}
		second := rig.Start(t, func(c *server.Config) { c.Clock = clockwork.NewFakeClockAt(first.Clock.Now().Add(time.Second)) })
		for _, name := range []string{"a", "b", "c", "d"} {
			second.Acquire(name, time.Hour)
		}
		stream, err := second.Locks().Watch(rig.Soon(t), &pb.WatchRequest{FromRevision: seen + 1})
		if err == nil {
			_, err = stream.Recv()
		}
		rig.CheckError(t, err, codes.OutOfRange, "OUT_OF_RANGE")
	})
}
