package main

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// withRSAKey returns a copy of a transport from newTLSTransport, whose servers have an RSA-4096 key from the same CA.
func (t transport) withRSAKey() (transport, error) {
	dir := filepath.Dir(t.caFile)
	ca, err := tls.LoadX509KeyPair(t.caFile, filepath.Join(dir, "ca.key"))
	if err != nil {
		return t, err
	}
	key, err := rsa.GenerateKey(rand.Reader, 4096)
	if err != nil {
		return t, err
	}
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		NotBefore: ca.Leaf.NotBefore, NotAfter: ca.Leaf.NotAfter, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return t, err
	}
	t.certFile, t.keyFile = filepath.Join(dir, "rsa.crt"), filepath.Join(dir, "rsa.key")
	return t, errors.Join(
		os.WriteFile(t.certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(t.keyFile, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}), 0o600))
}

// handshakeCost estimates the CPU time that a server needs for one new client: the fastest signature, and 2 ms for the rest.
func (t transport) handshakeCost() (time.Duration, error) {
	pair, err := tls.LoadX509KeyPair(t.certFile, t.keyFile)
	if err != nil {
		return 0, err
	}
	times := make([]time.Duration, 100)
	for i := range times {
		began := time.Now()
		if _, err := pair.PrivateKey.(crypto.Signer).Sign(rand.Reader, make([]byte, 32), crypto.SHA256); err != nil {
			return 0, err
		}
		times[i] = time.Since(began)
	}
	return slices.Min(times) + 2*time.Millisecond, nil
}
