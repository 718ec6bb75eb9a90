package transport

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// countingObserver is an Observer that counts the reports it receives.
type countingObserver struct {
	nopObserver
	mu     sync.Mutex
	counts map[string]int
}

func (o *countingObserver) add(what string, n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.counts[what] += n
}

func (o *countingObserver) Answered(method string, _ time.Duration, n int) { o.add(method, n) }
func (o *countingObserver) Operated(operation string, n int)               { o.add(operation, n) }

func TestCallsAndOperationsAreObserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &countingObserver{counts: make(map[string]int)}
		r := serve(t, Config{Manager: startManager(t), Observer: o})
		held, err := r.locks().Acquire(callContext(t), &pb.AcquireRequest{Names: []string{"a"}, Ttl: durationpb.New(time.Minute)})
		if err != nil {
			t.Fatal(err)
		}
		// The latency of a call that may wait is not reported, even if it does not wait.
		if _, err := r.locks().Acquire(callContext(t), &pb.AcquireRequest{Names: []string{"b"}, Ttl: durationpb.New(time.Minute), WaitForever: true}); err != nil {
			t.Fatal(err)
		}
		stream, err := pb.NewStreamServiceClient(r.conn).Multiplex(callContext(t))
		if err != nil {
			t.Fatal(err)
		}
		acquire := &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{Names: []string{"c"}, Ttl: durationpb.New(time.Minute), WaitForever: true}}
		check := &pb.Operation_CheckToken{CheckToken: &pb.CheckTokenRequest{Name: "a", Token: held.GetHold().GetToken()}}
		// The second acquisition waits for the first one.
		ask := &pb.MultiplexRequest{Operations: []*pb.Operation{{Id: 1, Call: acquire}, {Id: 2, Call: acquire}, {Id: 3, Call: check}, {Id: 4, Call: check}}}
		for n := 0; n < 5; {
			if ask != nil {
				if err := stream.Send(ask); err != nil {
					t.Fatal(err)
				}
				ask = nil
			}
			answers, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			for _, a := range answers.GetAnswers() {
				n++
				if a.GetId() == 1 {
					h := a.GetAcquire().GetHold()
					release := &pb.Operation_Release{Release: &pb.ReleaseRequest{LeaseId: h.GetLeaseId(), Token: h.GetToken()}}
					ask = &pb.MultiplexRequest{Operations: []*pb.Operation{{Id: 5, Call: release}}}
				}
			}
		}
		want := map[string]int{
			"acquire": 2, "release": 1, "check_token": 2,
			pb.LockService_Acquire_FullMethodName:    2, // one unary, one on the stream
			pb.LockService_Release_FullMethodName:    1,
			pb.LockService_CheckToken_FullMethodName: 2,
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		if !maps.Equal(o.counts, want) {
			t.Errorf("observed %v, want %v", o.counts, want)
		}
	})
}

// TestEveryOperationIsCounted checks that streamOps lists every operation under its API name.
func TestEveryOperationIsCounted(t *testing.T) {
	var names, want []string
	for _, c := range streamOps {
		if c.name != "" {
			names = append(names, c.name)
		}
	}
	calls := (&pb.Operation{}).ProtoReflect().Descriptor().Oneofs().ByName("call").Fields()
	for i := range calls.Len() {
		if name := string(calls.Get(i).Name()); name != "cancel" { // cancel has no response
			want = append(want, name)
		}
	}
	slices.Sort(names)
	slices.Sort(want)
	if !slices.Equal(names, want) {
		t.Errorf("counted operations are %v, want %v", names, want)
	}
}

// TestLoad checks that connections, calls and watches are counted while they are open.
func TestLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: startManager(t)})
		ctx, cancel := context.WithCancel(callContext(t))
		watch, err := r.locks().Watch(ctx, &pb.WatchRequest{})
		if err == nil {
			_, err = watch.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
		if got, want := r.Load(), (Load{Connections: 1, Calls: 1, Watches: 1}); got != want {
			t.Errorf("with a watch: %+v, want %+v", got, want)
		}
		cancel()
		r.conn.Close()
		eventually(t, "nothing is left", func() bool { return r.Load() == Load{} })
	})
}
