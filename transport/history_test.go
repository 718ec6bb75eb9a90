package transport

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/server/history"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/http2test"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// startHistory returns a history with more than a page of holds.
func startHistory(t testing.TB) *history.History {
	h := history.New()
	h.Start(history.Config{
		Path: filepath.Join(t.TempDir(), "history"), MaxAge: time.Hour, MaxBytes: 64 << 20, Clock: clockwork.NewFakeClock(), Logger: zap.NewNop(),
		DiskSpace: func() (free, size uint64) { return 0, 0 },
	}, func() {})
	t.Cleanup(func() { h.Close(context.Background()) })
	grant := machine.Event{Revision: 1, Kind: machine.EventGranted, Token: 1}
	for i := range 300 {
		grant.Locks = append(grant.Locks, machine.HeldLock{Name: fmt.Sprint(strings.Repeat("n", 500), i)})
	}
	h.Applied([]machine.Event{grant})
	return h
}

// TestHistoryResponse covers the entries and gaps that only floods and faults produce.
func TestHistoryResponse(t *testing.T) {
	got := historyResponse(history.Page{
		Since: 1, Gaps: []history.Period{{From: 2, To: 3}, {From: 8, To: math.MaxInt64}}, Counted: []history.Period{{From: 4, To: 5, Holds: 70}},
		Steps: []history.Period{{From: 6, To: 7}},
		Entries: []*history.Entry{
			{Name: "counted", Start: 4, End: 5, Counted: 9, Cause: machine.EndReleased},
			{Name: "gave up", Queued: true, Start: 4, End: 7, Cause: machine.EndReleased},
			{Name: "unknown", Queued: true, Start: 4, End: 8, EndUnknown: true},
			{Name: "recalled", Holder: history.Holder{Token: 2}, Start: 4, Granted: 4, End: 6, Cause: machine.EndRecalled, Reason: "deploy", HandedBy: 1},
		},
	}, "n2")
	const released = pb.EndCause_END_CAUSE_RELEASED
	want := &pb.HistoryResponse{
		NodeId: "n2", Since: timestamp(1),
		Gaps: []*pb.HistoryGap{
			{Since: timestamp(2), Until: timestamp(3)}, {Since: timestamp(4), Until: timestamp(5), Counted: 70},
			{Since: timestamp(6), Until: timestamp(7), ClockStep: true}, {Since: timestamp(8)},
		},
		Entries: []*pb.HistoryEntry{
			{Name: "counted", GrantedAt: timestamp(4), EndedAt: timestamp(5), Counted: 9, Cause: released},
			{Name: "gave up", QueuedAt: timestamp(4), EndedAt: timestamp(7), Waited: protoDuration(3), Cause: released},
			{Name: "unknown", QueuedAt: timestamp(4), EndedAt: timestamp(8), EndUnknown: true},
			{Name: "recalled", Token: 2, GrantedAt: timestamp(4), EndedAt: timestamp(6), Cause: pb.EndCause_END_CAUSE_RECALLED, Reason: "deploy", HandedOverBy: 1},
		},
	}
	if !proto.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestForwardedHistoryIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &lossyLeader{retrySucceeds: true}
		f := newForwarder(leader, nil, newGate(Access{}, nil), t.Context(), nil, time.Minute)
		_, err := f.anonymous(t.Context(), &pb.HistoryRequest{}, &grpc.UnaryServerInfo{FullMethod: pb.LockService_History_FullMethodName}, notLeaderHandler)
		if err != nil || leader.calls != 2 {
			t.Errorf("%d calls: %v", leader.calls, err)
		}
	})
}

// confirmCounter is a leader that counts linearizable reads.
type confirmCounter struct {
	manager
	reads atomic.Int64
}

func (m *confirmCounter) Confirm(context.Context) error {
	m.reads.Add(1)
	return nil
}

// TestUnreadHistoryIsLimited checks that a client's History calls wait while it is not reading
// earlier responses, and that other clients do not.
func TestUnreadHistoryIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, m := startHistory(t), &confirmCounter{}
		r := serve(t, Config{Manager: m, History: h, Workers: 5})
		lazy, req := r.dialRaw(t, http2test.Lazy()), &pb.HistoryRequest{PageSize: 1000}
		for range 100 {
			lazy.Call(pb.LockService_History_FullMethodName, req)
		}
		synctest.Wait()
		if n := m.reads.Load(); n == 0 || n > 4<<20/maxPageBytes {
			t.Errorf("%d pages were built although none was read", n)
		}
		elapsed.AtMost(t, 0, "another client's call", func() {
			if page, err := r.locks().History(callContext(t), req); err != nil || proto.Size(page) < maxPageBytes {
				t.Errorf("another client got %d bytes: %v", proto.Size(page), err)
			}
		})
	})
}

func TestHistoryResponseShowsProgress(t *testing.T) {
	got := historyResponse(history.Page{Entries: []*history.Entry{{Name: "a"}}, More: true, SearchedTo: "b"}, "n1")
	if got.GetSearchedTo() != "b" || got.GetNextPageToken() == "" {
		t.Errorf("response to a page that ended early = %v, want searched_to b and a token", got)
	}
}
