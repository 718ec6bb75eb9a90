package gateway

import (
	"testing"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// renewals returns n operations with the given number of results each. Their IDs start at 1.
func renewals(n, results int) (ops []*pb.Operation) {
	for i := range n {
		call := &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: make([]uint64, results-1)}}
		ops = append(ops, &pb.Operation{Id: uint64(i + 1), Call: call})
	}
	return ops
}

func TestBacklogsShareATotalButNeverBlockEachOther(t *testing.T) {
	var all backlogs
	var sockets []*backlog
	for i, want := range []int{64, 64, 64, 64, 2, 2} {
		sockets = append(sockets, newBacklog(&all))
		if got := sockets[i].tryAdmit(renewals(100, 128)); got != want {
			t.Errorf("socket %d: admitted %d renewals, want %d", i, got, want)
		}
	}
	large := newBacklog(&all)
	if got := large.tryAdmit(renewals(2, 10_000)); got != 1 {
		t.Errorf("admitted %d large renewals above the total, want 1", got)
	}
	large.written([]*pb.Answer{{Id: 1}})
	for _, b := range sockets {
		b.close()
	}
	if left := all.prompt.Load(); left != 0 {
		t.Errorf("total = %d without a pending operation, want 0", left)
	}
}

func TestWaitsAndCancellationsPassAFullBacklog(t *testing.T) {
	b := newBacklog(new(backlogs))
	b.tryAdmit(renewals(1, maxBacklog))
	ops := []*pb.Operation{{Id: 2, Call: &pb.Operation_Cancel{Cancel: &pb.CancelRequest{}}}}
	for i := range crowdedBacklog {
		ops = append(ops, &pb.Operation{Id: uint64(3 + i), Call: &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{WaitForever: true}}})
	}
	if got := b.tryAdmit(ops); got != len(ops) || !b.all.isCrowded() {
		t.Errorf("admitted %d of %d, crowded = %v; want all, and crowded", got, len(ops), b.all.isCrowded())
	}
	b.written([]*pb.Answer{{Id: 1}})
	if got := b.tryAdmit(renewals(2, 1000)); got != 2 {
		t.Errorf("admitted %d renewals behind the waits, want 2", got)
	}
}

func TestReusedIDFreesOneOperationForEachAnswer(t *testing.T) {
	b := newBacklog(new(backlogs))
	for range 3 {
		b.tryAdmit(renewals(1, 100))
	}
	for _, want := range []int64{200, 100, 0, 0} {
		b.written([]*pb.Answer{{Id: 1}})
		if b.prompt != want {
			t.Errorf("pending results = %d, want %d", b.prompt, want)
		}
	}
}
