package goclient

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestReleaseOutlastsLowLevel checks that a release that fails with LEVEL_TOO_LOW continues in the
// background, instead of leaving the lock held for a TTL.
func TestReleaseOutlastsLowLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		var low atomic.Bool
		c := s.Client(t, (&tap{out: func(*pb.Operation) *pb.Answer {
			if low.Load() {
				return failure(codes.Unavailable, "LEVEL_TOO_LOW")
			}
			return nil
		}}).option())
		lock, err := c.Acquire(t.Context(), "a", client.TTL(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		low.Store(true)
		if err := lock.Release(t.Context()); !errors.Is(err, client.ErrLevelTooLow) {
			t.Errorf("Release = %v, want ErrLevelTooLow", err)
		}
		low.Store(false)
		if _, err := s.Client(t).Acquire(t.Context(), "a", client.Wait(time.Minute)); err != nil {
			t.Errorf("the lock is still held after the level has risen: %v", err)
		}
	})
}
