package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// ringEvents is the number of events that a server keeps in memory.
const ringEvents = 16_384

// overflowRing pushes all earlier events out of memory.
func (r *rig) overflowRing() { r.cycles(ringEvents/4 + 256) }

// through returns a watch's events up to the first on the given lock.
func (w *watcher) through(name string) (events []*pb.Event) {
	w.t.Helper()
	for len(events) == 0 || events[len(events)-1].GetName() != name {
		events = append(events, w.next())
	}
	return events
}

// watchOn is like watch, on any connection and with any credentials.
func (r *rig) watchOn(ctx context.Context, conn *grpc.ClientConn, req *pb.WatchRequest) (*watcher, error) {
	stream, err := pb.NewLockServiceClient(conn).Watch(ctx, req)
	if err == nil {
		_, err = stream.Recv()
	}
	return &watcher{t: r.t, stream: stream}, err
}

func checkSameEvents(t *testing.T, what string, got, want []*pb.Event) {
	t.Helper()
	for i := range min(len(got), len(want)) {
		if !proto.Equal(got[i], want[i]) {
			t.Fatalf("%s: event %d is %v, want %v", what, i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%s: %d events, want %d", what, len(got), len(want))
	}
}

// causeEveryEvent produces events of every kind, with every optional field.
func (r *rig) causeEveryEvent() {
	ctx := soon(r.t)
	must := func(_ any, err error) {
		r.t.Helper()
		if err != nil {
			r.t.Fatal(err)
		}
	}
	must(r.original().CreateLock(ctx, &original.Lock{Key: "x/declared"}))
	must(r.original().DeleteLock(ctx, &original.Lock{Key: "x/declared"}))
	held := r.acquire("x/a", time.Hour)
	must(r.locks().SetMetadata(ctx, &pb.SetMetadataRequest{Name: "x/a", Token: held.GetToken(), Metadata: map[string]string{"k": "v"}}))
	quitter := r.queue(ctx, r.locks(), &pb.AcquireRequest{Names: []string{"x/a"}, Ttl: span(time.Hour), RequestId: 1 << 40, WaitForever: true})
	next := r.queue(ctx, r.locks(), &pb.AcquireRequest{Names: []string{"x/a", "y/a"}, Mode: pb.Mode_MODE_SHARED, Ttl: span(time.Hour), Owner: "next", LockDelay: span(time.Second), WaitForever: true})
	to := r.get("x/a").GetWaiters()[1].GetLeaseId()
	must(r.locks().Recall(ctx, &pb.RecallRequest{Name: "x/a", Within: span(time.Minute), By: "next", Reason: "deploy", ToLeaseId: to}))
	must(r.locks().Release(ctx, &pb.ReleaseRequest{LeaseId: held.GetLeaseId(), Token: held.GetToken(), ToLeaseId: to}))
	must(nil, (<-next).err)
	must(r.locks().Abandon(ctx, &pb.AbandonRequest{RequestId: 1 << 40}))
	<-quitter
	must(r.locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"y/a"}, Mode: pb.Mode_MODE_SHARED, Ttl: span(time.Hour)})) // its floor is below its token
	must(r.locks().ForceRelease(ctx, &pb.ForceReleaseRequest{Name: "x/a", By: "ops"}))
	synctest.Wait()
	r.clock.Advance(2 * time.Second)
	synctest.Wait()
}

