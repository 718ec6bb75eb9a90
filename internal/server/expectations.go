package server

import (
	"fmt"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/server/expect"
	"github.com/distlock/distlock/internal/server/metrics"
	"github.com/distlock/distlock/lease/machine"
)

// expectationsFile returns the file of expectations, for loading and reloading.
func (s *Server) expectationsFile() *reloadable {
	return &reloadable{name: "expectations", what: "expectations", files: []string{s.cfg.Expectations}, read: func() error {
		list, err := expect.Load(s.cfg.Expectations)
		if err != nil {
			return err
		}
		s.expectations.Store(&list)
		if s.store != nil { // otherwise open passes them on
			s.store.Expect(expect.Subjects(list))
		}
		return nil
	}}
}

// expected returns the expectations in force.
func (s *Server) expected() []expect.Expectation {
	if list := s.expectations.Load(); list != nil {
		return *list
	}
	return nil
}

// expectationsDigest identifies the expectations in force, regardless of their order and layout.
func (s *Server) expectationsDigest() []byte {
	var entries []string
	for _, e := range s.expected() {
		entries = append(entries, fmt.Sprintf("%t %q %s", e.IsPrefix, e.Name, e.Rules()))
	}
	return auth.DigestSet(entries)
}

// verdicts judges the expectations. Only the leader's result counts, because another member may be cut off.
func (s *Server) verdicts() []expect.Verdict {
	facts := expect.Facts{Ledger: s.store.Ledger(), Now: s.cfg.Clock.Now(), IsRecording: s.store.Level() >= machine.LevelAnnotations}
	if s.replica != nil {
		facts.Unreachable = s.replica.Unreachable()
	}
	return expect.Judge(s.expected(), facts)
}

// verdictMetrics returns the declared verdicts. The locks that keep expiring share one entry without a name, because anyone
// can read the metrics. Members have a metric of their own.
func (s *Server) verdictMetrics() (list []metrics.Verdict) {
	expiring := metrics.Verdict{Kind: expect.KindLock}
	for _, v := range s.verdicts() {
		if v.IsDeclared {
			list = append(list, metrics.Verdict{Kind: v.Kind, Name: v.Name, Cause: v.Cause})
		} else if v.Cause == expect.CauseExpiring {
			expiring.Cause = v.Cause
		}
	}
	return append(list, expiring)
}
