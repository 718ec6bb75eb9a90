package api

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/lease/machine"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
)

// TestNewStoreHidesItsSkippedNumbers checks what must not change because a store begins at a high number.
func TestNewStoreHidesItsSkippedNumbers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)))
		settings := []func(*server.Config){rig.Durable(t.TempDir()), rig.WithHistory, func(c *server.Config) { c.ClockTokens = true }}
		r := rig.Start(t, settings...)
		hold := r.Acquire("a", time.Hour)
		if hold.GetToken() <= machine.HistoryGap {
			t.Fatalf("first token = %d, want one from the clock", hold.GetToken())
		}
		r.Watch("", 1).Await(pb.Event_KIND_GRANTED)
		if _, err := r.Original().CreateLock(rig.Soon(t), &original.Lock{Key: "old"}); err != nil {
			t.Fatal(err)
		}
		if lock, err := r.Original().AcquireLock(rig.Soon(t), &original.AcquireLockRequest{Key: "old"}); lock.GetClock() != 1 {
			t.Errorf("the original protocol's first grant = %v, %v; want clock 1", lock, err)
		}

		time.Sleep(2 * time.Second) // for the snapshot that follows a raise of the level
		if err := r.Stop(); err != nil {
			t.Fatal(err)
		}
		r = rig.Start(t, settings...)
		if e := r.Watch("", 1).Await(pb.Event_KIND_GRANTED); e.GetToken() != hold.GetToken() {
			t.Errorf("first grant after a restart = %v, want token %d", e, hold.GetToken())
		}
		if gaps := r.Status().GetHistory().GetGaps(); gaps != 0 {
			t.Errorf("the history has %d gaps, want none", gaps)
		}
		stream, err := r.Locks().Watch(rig.Soon(t), &pb.WatchRequest{FromRevision: 7}) // from a store that was lost
		if err == nil {
			_, err = stream.Recv()
		}
		rig.CheckError(t, err, codes.OutOfRange, reason.OutOfRange)
	})
}
