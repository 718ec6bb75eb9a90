package server

import (
	"cmp"
	"context"

	"github.com/distlock/distlock/internal/metrics"
	"github.com/distlock/distlock/lease/machine"
)

// causes are those of a loss.
func causes() (list []string) {
	for _, c := range []machine.EndCause{machine.EndExpired, machine.EndRevoked, machine.EndForceReleased, machine.EndUndeclared, machine.EndRecalled} {
		list = append(list, c.String())
	}
	return list
}

// status returns the state that metrics show. It waits for nothing but short
// locks, and takes as long with many leases as with few.
func (s *Server) status() metrics.Status {
	st, load := s.manager.Status(), s.transport.Load()
	out := metrics.Status{
		Leader: st.Leader, Term: st.Term, Revision: st.Revision, LastToken: st.LastToken,
		Leases: st.Leases, Locks: st.Locks, Holds: st.Holds, Waiters: st.Waiters, Pending: s.manager.Pending(),
		OldestWait: s.manager.LongestWait(), Watches: load.Watches, Behind: max(load.Watches-s.manager.CaughtUp(), 0),
		LostAudit: s.access.audit.Failures(), Data: s.data.Load(), Limits: s.usage(),
	}
	if s.replica == nil {
		return out
	}
	out.Term, out.Differing, out.FailedSnapshots = s.replica.Term(), s.replica.Differing(), s.replica.FailedSnapshots()
	out.Writing = s.replica.Writing()
	for _, m := range s.replica.Followed() {
		out.Members = append(out.Members, metrics.Member(m))
	}
	return out
}

func (s *Server) maxConnections() int { return cmp.Or(s.cfg.MaxConnections, s.files.connections) }

// measure looks at the data directory now and then, until ctx ends. A file
// system that hangs holds up this goroutine, and no scrape.
func (s *Server) measure(ctx context.Context) {
	next := s.cfg.Clock.NewTicker(betweenLooks)
	defer next.Stop()
	for {
		sizes := s.replica.Sizes()
		d := &metrics.Data{Log: sizes.Log, Snapshots: sizes.Snapshots, SnapshotAt: sizes.SnapshotAt, Behind: sizes.Behind}
		d.Free, d.Size = s.cfg.space(s.cfg.DataDir)
		s.data.Store(d)
		select {
		case <-ctx.Done():
			return
		case <-next.Chan():
		}
	}
}
