package lease

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

func TestRevokeDropsReasonBelowItsLevel(t *testing.T) {
	for level, want := range map[machine.Level]string{machine.LevelRevokeReasons - 1: "", machine.LevelRevokeReasons: "stuck"} {
		synctest.Test(t, func(t *testing.T) {
			store := NewStore(0)
			store.Restore(machine.NewAt(0, level))
			r := start(t, store, NewMemoryLog(store))
			defer r.stop()
			id := r.mustAcquire(AcquireRequest{Request: 1, Names: []string{"a"}, Mode: machine.Exclusive, TTL: time.Minute}).Lease
			if _, err := r.Do(t.Context(), &RevokeLeaseRequest{Lease: id, Reason: "stuck"}); err != nil {
				t.Fatalf("level %d: revoke = %v, want success", level, err)
			}
			_, err := r.StaleLease(id)
			if gone, ok := errors.AsType[*Refusal](err); !ok || gone.Ended == nil || gone.Ended.Reason != want {
				t.Errorf("level %d: lease = %v, want an end with the reason %q", level, err, want)
			}
		})
	}
}
