package server

import (
	"cmp"
	"context"

	"github.com/distlock/distlock/internal/server/metrics"
	"github.com/distlock/distlock/lease/machine"
	"github.com/distlock/distlock/proto/reason"
	"github.com/distlock/distlock/transport"
)

// lossCauses returns the names of the causes for which a lease or hold can be lost.
func lossCauses() (list []string) {
	for _, c := range []machine.EndCause{machine.EndExpired, machine.EndRevoked, machine.EndForceReleased, machine.EndUndeclared, machine.EndRecalled, machine.EndOverdue} {
		list = append(list, c.String())
	}
	return list
}

// alertedReasons returns the rejection reasons that the alerting rules count.
func alertedReasons() []string {
	return []string{
		transport.ReasonSlowReader, transport.ReasonSilentCalls,
		reason.TokenUnknown, reason.TokenExpired, reason.TokenInvalid, reason.CertificateUnnamed,
	}
}

// status returns the state that the metrics export. It takes only briefly held mutexes, and its
// cost does not depend on the number of leases.
func (s *Server) status() metrics.Status {
	st, load := s.manager.Status(), s.transport.Load()
	out := metrics.Status{
		Leader: st.Leader, Term: st.Term, Revision: st.Revision, LastToken: st.LastToken,
		Leases: st.Leases, Locks: st.Locks, Holds: st.Holds, Waiters: st.Waiters, Pending: s.manager.Pending(),
		OldestWait: s.manager.LongestWait(), Watches: load.Watches, Behind: max(load.Watches-s.manager.CaughtUp(), 0),
		LostAudit: s.access.audit.Failures(), Data: s.data.Load(), Limits: s.limitMetrics(), BatchPauses: s.manager.BatchPauses(),
	}
	out.Handshakes = load.Handshakes
	if s.http.port != nil {
		out.Handshakes += s.http.port.Handshakes()
	}
	for _, i := range s.access.issuers.Status() {
		out.Issuers = append(out.Issuers, metrics.Issuer{Name: i.Name, Keys: i.Keys, Up: i.Keys > 0 && i.Trouble == ""})
	}
	for _, token := range s.access.tokens.Expiries(100) {
		out.Tokens = append(out.Tokens, metrics.Token(token))
	}
	for _, c := range s.transport.CertificateExpiries(100) {
		out.ClientCertificates = append(out.ClientCertificates, metrics.ClientCertificate(c))
	}
	if caps := s.caps.Load(); caps != nil {
		out.Caps = *caps
	}
	if st.Leader {
		out.Verdicts = s.verdictMetrics()
	}
	if s.history != nil {
		out.History = new(metrics.History(s.history.Status()))
	}
	if s.replica == nil {
		return out
	}
	out.Term, out.Differing, out.FailedSnapshots = s.replica.Term(), s.replica.Differing(), s.replica.FailedSnapshots()
	out.Writing = s.replica.Writing()
	for _, m := range s.replica.Followed() {
		out.Members = append(out.Members, metrics.Member(m))
	}
	for id, isReachable := range s.replica.Reachable() {
		out.Peers = append(out.Peers, metrics.Peer{ID: id, IsReachable: isReachable})
	}
	return out
}

func (s *Server) countRejectedJWT(issuer, check string) {
	if s.metrics != nil {
		s.metrics.RejectedJWT(issuer, check)
	}
}

func (s *Server) maxConnections() int { return cmp.Or(s.cfg.MaxConnections, s.budget.Connections) }

// pollDataDir measures the data directory periodically until ctx is canceled. A hung file system
// then blocks only this goroutine, and never a scrape.
func (s *Server) pollDataDir(ctx context.Context) {
	ticker := s.cfg.Clock.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		sizes := s.replica.Sizes()
		d := &metrics.Data{Log: sizes.Log, Snapshots: sizes.Snapshots, SnapshotAt: sizes.SnapshotAt, Behind: sizes.Behind}
		d.Free, d.Size = s.cfg.diskSpace(s.cfg.DataDir)
		s.data.Store(d)
		select {
		case <-ctx.Done():
			return
		case <-ticker.Chan():
		}
	}
}

func (s *Server) limitMetrics() (list []metrics.Limit) {
	for _, l := range s.usage() {
		list = append(list, metrics.Limit(l))
	}
	return list
}
