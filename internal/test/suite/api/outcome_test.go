package api

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
)

// TestOutcomeIsRecorded checks the live events, the history, and the events that a restarted server reads from it.
func TestOutcomeIsRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := rig.Start(t, rig.Durable(dir), rig.WithHistory).AwaitNewestLevel()
		from, live := r.Status().GetRevision()+1, r.Watch("a", 0)
		want := []*pb.Outcome{{Succeeded: true}, nil, {Detail: "exit 9"}}
		for _, outcome := range want {
			op := rig.ReleaseOp(1, r.Acquire("a", time.Hour))
			op.GetRelease().Outcome = outcome
			if err := r.StreamOne(t.Context(), op, false); err != nil {
				t.Fatal(err)
			}
		}
		unused := &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Hour), RequestId: 7}
		if _, err := r.Locks().Acquire(t.Context(), unused); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Locks().Abandon(t.Context(), &pb.AbandonRequest{RequestId: 7, Unused: true}); err != nil {
			t.Fatal(err)
		}
		want = append(want, &pb.Outcome{Detail: "not started"})
		checkEvents := func(w *rig.Watcher) {
			t.Helper()
			for _, outcome := range want {
				if got := w.Await(pb.Event_KIND_ENDED).GetOutcome(); !proto.Equal(got, outcome) {
					t.Errorf("the event's outcome = %v, want %v", got, outcome)
				}
			}
		}
		checkEvents(live)
		r.Stop()

		r = rig.Start(t, rig.Durable(dir), rig.WithHistory).AwaitNewestLevel()
		checkEvents(r.Watch("a", from))
		history, err := r.Locks().History(t.Context(), &pb.HistoryRequest{Name: "a"})
		if err != nil || len(history.GetEntries()) != len(want) {
			t.Fatalf("history = %v, %v; want %d entries", history, err, len(want))
		}
		for i, e := range history.GetEntries() {
			if !proto.Equal(e.GetOutcome(), want[i]) || e.GetCause() != pb.EndCause_END_CAUSE_RELEASED {
				t.Errorf("entry %d = %v, want a release with the outcome %v", i, e, want[i])
			}
		}
	})
}

func TestHandoverReportsOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.Durable(t.TempDir())).AwaitNewestLevel()
		hold, events := r.Acquire("a", time.Hour), r.Watch("a", 0)
		r.Queue(t.Context(), r.Locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Hour), WaitForever: true})
		release := &pb.ReleaseRequest{LeaseId: hold.GetLeaseId(), Token: hold.GetToken(), ToLeaseId: r.Get("a").GetWaiters()[0].GetLeaseId()}
		release.Outcome = &pb.Outcome{Detail: strings.Repeat("x", 257)}
		_, err := r.Locks().Release(t.Context(), release)
		rig.CheckError(t, err, codes.InvalidArgument, reason.InvalidArgument)
		release.Outcome.Detail = release.GetOutcome().GetDetail()[1:]
		if _, err := r.Locks().Release(t.Context(), release); err != nil {
			t.Fatal(err)
		}
		if got := events.Await(pb.Event_KIND_ENDED).GetOutcome(); !proto.Equal(got, release.GetOutcome()) {
			t.Errorf("outcome = %v, want %v", got, release.GetOutcome())
		}
	})
}

func TestBreakHasNoOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "bob", "op")
		if err := tryAcquire(g.As(t, "token:ann"), g.Server, "job", "a/1"); err != nil {
			t.Fatal(err)
		}
		if _, err := g.Locks().Release(g.As(t, "token:op"), &pb.ReleaseRequest{Name: "a/1", Token: 1, Outcome: &pb.Outcome{Succeeded: true}}); err != nil {
			t.Fatal(err)
		}
		history, err := g.Locks().History(g.As(t, "token:op"), &pb.HistoryRequest{Name: "a/1"})
		if err != nil || history.GetEntries()[0].GetOutcome() != nil {
			t.Errorf("history = %v, %v; want an entry without an outcome", history, err)
		}
	})
}
