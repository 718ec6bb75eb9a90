//go:build full

package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestSocketsAreAuditedLikeRequests(t *testing.T) {
	for _, c := range []struct {
		route, policy string
		callers       []string
	}{
		{"leader", rig.TwoRoles, []string{"bob", "op"}},
		{"follower", rig.TwoRoles, []string{"ann", "bob", "op", "stranger", auth.Anonymous}},
		{"follower", "", []string{"op", auth.Anonymous}},
		{"lost leader", rig.TwoRoles, []string{"ann", "bob", "op"}},
		{"lost leader", "", []string{"op", auth.Anonymous}},
	} {
		t.Run(fmt.Sprintf("%s/policy=%t", c.route, c.policy != ""), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { compareAudits(t, c.route, c.policy, c.callers) })
		})
	}
}

// TestWatchFromHistory checks that a watch that is behind the ring gets exactly the events of a live
// watch, and then continues live.
func TestWatchFromHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := rig.Start(t, rig.Durable(dir), rig.WithHistory).AwaitNewestLevel()
		from := r.Status().GetRevision() + 1
		live, seen := r.Watch("", 0), make(chan []*pb.Event, 1)
		go func() { seen <- eventsThrough(live, "x/last") }()
		// Flow control soon blocks this watch, which then falls out of the ring.
		narrow := r.Dial(grpc.WithInitialWindowSize(64<<10), grpc.WithInitialConnWindowSize(64<<10))
		slow, err := watchOn(r, rig.Soon(t), narrow, &pb.WatchRequest{})
		if err != nil {
			t.Fatal(err)
		}
		causeEveryEvent(r)
		cycles(r, 2*ringEvents/4)
		r.Acquire("x/last", time.Hour)
		want := <-seen
		for kind := range pb.Event_Kind(len(pb.Event_Kind_name) - 1) {
			if !slices.ContainsFunc(want, func(e *pb.Event) bool { return e.GetKind() == kind+1 }) {
				t.Errorf("the test causes no event of %v", kind+1)
			}
		}
		check := func(what string, w *rig.Watcher, want []*pb.Event) {
			t.Helper()
			checkSameEvents(t, what, eventsThrough(w, "x/last"), want)
			name := "x/" + what
			r.Acquire(name, time.Hour)
			if rest := eventsThrough(w, name); slices.ContainsFunc(rest, func(e *pb.Event) bool { return e.GetRevision() <= want[len(want)-1].GetRevision() }) {
				t.Errorf("%s: repeated events in %v", what, rest)
			}
		}
		check("slow", slow, want)
		check("late", r.Watch("", from), want)
		check("middle", r.Watch("", want[100].GetRevision()), want[100:])
		check("prefix", r.Watch("x/", from), slices.DeleteFunc(slices.Clone(want), func(e *pb.Event) bool { return !strings.HasPrefix(e.GetName(), "x/") }))
		r.Conn.Close()
		narrow.Close()
		r.Stop()
		r = rig.Start(t, rig.Durable(dir), rig.WithHistory).AwaitNewestLevel()
		r.Get("x/last") // waits until the log is replayed
		check("restarted", r.Watch("", from), want)
	})
}

func TestUnreadSocketsAreClosedEarlyWhenCrowded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP)
		healthy := openSocket(r)
		var unread []testSocket
		for range 7 {
			s := openSocket(r)
			s.send(renewalOperation(1, 10_000))
			unread = append(unread, s)
			time.Sleep(100 * time.Millisecond)
		}
		healthy.send(renewalOperation(1, 1000))
		healthy.expect(`"keepAlive"`)
		time.Sleep(2 * time.Second)
		if _, _, err := unread[0].Read(t.Context()); err == nil {
			t.Error("the first unread socket is still open")
		}
		unread[6].expect(`"keepAlive"`) // the others fit
		healthy.send(probeOperation)
		healthy.expect(`"keepAlive"`)
	})
}
