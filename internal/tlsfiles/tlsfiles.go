// Package tlsfiles reads TLS certificates, keys and CAs from files.
package tlsfiles

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/distlock/distlock/internal/pki"
	"github.com/distlock/distlock/internal/userfile"
)

// Files names the PEM files for one side of a connection. Cert and Key must be set together.
// That pair and CA are both optional.
type Files struct {
	Cert string // the certificate, followed by any intermediates
	Key  string // its private key, which must not be world-readable
	CA   string // one or more trusted CAs
}

// Material is the parsed content of Files. It must not be modified.
type Material struct {
	Files       Files
	Pair        *tls.Certificate    // nil without Cert
	Authorities []*x509.Certificate // empty without CA
	Roots       *x509.CertPool      // Authorities as a pool; nil without CA
}

// Read reads the files.
func (f Files) Read() (*Material, error) {
	m := &Material{Files: f}
	if f.Cert != "" {
		cert, err := userfile.Read(f.Cert)
		if err != nil {
			return nil, err
		}
		if _, err := pki.ParseCerts(f.Cert, cert); err != nil {
			return nil, err
		}
		key, err := userfile.ReadSecret(f.Key)
		if err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair(userfile.Unmarked(cert), userfile.Unmarked(key))
		if err != nil {
			return nil, fmt.Errorf("%s and %s: %w", f.Cert, f.Key, err)
		}
		m.Pair = &pair
	}
	if f.CA != "" {
		text, err := userfile.Read(f.CA)
		if err != nil {
			return nil, err
		}
		if m.Authorities, err = pki.ParseCerts(f.CA, text); err != nil {
			return nil, err
		}
		m.Roots = x509.NewCertPool()
		for _, c := range m.Authorities {
			m.Roots.AddCert(c)
		}
	}
	return m, nil
}

// ClientConfig returns the configuration for connecting to a server.
func (m *Material) ClientConfig() *tls.Config {
	cfg := &tls.Config{RootCAs: m.Roots, MinVersion: tls.VersionTLS12}
	if m.Pair != nil {
		// Present the certificate even if the server lists other CAs, so that the server reports
		// the mismatch. Without a certificate, the client would silently be anonymous.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return m.Pair, nil }
	}
	return cfg
}

// InTime returns an error if the certificate is expired or not yet valid at the given time, or if
// none of the CAs is valid then.
func (m *Material) InTime(now time.Time) error {
	if m.Pair != nil {
		if err := checkValidity(m.Files.Cert, m.Pair.Leaf, now); err != nil {
			return err
		}
	}
	var err error
	for _, c := range m.Authorities {
		if err = checkValidity(m.Files.CA, c, now); err == nil {
			return nil
		}
	}
	return err
}

func checkValidity(file string, c *x509.Certificate, now time.Time) error {
	switch {
	case now.After(c.NotAfter):
		return fmt.Errorf("%s expired on %s; renew it", file, c.NotAfter.UTC().Format(time.RFC3339))
	case now.Before(c.NotBefore):
		return fmt.Errorf("%s is not valid before %s; check the system clock", file, c.NotBefore.UTC().Format(time.RFC3339))
	}
	return nil
}
