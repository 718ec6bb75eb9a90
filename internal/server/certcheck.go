package server

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/distlock/distlock/internal/pki"
	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/tlsfiles"
)

// These checks catch valid certificate files that are configured for the wrong purpose. Otherwise
// the remote side would reject them, and the reason would appear only there.

// checkUsage rejects a certificate that does not allow all of the given usages. want describes
// the expected certificate for the error message.
func checkUsage(m *tlsfiles.Material, want string, usages ...x509.ExtKeyUsage) error {
	leaf := m.Pair.Leaf
	if len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0 || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny) {
		return nil
	}
	for _, usage := range usages {
		if !slices.Contains(leaf.ExtKeyUsage, usage) {
			return fmt.Errorf("%s is %s, but must be %s", m.Files.Cert, pki.Describe(leaf), want)
		}
	}
	return nil
}

// checkCAs rejects a CA file that contains a non-CA certificate. A self-signed certificate is
// allowed, because it can be trusted directly.
func checkCAs(m *tlsfiles.Material, subjects string) error {
	for _, c := range m.Authorities {
		if !c.IsCA && c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) != nil {
			return fmt.Errorf("%s contains %s, but must contain the CA that signs certificates for %s", m.Files.CA, pki.Describe(c), subjects)
		}
	}
	return nil
}

// checkPeerCertificates verifies this member's certificate the way the other members will.
func (s *tlsState) checkPeerCertificates(m *tlsfiles.Material, cfg *Config) (err error) {
	if err := checkUsage(m, "a peer certificate; create one with 'distlock cert peer NODE'",
		x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth); err != nil {
		return err
	}
	if err := checkCAs(m, "members"); err != nil {
		return err
	}
	intermediates := x509.NewCertPool()
	for _, der := range m.Pair.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			intermediates.AddCert(c)
		}
	}
	leaf := m.Pair.Leaf
	var unknown x509.UnknownAuthorityError
	if _, err := leaf.Verify(x509.VerifyOptions{
		Roots: m.Roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
		CurrentTime: leaf.NotBefore, // expiry is checked separately
	}); errors.As(err, &unknown) {
		return fmt.Errorf("%s is not signed by the peer CA in %s, so the other members would reject it", m.Files.Cert, m.Files.CA)
	}
	if s.member != nil {
		err = s.member.Names(leaf)
	} else if cfg.NodeID != "" { // otherwise the ID comes from the data directory; see Server.openLog
		err = peer.CheckName(leaf, cfg.NodeID, cfg.PeerAddress, cfg.InitialCluster)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", m.Files.Cert, err)
	}
	return nil
}
