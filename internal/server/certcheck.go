package server

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/distlock/distlock/internal/pki"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/internal/tlsfiles"
)

// Files that are right in themselves may be in the wrong place. The other side
// would refuse them, and only it would know why.

// checkUsage refuses a certificate that is not for all of these usages; want
// says in words what it must be.
func checkUsage(m *tlsfiles.Material, want string, usages ...x509.ExtKeyUsage) error {
	leaf := m.Pair.Leaf
	if len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0 || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny) {
		return nil
	}
	for _, usage := range usages {
		if !slices.Contains(leaf.ExtKeyUsage, usage) {
			return fmt.Errorf("%s is %s, and must be %s", m.Files.Cert, pki.Describe(leaf), want)
		}
	}
	return nil
}

// checkAuthorities refuses certificates that have signed nothing. One that has
// signed itself may be trusted alone.
func checkAuthorities(m *tlsfiles.Material, of string) error {
	for _, c := range m.Authorities {
		if !c.IsCA && c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) != nil {
			return fmt.Errorf("%s has %s, and must have the authority that signs the certificates of %s", m.Files.CA, pki.Describe(c), of)
		}
	}
	return nil
}

// fitsMember checks what a member shows to the others, as they will.
func (s *secure) fitsMember(m *tlsfiles.Material, cfg *Config) (err error) {
	if err := checkUsage(m, "a member's: 'distlock cert peer' makes one", x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth); err != nil {
		return err
	}
	if err := checkAuthorities(m, "members"); err != nil {
		return err
	}
	between := x509.NewCertPool()
	for _, der := range m.Pair.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			between.AddCert(c)
		}
	}
	leaf := m.Pair.Leaf
	var unknown x509.UnknownAuthorityError
	if _, err := leaf.Verify(x509.VerifyOptions{
		Roots: m.Roots, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
		CurrentTime: leaf.NotBefore, // whether it has expired is another question
	}); errors.As(err, &unknown) {
		return fmt.Errorf("%s is not signed by the members' authority in %s: no other member would accept it", m.Files.Cert, m.Files.CA)
	}
	if s.member != nil {
		err = s.member.Names(leaf)
	} else if cfg.NodeID != "" { // otherwise the data directory says who this is, see Server.open
		err = peer.CheckName(leaf, cfg.NodeID, cfg.PeerAddress, cfg.InitialCluster)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", m.Files.Cert, err)
	}
	return nil
}
