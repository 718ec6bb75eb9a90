package server

import (
	"cmp"
	"context"
	"crypto/x509"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/transport"
)

// sharedSettings returns, by flag name, the settings in effect that should be equal on all members,
// because any member may authenticate a client or become the leader. It omits the policy, which is
// reported separately, and settings that depend on the machine, such as paths and connection limits.
//
// Different builds compare these values, so a change to a value's format needs a new name.
func (s *Server) sharedSettings() map[string]lease.Setting {
	var clientCAs, domainCAs, peerCAs []string
	tlsMode := "none"
	if cas := s.tls.clientCAs.Load(); cas != nil {
		tlsMode = s.cfg.TLSMode
		if s.cfg.TLSClientAuth != clientAuthNone {
			clientCAs = identifyCAs("", cas.others)
			for domain, list := range cas.domains {
				domainCAs = append(domainCAs, identifyCAs(domain, list)...)
			}
		}
	}
	if m := s.tls.peers.material.Load(); m != nil {
		peerCAs = identifyCAs("", m.Authorities)
	}
	b := s.cfg.Bounds
	return map[string]lease.Setting{
		"tokens":           fileSetting(s.access.tokens.Digest()),
		"issuers":          fileSetting(s.access.issuers.Digest()),
		"expectations":     fileSetting(s.expectationsDigest()),
		"tls-client-ca":    fileSetting(auth.DigestSet(clientCAs)),
		"tls-trust-domain": fileSetting(auth.DigestSet(domainCAs)),
		"peer-ca":          fileSetting(auth.DigestSet(peerCAs)),
		"tls-mode":         {Value: tlsMode},
		"tls-client-auth":  {Value: s.cfg.TLSClientAuth},
		"min-ttl":          {Value: b.MinTTL.String()},
		"max-ttl":          {Value: b.MaxTTL.String()},
		"max-leases":       {Value: strconv.Itoa(b.MaxLeases)},
		"max-locks":        {Value: strconv.Itoa(b.MaxLocks)},
		"max-waiters":      {Value: strconv.Itoa(b.MaxWaiters)},
		"metrics-groups":   {Value: cmp.Or(strings.Join(slices.Sorted(slices.Values(s.cfg.MetricsGroups)), ","), "none")},
		"election-timeout": {Value: s.cfg.ElectionTimeout.String()},
	}
}

func fileSetting(digest []byte) lease.Setting {
	if digest == nil {
		return lease.Setting{Value: "none"}
	}
	return lease.Setting{Digest: string(digest)}
}

// identifyCAs returns one string for each CA of a trust domain. A signature identifies a certificate.
func identifyCAs(domain string, cas []*x509.Certificate) (list []string) {
	for _, c := range cas {
		list = append(list, domain+" "+string(c.Signature))
	}
	return list
}

// pollSettings compares the members' settings for the metrics until ctx is canceled, so that a
// scrape never waits for another member.
func (s *Server) pollSettings(ctx context.Context) {
	if s.metrics == nil || !s.isMember() {
		return
	}
	var differing atomic.Int64
	s.metrics.ExportDifferingSettings(differing.Load)
	ticker := s.cfg.Clock.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.Chan():
			differing.Store(int64(len(transport.CompareSettings(s.replica.MemberSettings()).GetDifferences())))
		}
	}
}
