package history

import (
	"testing"

	"github.com/distlock/distlock/lease/machine"
)

func TestStoredBreakKeepsItsReason(t *testing.T) {
	stored := []machine.Event{{Kind: machine.EventHoldEnded, Cause: machine.EndForceReleased, By: "ops", Reason: "stuck"}}
	var got []machine.Event
	key := revisionKey(1)
	err := decode(key, encode(key, codeChunk(&stored)), codeChunk(&got))
	if err != nil || len(got) != 1 || got[0].Reason != "stuck" || got[0].Recall != nil {
		t.Errorf("decoded events = %+v, %v, want a break with its reason and no recall", got, err)
	}
}
