//go:build full && linux

package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// newPeerCA writes a CA certificate to dir. It returns a function that issues a member certificate
// and returns the flags for using it.
func newPeerCA(t *testing.T, dir string) func(node string) []string {
	t.Helper()
	write := func(name, kind string, der []byte) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	ca := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "authority"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, ca, ca, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	caFile := write("ca.pem", "CERTIFICATE", der)
	return func(node string) []string {
		t.Helper()
		own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		der, err = x509.CreateCertificate(rand.Reader, &x509.Certificate{
			SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: "member"},
			URIs:      []*url.URL{{Scheme: "distlock", Host: "peer", Path: "/" + node}},
			NotBefore: ca.NotBefore, NotAfter: ca.NotAfter,
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		}, ca, &own.PublicKey, key)
		if err != nil {
			t.Fatal(err)
		}
		certFile := write(node+".pem", "CERTIFICATE", der)
		if der, err = x509.MarshalPKCS8PrivateKey(own); err != nil {
			t.Fatal(err)
		}
		return []string{"--peer-cert", certFile, "--peer-key", write(node+".key", "PRIVATE KEY", der), "--peer-ca", caFile}
	}
}

// startSecureGroup starts a three-member cluster with mutual TLS. It uses no proxies, because they
// could not read the encrypted handshakes.
func startSecureGroup(t *testing.T, args ...string) *process.Group {
	t.Helper()
	g := process.NewGroup(t, nil, args...)
	certify := newPeerCA(t, t.TempDir())
	for _, m := range g.Members {
		m.HTTP = process.FreeAddress(t)
		m.Args = slices.Concat(m.Args, []string{"--http-address", m.HTTP}, certify(m.ID))
	}
	return g.Start()
}
