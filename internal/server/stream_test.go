package server

import (
	"context"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// muxStream is a Multiplex stream.
type muxStream struct {
	t *testing.T
	grpc.BidiStreamingClient[pb.MultiplexRequest, pb.MultiplexResponse]
	losses []*pb.Loss
}

func multiplex(t *testing.T, ctx context.Context, conn *grpc.ClientConn) *muxStream {
	t.Helper()
	s, err := pb.NewStreamServiceClient(conn).Multiplex(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return &muxStream{t: t, BidiStreamingClient: s}
}

func (p *muxStream) send(ops ...*pb.Operation) {
	p.t.Helper()
	if err := p.Send(&pb.MultiplexRequest{Operations: ops}); err != nil {
		p.t.Fatal(err)
	}
}

// receive returns the next n responses, by operation ID.
func (p *muxStream) receive(n int) map[uint64]*pb.Answer {
	p.t.Helper()
	got := make(map[uint64]*pb.Answer)
	for len(got) < n {
		msg, err := p.Recv()
		if err != nil {
			p.t.Fatalf("after %d of %d responses: %v", len(got), n, err)
		}
		for _, a := range msg.GetAnswers() {
			got[a.GetId()] = a
		}
		p.losses = append(p.losses, msg.GetLosses()...)
	}
	return got
}

// checkWaiters checks that a lock has n waiters once the server is idle.
func (r *rig) checkWaiters(name string, n int32) {
	r.t.Helper()
	synctest.Wait()
	if got := r.get(name).GetWaiterCount(); got != n {
		r.t.Fatalf("%s has %d waiters, not %d", name, got, n)
	}
}

func acquireOp(id uint64, name string, wait bool) *pb.Operation {
	return &pb.Operation{Id: id, Call: &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{
		Names: []string{name}, Ttl: span(time.Minute), RequestId: id, WaitForever: wait, Owner: fmt.Sprint("o", id),
	}}}
}

func releaseOp(id uint64, g *pb.Hold) *pb.Operation {
	return &pb.Operation{Id: id, Call: &pb.Operation_Release{Release: &pb.ReleaseRequest{LeaseId: g.GetLeaseId(), Token: g.GetToken()}}}
}

// cycles acquires and releases locks about n times in total. Each cycle produces four events.
func (r *rig) cycles(n int) {
	r.t.Helper()
	p := multiplex(r.t, soon(r.t), r.conn)
	const batchSize = 128
	first := r.status().GetRevision() + 1 // above the request IDs of earlier cycles
	for round := range uint64(n / batchSize) {
		var acquires, releases []*pb.Operation
		for id := range uint64(batchSize) {
			acquires = append(acquires, acquireOp(first+round*batchSize+id, fmt.Sprint("busy/", id), false))
		}
		p.send(acquires...)
		for id, a := range p.receive(batchSize) {
			releases = append(releases, releaseOp(id, a.GetAcquire().GetHold()))
		}
		p.send(releases...)
		for _, a := range p.receive(batchSize) {
			if f := a.GetFailure(); f != nil {
				r.t.Fatal(f)
			}
		}
	}
}

func TestMultiplexCarriesEveryOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		p := multiplex(t, soon(t), r.conn)
		p.send(
			acquireOp(1, "a", false), acquireOp(2, "a", false), acquireOp(3, "a", true), acquireOp(4, "", false),
			&pb.Operation{Id: 5, Call: &pb.Operation_Grant{Grant: &pb.GrantRequest{Ttl: span(time.Hour), RequestId: 9}}},
			&pb.Operation{Id: 6, Call: &pb.Operation_Grant{Grant: &pb.GrantRequest{Ttl: span(1 << 62)}}},
			&pb.Operation{Id: 7, Call: &pb.Operation_Abandon{Abandon: &pb.AbandonRequest{RequestId: 77}}},
			&pb.Operation{Id: 8, Call: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: make([]uint64, 10_001)}}},
			&pb.Operation{Id: 9, Call: &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{Names: []string{"b"}, Mode: 9}}},
			&pb.Operation{Id: 10},
		)
		got := p.receive(9) // all but the wait
		g := got[1].GetAcquire().GetHold()
		if g.GetToken() == 0 || g.GetLocks()[0].GetName() != "a" || g.GetTtl().AsDuration() != time.Minute || g.GetRequestId() != 1 {
			t.Errorf("granted: %v", got[1])
		}
		// A failure is the same as that of the unary call.
		_, err := r.locks().Acquire(soon(t), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Minute)})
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
		p.send(
			&pb.Operation{Id: 11, Call: &pb.Operation_CheckToken{CheckToken: &pb.CheckTokenRequest{Name: "a", Token: g.GetToken()}}},
			&pb.Operation{Id: 12, Call: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: []uint64{g.GetLeaseId(), 99}}}},
		)
		got = p.receive(2)
		if !got[11].GetCheckToken().GetLive() {
			t.Errorf("%v", got[11])
		}
		if k := got[12].GetKeepAlive().GetResults(); len(k) != 2 || k[0].GetTtl().AsDuration() != time.Minute || k[1].GetProblem().GetReason() != "LEASE_NOT_FOUND" {
			t.Errorf("%v", got[12])
		}
		p.send(&pb.Operation{Id: 13, Call: &pb.Operation_ForceRelease{ForceRelease: &pb.ForceReleaseRequest{Name: "a", By: "ops"}}})
		got = p.receive(2) // and the grant to the waiter
		next := got[3].GetAcquire().GetHold()
		if got[13].GetForceRelease() == nil || next.GetToken() <= g.GetToken() {
			t.Errorf("%v", got)
		}
		p.send(releaseOp(14, next), &pb.Operation{Id: 15, Call: &pb.Operation_Revoke{Revoke: &pb.RevokeRequest{LeaseId: 99}}})
		got = p.receive(2)
		if got[14].GetRelease() == nil || got[15].GetFailure().GetReason() != "LEASE_NOT_FOUND" {
			t.Errorf("%v", got)
		}
		if len(p.losses) != 2 || p.losses[0].GetCause() != pb.EndCause_END_CAUSE_FORCE_RELEASED || p.losses[0].GetBy() != "ops" ||
			p.losses[0].GetToken() != g.GetToken() || p.losses[1].GetLeaseId() != g.GetLeaseId() {
			t.Errorf("losses: %v", p.losses)
		}
		// Closing the sending side lets waits finish.
		p.send(acquireOp(20, "c", false), acquireOp(21, "c", true))
		g = p.receive(1)[20].GetAcquire().GetHold()
		if err := p.CloseSend(); err != nil {
			t.Fatal(err)
		}
		if _, err := r.locks().Release(soon(t), &pb.ReleaseRequest{LeaseId: g.GetLeaseId(), Token: g.GetToken()}); err != nil {
			t.Fatal(err)
		}
		if got := p.receive(1); got[21].GetAcquire() == nil {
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
		r := start(t)
		for name, msg := range map[string]*pb.MultiplexRequest{
			"id":         {Operations: []*pb.Operation{acquireOp(0, "a", false)}},
			"operations": {Operations: make([]*pb.Operation, 8193)},
			"request":    {Operations: []*pb.Operation{acquireOp(1, string(make([]byte, 2<<20)), false)}},
		} {
			for i, op := range msg.Operations {
				if op == nil {
					msg.Operations[i] = &pb.Operation{Id: uint64(i + 1)}
				}
			}
			p := multiplex(t, soon(t), r.conn)
			p.send(msg.Operations...)
			_, err := p.Recv()
			if field := checkError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT").GetField(); field != name {
				t.Errorf("%s: the field is %q", name, field)
			}
		}
	})
}

