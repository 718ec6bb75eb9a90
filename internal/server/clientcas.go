package server

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/tlsfiles"
)

// clientCAs holds the CAs that sign client certificates. A trust domain's CAs may sign only that
// domain's SPIFFE IDs.
type clientCAs struct {
	domains map[string][]*x509.Certificate
	others  []*x509.Certificate
}

// readClientCAs reads the CA files of the trust domains.
func readClientCAs(domains map[string]string, others []*x509.Certificate) (*clientCAs, error) {
	t := &clientCAs{make(map[string][]*x509.Certificate), others}
	for _, domain := range slices.Sorted(maps.Keys(domains)) {
		m, err := tlsfiles.Files{CA: domains[domain]}.Read()
		if err == nil {
			err = checkCAs(m, "clients")
		}
		if err != nil {
			return nil, fmt.Errorf("trust domain %s: %w", domain, err)
		}
		t.domains[domain] = m.Authorities
	}
	return t, nil
}

// pool returns all CAs, or nil if there are none.
func (t *clientCAs) pool() *x509.CertPool {
	if len(t.others)+len(t.domains) == 0 {
		return nil
	}
	all := x509.NewCertPool()
	for _, cas := range append(slices.Collect(maps.Values(t.domains)), t.others) {
		for _, c := range cas {
			all.AddCert(c)
		}
	}
	return all
}

// verify rejects a client certificate whose CA is not allowed to sign it. It is used as
// tls.Config.VerifyConnection.
func (t *clientCAs) verify(c tls.ConnectionState) error {
	if len(c.VerifiedChains) == 0 { // a client without a certificate
		return nil
	}
	domain := auth.TrustDomain(c.PeerCertificates[0])
	allowed, known := t.domains[domain]
	if !known {
		allowed = t.others
	}
	for _, chain := range c.VerifiedChains {
		if slices.ContainsFunc(allowed, chain[len(chain)-1].Equal) {
			return nil
		}
	}
	if known {
		return fmt.Errorf("the client certificate belongs to trust domain %s but is not signed by that domain's CA", domain)
	}
	return fmt.Errorf("the client certificate is signed by a trust domain's CA but does not belong to that domain")
}
