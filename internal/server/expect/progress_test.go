package expect

import (
	"testing"
	"time"

	"github.com/distlock/distlock/internal/duration"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

const progressing = "- {lock: job, progresses-every: 10m}"

// report sends the same text as every other report, and returns the new revision.
func (s *site) report(h *machine.Hold, replaces uint64) uint64 {
	s.Helper()
	request := &lease.SetMetadataRequest{Lease: h.Lease, Token: h.Token, Replaces: replaces, Metadata: []machine.Meta{{Key: "progress", Value: "working"}}}
	reply, err := s.manager.Do(s.Context(), request)
	if err != nil {
		s.Fatal(err)
	}
	return reply.Revision
}

func TestJobThatStopsReporting(t *testing.T) {
	withSite(t, progressing, func(s *site) {
		time.Sleep(time.Hour)
		s.want("", "")
		run := s.hold("job")
		var revision uint64
		for range 5 {
			time.Sleep(9 * time.Minute)
			s.want("", "9m")
			revision = s.report(run, revision)
		}
		time.Sleep(11 * time.Minute)
		s.want(CauseStalled, "last reported progress 11m ago")
		s.store.Reports.RestoreLedger(s.store.Reports.Ledger())
		s.want(CauseStalled, "last reported progress 11m ago")
		s.release(run, nil)
		s.want("", "")
	})
}

func TestOneSilentHolderAmongMany(t *testing.T) {
	withSite(t, progressing, func(s *site) {
		working := s.request(machine.Shared, duration.Day, 0, "job")
		silent := s.request(machine.Shared, duration.Day, 0, "job")
		go s.request(machine.Exclusive, duration.Day, time.Hour, "job")
		time.Sleep(11 * time.Minute)
		s.report(working, 0)
		s.want(CauseStalled, "has reported no progress for 11m")
		s.release(silent, nil)
		s.want("", "last reported progress 0s ago") // a waiter need not report
	})
}

// TestUpgradeGivesOldHoldsTimeToReport restores a ledger as a build that did not record reports saved it.
func TestUpgradeGivesOldHoldsTimeToReport(t *testing.T) {
	withSite(t, progressing, func(s *site) {
		run := s.hold("job")
		time.Sleep(time.Hour)
		s.report(run, 0)
		saved := s.store.Reports.Ledger()
		saved.Changes = nil
		saved.ChangesSince = 0
		s.store.Reports.RestoreLedger(saved)
		s.want("", "")
		s.succeed("another")
		time.Sleep(9 * time.Minute)
		s.want("", "")
		time.Sleep(2 * time.Minute)
		s.want(CauseStalled, "11m")
	})
}