// TestWaitsAfterStreamEnds checks that waits are abandoned when the client cancels its stream, but
// keep their queue positions when the connection is lost.
func TestWaitsAfterStreamEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		r.acquire("a", time.Hour)
		ctx, cancel := context.WithCancel(soon(t))
		p := multiplex(t, ctx, r.conn)
		p.send(acquireOp(1, "a", true))
		r.checkWaiters("a", 1)
		cancel()
		r.checkWaiters("a", 0)

		conn, cut := r.dialLossy()
		p = multiplex(t, soon(t), conn)
		p.send(acquireOp(2, "a", true))
		r.checkWaiters("a", 1)
		before := r.get("a").GetWaiters()[0].GetLeaseId()
		cut()
		if _, err := p.Recv(); status.Code(err) != codes.Unavailable {
			t.Errorf("the client of a lost connection got %v", err)
		}
		p = multiplex(t, soon(t), r.conn)
		p.send(acquireOp(2, "a", true), acquireOp(3, "b", false))
		p.receive(1)
		if w := r.get("a").GetWaiters(); len(w) != 1 || w[0].GetLeaseId() != before {
			t.Errorf("%v, the queue position belonged to lease %d", w, before)
		}
	})
}

// TestStopEndsStreamWaits checks that waits fail with STOPPING and keep their queue positions, and
// that the stream then ends with UNAVAILABLE.
func TestStopEndsStreamWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := start(t, durable(dir))
		r.acquire("a", time.Hour)
		p := multiplex(t, soon(t), r.conn)
		p.send(acquireOp(1, "a", true))
		r.checkWaiters("a", 1)
		stopped := make(chan error, 1)
		go func() { stopped <- r.stop() }()
		if got := p.receive(1); got[1].GetFailure().GetReason() != "STOPPING" || codes.Code(got[1].GetFailure().GetCode()) != codes.Unavailable {
			t.Errorf("%v", got)
		}
		if _, err := p.Recv(); status.Code(err) != codes.Unavailable {
			t.Errorf("the stream ended with %v", err)
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
		r = start(t, durable(dir))
		if n := r.get("a").GetWaiterCount(); n != 1 {
			t.Errorf("%d waiters", n)
		}
	})
}

// TestBackpressureOnClientThatDoesNotRead checks that the server stops reading from such a client,
// and keeps serving others.
func TestBackpressureOnClientThatDoesNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx, cancel := context.WithCancel(soon(t))
		defer cancel()
		p := multiplex(t, ctx, r.dial())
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
		other := multiplex(t, soon(t), r.conn)
		for i := range uint64(20) {
			other.send(acquireOp(i+1, fmt.Sprint(i), false))
			elapsed.AtMost(t, 0, "another client's call", func() {
				if a := other.receive(1)[i+1]; a.GetAcquire() == nil {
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
		first := start(t)
		for _, name := range []string{"a", "b"} {
			first.acquire(name, time.Hour)
		}
		seen := first.status().GetRevision()
		if err := first.stop(); err != nil {
			t.Fatal(err)
		}
		second := start(t, func(c *Config) { c.Clock = clockwork.NewFakeClockAt(first.clock.Now().Add(time.Second)) })
		for _, name := range []string{"a", "b", "c", "d"} {
			second.acquire(name, time.Hour)
		}
		stream, err := second.locks().Watch(soon(t), &pb.WatchRequest{FromRevision: seen + 1})
		if err == nil {
			_, err = stream.Recv()
		}
		checkError(t, err, codes.OutOfRange, "OUT_OF_RANGE")
	})
}
