package goclient

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// connect returns a client of address that is closed when the test ends.
func connect(t *testing.T, address string) *client.Client {
	t.Helper()
	c, err := newClient([]string{address})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// owners returns the owners of a history's entries, separated by spaces.
func owners(h client.History) string {
	var list []string
	for _, e := range h.Entries {
		list = append(list, e.Owner)
	}
	return strings.Join(list, " ")
}

func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := connect(t, startCluster(t)), t.Context()
		acquire(t, c, "other", client.Owner("zoe"))
		var held []time.Time // an instant during each hold
		for _, owner := range []string{"ann", "bob", "cy"} {
			lock := acquire(t, c, "a", client.Owner(owner))
			time.Sleep(time.Second)
			held = append(held, time.Now())
			time.Sleep(time.Second)
			if err := lock.Release(ctx); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		want := func(names string) func(client.History, error) client.History {
			return func(h client.History, err error) client.History {
				t.Helper()
				if err != nil || owners(h) != names {
					t.Fatalf("got %q, %v; want %q", owners(h), err, names)
				}
				return h
			}
		}
		h := want("ann bob cy")(c.History(ctx, "a", client.MaxEntries(3)))
		if e := h.Entries[0]; e.Cause != client.CauseReleased || e.EndedAt.Sub(e.GrantedAt) < 2*time.Second || h.NodeID != "n1" || !h.NextSince.IsZero() {
			t.Errorf("%+v", h)
		}
		want("bob cy")(c.History(ctx, "a", client.Since(held[1])))
		want("ann bob")(c.History(ctx, "a", client.Until(held[1])))
		want("bob zoe")(c.HistoryAt(ctx, held[1], ""))
		want("zoe")(c.HistoryAt(ctx, held[1], "ot"))
		cut := want("ann bob")(c.History(ctx, "a", client.MaxEntries(2)))
		want("cy")(c.History(ctx, "a", client.MaxEntries(2), client.Since(cut.NextSince)))
		want("zoe")(c.History(ctx, "ot", client.AsPrefix()))
		cut = want("ann bob cy")(c.History(ctx, "", client.AsPrefix(), client.MaxEntries(3)))
		if cut.NextName != "other" || !cut.NextSince.IsZero() {
			t.Errorf("the cut is at %q and %v, want only the name other", cut.NextName, cut.NextSince)
		}

		if _, err := c.HistoryAt(ctx, h.Since.Add(-time.Second), ""); !errors.Is(err, client.ErrOutOfRange) {
			t.Errorf("before the start: %v", err)
		}
		if _, err := c.History(ctx, ""); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("an empty name: %v", err)
		}
		if _, err := c.History(ctx, "a", client.MaxEntries(-1)); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("a negative limit: %v", err)
		}
		if s, err := c.Admin().Status(ctx); err != nil || s.History == nil || !s.History.Recording || !s.History.Since.Equal(h.Since) {
			t.Errorf("status: %+v, %v", s.History, err)
		}
	})
}

func TestNoHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clienttest.StartInBubble(t).Client(t)
		if _, err := c.History(t.Context(), "a"); !errors.Is(err, client.ErrNoHistory) || !strings.Contains(err.Error(), "in-memory") {
			t.Errorf("History = %v, want ErrNoHistory that names --in-memory", err)
		}
	})
}

// serveLocks returns a client of a server that has only the given lock service.
func serveLocks(t *testing.T, service pb.LockServiceServer) *client.Client {
	t.Helper()
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	pb.RegisterLockServiceServer(s, service)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return connect(t, l.Addr().String())
}

// historyPages serves fixed pages, and only to stale reads.
type historyPages struct {
	pb.UnimplementedLockServiceServer
	pages []*pb.HistoryResponse
}

func (s historyPages) History(_ context.Context, r *pb.HistoryRequest) (*pb.HistoryResponse, error) {
	if r.GetConsistency() != pb.Consistency_CONSISTENCY_STALE {
		return &pb.HistoryResponse{}, nil
	}
	i, _ := strconv.Atoi(r.GetPageToken())
	if i+1 < len(s.pages) {
		s.pages[i].NextPageToken = strconv.Itoa(i + 1)
	}
	return s.pages[i], nil
}

func TestHistoryMergesPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at := func(second int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: second} }
		entry := func(owner string, queued int64) []*pb.HistoryEntry {
			return []*pb.HistoryEntry{{Owner: owner, QueuedAt: at(queued), GrantedAt: at(99)}}
		}
		c := serveLocks(t, historyPages{pages: []*pb.HistoryResponse{
			{NodeId: "n1", Since: at(1), Entries: entry("ann", 10), Gaps: []*pb.HistoryGap{
				{Since: at(20), Until: at(21)}, {Since: at(20), Until: at(25), Counted: 5}, {Since: at(40)},
			}},
			{NodeId: "n1", Since: at(3), Entries: entry("bob", 11), Gaps: []*pb.HistoryGap{ // the count grew, and the open gap moved
				{Since: at(20), Until: at(21)}, {Since: at(20), Until: at(26), Counted: 9}, {Since: at(41)},
			}},
			{NodeId: "n2", Since: at(2), Entries: entry("cy", 12), Gaps: []*pb.HistoryGap{{Since: at(5), Until: at(6)}, {Since: at(19), Until: at(21)}}},
		}})
		second := func(n int64) time.Time { return at(n).AsTime() }
		h, err := c.HistoryAt(t.Context(), second(50), "", client.Stale())
		gaps := []client.HistoryGap{
			{Since: second(5), Until: second(6)}, {Since: second(19), Until: second(21)}, {Since: second(20), Until: second(26), Counted: 9}, {Since: second(40)},
		}
		if err != nil || owners(h) != "ann bob cy" || !slices.Equal(h.Gaps, gaps) || !h.Since.Equal(second(3)) || h.NodeID != "n2" {
			t.Errorf("%+v, %v", h, err)
		}
		// A cut before bob would never get past second 11.
		h, err = c.History(t.Context(), "a", client.Stale(), client.Since(second(11)), client.MaxEntries(1))
		if err != nil || owners(h) != "ann bob" || !h.NextSince.Equal(second(12)) {
			t.Errorf("%+v, %v", h, err)
		}
	})
}

func TestHistoryOfClosedLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := connect(t, startCluster(t)), t.Context()
		for _, owner := range []string{"ann", "bob"} {
			if err := acquire(t, c, "job", client.Owner(owner), client.AtLeast(time.Minute)).Release(ctx); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Minute)
		}
		h, err := c.HistoryAt(ctx, time.Now().Add(-90*time.Second), "")
		if err != nil || len(h.Entries) != 0 || len(h.ClosedPeriods) != 1 {
			t.Fatalf("history = %+v, %v; want only a closed period", h, err)
		}
		if p := h.ClosedPeriods[0]; p.Owner != "bob" || p.Token == 0 || p.HoldAtLeast != time.Minute || p.Cause != client.CauseExpired {
			t.Errorf("closed period = %+v, want bob's expired minute", p)
		}
		h, err = c.History(ctx, "job", client.MaxEntries(1))
		if err != nil || owners(h) != "ann" || len(h.ClosedPeriods) != 1 || h.ClosedPeriods[0].Owner != "ann" {
			t.Errorf("cut history = %+v, %v; want ann's hold and closed period", h, err)
		}
	})
}

func TestSetOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := connect(t, startCluster(t)), t.Context()
		err := c.Do(ctx, "a", func(_ context.Context, l *client.Lock) error {
			shared := l.Share()
			shared.SetOutcome(client.Outcome{Detail: "\xff" + strings.Repeat("é", 200)})
			return shared.Release(ctx)
		})
		if err != nil {
			t.Fatal(err)
		}
		lock := acquire(t, c, "a")
		lock.SetOutcome(client.Outcome{Succeeded: true})
		if err := lock.HandOver(ctx, 999); !errors.Is(err, client.ErrNotWaiting) {
			t.Fatalf("HandOver = %v, want ErrNotWaiting and a plain release", err)
		}
		h, err := c.History(ctx, "a")
		if err != nil || len(h.Entries) != 2 {
			t.Fatalf("History = %+v, %v; want two entries", h, err)
		}
		for i, want := range []client.Outcome{{Detail: "?" + strings.Repeat("é", 127)}, {Succeeded: true}} {
			if got := h.Entries[i].Outcome; got == nil || *got != want {
				t.Errorf("outcome %d = %+v, want %+v", i, got, want)
			}
		}
	})
}
