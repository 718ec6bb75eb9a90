package transport

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/kit/http2test"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/transport/limits"
)

// stuckManager counts operations, and answers none before proceed is closed.
type stuckManager struct {
	manager
	started atomic.Int64
	proceed chan struct{}
}

func (m *stuckManager) Do(ctx context.Context, _ lease.Operation) (lease.Reply, error) {
	m.started.Add(1)
	select {
	case <-m.proceed:
	case <-ctx.Done():
	}
	return lease.Reply{}, lease.ErrStopping
}

func TestCanceledBatchesKeepTheirReservation(t *testing.T) {
	ids := slices.Repeat([]uint64{1}, maxKeepAlive)
	for method, c := range map[string]struct {
		req  proto.Message
		want int64
	}{
		pb.LeaseService_KeepAlive_FullMethodName: {&pb.KeepAliveRequest{LeaseIds: ids}, 16},
		pb.LockService_Abandon_FullMethodName:    {&pb.AbandonRequest{RequestIds: ids[:lease.MaxAbandoned]}, 256},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &stuckManager{proceed: make(chan struct{})}
			defer close(m.proceed)
			r := serve(t, Config{Manager: m})
			for range c.want + 5 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				r.conn.Invoke(ctx, method, c.req, new(pb.AbandonResponse))
				cancel()
			}
			if got := m.started.Load(); got != c.want {
				t.Errorf("%s: the manager has %d calls, want %d", method, got, c.want)
			}
		})
	}
}

func TestUnreadLargeReadsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var large lease.LeaseInfo
		large.Holds = slices.Repeat([]machine.Hold{{Locks: slices.Repeat([]machine.HeldLock{{Name: strings.Repeat("x", 500)}}, 16)}}, 100)
		r := serve(t, Config{Manager: &manager{lease: func(lease.ID) (lease.LeaseInfo, error) { return large, nil }}})
		c := r.dialRaw(t, http2test.Lazy())
		for range 20 {
			c.Call(pb.LeaseService_Get_FullMethodName, &pb.GetLeaseRequest{LeaseId: 1})
		}
		synctest.Wait()
		if got := r.limiter.Bytes(); got > 5<<20 {
			t.Errorf("%d bytes are buffered, want about 4 MiB", got)
		}
		if _, err := r.leases().Get(callContext(t), &pb.GetLeaseRequest{LeaseId: 1}); err != nil {
			t.Errorf("another client: %v", err)
		}
		c.Close()
		r.checkIdle(t)
	})
}

func TestUnknownFieldsOfOpenCallsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &stuckManager{proceed: make(chan struct{})}
		defer close(m.proceed)
		r, evicted := serveLimited(t, Config{Manager: m}, limits.Config{RequestBytes: 100 << 10})
		req := &pb.AcquireRequest{Names: []string{"a"}, Ttl: durationpb.New(time.Minute), WaitForever: true}
		req.Ttl.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 99, protowire.BytesType), make([]byte, 15<<10)))
		c := r.dialRaw(t)
		for i := 0; i < 10 && len(evicted) == 0; i++ {
			c.Call(pb.LockService_Acquire_FullMethodName, req)
			time.Sleep(time.Second)
		}
		if len(evicted) == 0 {
			t.Error("the connection is open, although its waiting calls exceed the limit")
		}
	})
}

func TestLargeMessageIsSubmittedInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: startManager(t)})
		stream, err := pb.NewStreamServiceClient(r.conn).Multiplex(callContext(t))
		if err != nil {
			t.Fatal(err)
		}
		renew := &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: slices.Repeat([]uint64{1}, maxKeepAlive)}}
		var msg pb.MultiplexRequest
		for id := range uint64(100) {
			msg.Operations = append(msg.Operations, &pb.Operation{Id: id + 1, Call: renew})
		}
		stream.Send(&msg)
		time.Sleep(time.Second)
		if got := r.limiter.Bytes(); got < 1e6 {
			t.Errorf("%d bytes count against the connection, want the whole message", got)
		}
		for _, c := range r.clients.list() {
			if got := c.share.UnderWay(); got > 2*maxStreamOperations {
				t.Errorf("an unread stream has the equivalent of %d operations, want at most %d", got, 2*maxStreamOperations)
			}
		}
	})
}

func TestEveryRequestListHasALimit(t *testing.T) {
	services := pb.File_distlock_v1_distlock_proto.Services()
	var check func(protoreflect.MessageDescriptor)
	check = func(d protoreflect.MessageDescriptor) {
		for i := range d.Fields().Len() {
			switch f := d.Fields().Get(i); {
			case f.Cardinality() == protoreflect.Repeated && listLimits[f.FullName()] == 0:
				t.Errorf("listLimits lacks %s", f.FullName())
			case f.Message() != nil:
				check(f.Message())
			}
		}
	}
	for i := range services.Len() {
		for j := range services.Get(i).Methods().Len() {
			check(services.Get(i).Methods().Get(j).Input())
		}
	}
}

func TestLongListsAreRejectedUndecoded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: startManager(t)})
		const want = "names: must have at most 64 entries"
		req := &pb.AcquireRequest{Names: make([]string, 1000)}
		if _, err := r.locks().Acquire(callContext(t), req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Acquire = %v, want %q", err, want)
		}
		stream, _ := pb.NewStreamServiceClient(r.conn).Multiplex(callContext(t))
		stream.Send(&pb.MultiplexRequest{Operations: []*pb.Operation{{Id: 7, Call: &pb.Operation_Acquire{Acquire: req}}}})
		got, err := stream.Recv()
		if err != nil || got.GetAnswers()[0].GetId() != 7 || !strings.Contains(got.GetAnswers()[0].GetFailure().GetMessage(), want) {
			t.Errorf("on a stream: %v, %v; want operation 7 to fail with %q", got, err, want)
		}
	})
}

func TestRenewalTextsAreLimited(t *testing.T) {
	ended := &lease.Refusal{Reason: machine.ReasonLeaseEnded, Ended: &machine.Ended{Reason: strings.Repeat("x", lease.MaxReason)}}
	resp, err := keepAliveResponse(&lease.KeptAlive{Leases: slices.Repeat([]lease.KeepAlive{{Err: ended}}, maxKeepAlive)})
	if size := proto.Size(resp); err != nil || size > 2<<20 || resp.GetResults()[0].GetProblem().GetReasonGiven() == "" {
		t.Errorf("response of %d bytes, error %v; want at most 2 MiB, with the first reason", size, err)
	}
}

func TestMetadataBeyondAProblemIsNotConverted(t *testing.T) {
	var metadata []machine.Meta
	for i := range 1000 {
		metadata = append(metadata, machine.Meta{Key: strconv.Itoa(i)})
	}
	list := obstacles(lease.Explanation{Obstacles: []lease.Obstacle{{Obstacle: machine.Obstacle{Holders: []machine.Holder{{Metadata: metadata}}}}}})
	if n := len(list[0].GetHolders()[0].GetMetadata()); n != 0 {
		t.Errorf("converted %d entries, want 0", n)
	}
}