// TestWatchFromHistory checks that a watch that is behind the ring gets exactly the events of a live
// watch, and then continues live.
func TestWatchFromHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := start(t, durable(dir), withHistory).awaitNewestLevel()
		from := r.status().GetRevision() + 1
		live, seen := r.watch("", 0), make(chan []*pb.Event, 1)
		go func() { seen <- live.through("x/last") }()
		// Flow control soon blocks this watch, which then falls out of the ring.
		narrow := r.dial(grpc.WithInitialWindowSize(64<<10), grpc.WithInitialConnWindowSize(64<<10))
		slow, err := r.watchOn(soon(t), narrow, &pb.WatchRequest{})
		if err != nil {
			t.Fatal(err)
		}
		r.causeEveryEvent()
		r.cycles(2 * ringEvents / 4)
		r.acquire("x/last", time.Hour)
		want := <-seen
		for kind := range pb.Event_Kind(len(pb.Event_Kind_name) - 1) {
			if !slices.ContainsFunc(want, func(e *pb.Event) bool { return e.GetKind() == kind+1 }) {
				t.Errorf("the test causes no event of %v", kind+1)
			}
		}
		check := func(what string, w *watcher, want []*pb.Event) {
			t.Helper()
			checkSameEvents(t, what, w.through("x/last"), want)
			name := "x/" + what
			r.acquire(name, time.Hour)
			if rest := w.through(name); slices.ContainsFunc(rest, func(e *pb.Event) bool { return e.GetRevision() <= want[len(want)-1].GetRevision() }) {
				t.Errorf("%s: repeated events in %v", what, rest)
			}
		}
		check("slow", slow, want)
		check("late", r.watch("", from), want)
		check("middle", r.watch("", want[100].GetRevision()), want[100:])
		check("prefix", r.watch("x/", from), slices.DeleteFunc(slices.Clone(want), func(e *pb.Event) bool { return !strings.HasPrefix(e.GetName(), "x/") }))
		r.conn.Close()
		narrow.Close()
		r.stop()
		r = start(t, durable(dir), withHistory).awaitNewestLevel()
		r.get("x/last") // waits until the log is replayed
		check("restarted", r.watch("", from), want)
	})
}

func TestWatchFromHistoryObeysPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startWithPolicy(t, `
roles:
  all: {rules: [{prefix: "", allow: [acquire]}]}
  a: {rules: [{prefix: "a/", allow: [watch]}, {prefix: "b/", allow: [read]}]}
bindings: [{role: all, principals: [anonymous]}, {role: a, principals: ["token:ann"]}]
`, "ann")
		ann := g.as(t, "token:ann")
		g.hold(t, "anonymous", "b/secret")
		g.hold(t, "anonymous", "a/1", "b/secret2")
		g.overflowRing()
		g.hold(t, "anonymous", "a/2")
		w, err := g.watchOn(ann, g.conn, &pb.WatchRequest{FromRevision: 1})
		if err != nil {
			t.Fatal(err)
		}
		if events := w.through("a/2"); len(events) != 2 || events[0].GetName() != "a/1" {
			t.Errorf("got %v", events)
		}
		_, err = g.watchOn(ann, g.conn, &pb.WatchRequest{Prefix: "b/", FromRevision: 1})
		checkError(t, err, codes.PermissionDenied, "PERMISSION_DENIED")
	})
}

// TestWatchAcrossGap checks that a watch reports the oldest revision after which no event is missing.
func TestWatchAcrossGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		var r *rig
		restart := func(set func(*Config)) {
			if r != nil {
				time.Sleep(2 * time.Second) // a snapshot that is due is taken
				r.conn.Close()
				r.stop()
			}
			r = start(t, durable(dir), set).awaitNewestLevel()
		}
		checkOldest := func(oldest uint64) {
			t.Helper()
			for _, from := range []uint64{1, oldest - 1} {
				_, err := r.watchOn(soon(t), r.conn, &pb.WatchRequest{FromRevision: from})
				checkError(t, err, codes.OutOfRange, "OUT_OF_RANGE")
				if got := status.Convert(err).Details()[0].(*errdetails.ErrorInfo).GetMetadata()["oldest"]; got != fmt.Sprint(oldest) {
					t.Errorf("from revision %d: the oldest is %s, want %d", from, got, oldest)
				}
			}
		}
		restart(withHistory)
		r.cycle("before")
		restart(func(c *Config) { c.SnapshotBytes = 1 }) // the log cannot replay what the history misses
		r.overflowRing()
		gapEnd := r.status().GetRevision()
		checkOldest(gapEnd - ringEvents + 1)

		restart(withHistory)
		r.cycle("after")
		r.overflowRing()
		checkOldest(gapEnd + 1)
		if e := r.watch("", gapEnd+1).next(); e.GetName() != "after" || e.GetKind() != pb.Event_KIND_GRANTED {
			t.Errorf("the first event after the gap is %v", e)
		}
		pages, entries := historyPages(soon(t), &pb.HistoryRequest{Name: "before"}, r)
		if s := r.status().GetHistory(); len(entries) != 1 || len(pages[0].GetGaps()) != 1 || s.GetGaps() != 1 || !s.GetRecording() {
			t.Errorf("history %v, status %v", pages, s)
		}
	})
}
