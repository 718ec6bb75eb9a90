package report

import (
	"testing"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

func TestTimesOfReportsAreBounded(t *testing.T) {
	s := newStore()
	s.RestoreLedger(Ledger{Records: []Record{{Subject: Subject{Name: "expected"}}}})
	record := func(kind machine.EventKind, name string, token int, stamp int64) {
		s.ledger.recordChange(&machine.Event{Kind: kind, Locks: []machine.HeldLock{{Name: name}}, Token: fence.Token(token), Stamp: stamp})
	}
	wantCount := func(when string, want int) {
		t.Helper()
		if got := len(s.Ledger().Changes); got != want {
			t.Errorf("%s, the ledger has %d times, want %d", when, got, want)
		}
	}

	for token := range maxChanges {
		record(machine.EventChanged, "other", token, 1)
	}
	wantCount("without an expectation", maxChanges/2)
	for token := range maxChanges {
		record(machine.EventChanged, "expected", maxChanges+token, 1)
	}
	wantCount("with an expectation", maxChanges)
	record(machine.EventChanged, "other", 7, 2)
	if got := s.Ledger().Changes[7]; got != 2 {
		t.Errorf("a full ledger has the stamp %d for a known hold, want 2", got)
	}
	record(machine.EventHoldEnded, "other", 7, 3)
	wantCount("after a release", maxChanges-1)
}
