package transport

import (
	"testing"
	"testing/synctest"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestWaitsLeaveRoomOnTheirConnection checks that a connection's waiting calls cannot use up the
// streams that its renewals need.
func TestWaitsLeaveRoomOnTheirConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: startManager(t), MaxStreams: 100})
		held, err := r.locks().Acquire(callContext(t), benchAcquire(1))
		if err != nil {
			t.Fatal(err)
		}
		wait := benchAcquire(1)
		wait.WaitForever = true
		for range 99 {
			go r.locks().Acquire(t.Context(), wait)
		}
		synctest.Wait()
		if _, err := r.locks().Acquire(callContext(t), wait); reasonOf(err) != ReasonExhausted {
			t.Errorf("the last wait failed with %v, want %s", err, ReasonExhausted)
		}
		if _, err := r.leases().KeepAlive(callContext(t), &pb.KeepAliveRequest{LeaseIds: []uint64{held.GetHold().GetLeaseId()}}); err != nil {
			t.Errorf("KeepAlive: %v", err)
		}
	})
}
