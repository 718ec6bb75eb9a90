package contention

import (
	"slices"
	"testing"
	"time"
)

func TestWorstMomentIsTheHoldOfTheAwaitedSlot(t *testing.T) {
	withRig(t, func(r *rig) {
		since := now()
		r.requestSlots("first", "pool", 1, "a", "b")
		token := r.firstToken("pool")
		r.requestSlots("second", "pool", 1, "a", "b")
		giveUp := r.requestSlots("waiter", "pool", 1, "a")
		time.Sleep(3 * time.Second)
		giveUp()
		want := Moment{"pool", since, now(), token, 3}
		r.requestSlots("waiter", "pool", 1, "b")
		time.Sleep(time.Second)
		row := r.profile(everything()).Rows[0]
		if shares := []Share{{"first", 3}, {"second", 1}}; row.Worst != want || !slices.Equal(row.Holders, shares) {
			r.Errorf("worst = %+v and holders = %v, want %+v and %v", row.Worst, row.Holders, want, shares)
		}
	})
}

func TestWaitWithoutARecordedListIsChargedToAllHolders(t *testing.T) {
	withRig(t, func(r *rig) {
		r.requestSlots("first", "pool", 1, "a")
		r.requestSlots("second", "pool", 1, "b")
		r.inGap = true
		r.requestSlots("waiter", "pool", 1, "a")
		r.endGap()
		time.Sleep(2 * time.Second)
		got := r.profile(everything()).Rows[0].Holders
		if want := []Share{{"first", 1}, {"second", 1}}; !slices.Equal(got, want) {
			r.Errorf("holders = %v, want %v", got, want)
		}
	})
}
