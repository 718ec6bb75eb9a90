// Package turntest helps to test that a server's work for new clients waits in a bound.Turns.
package turntest

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"runtime"
	"sync"
	"testing"
)

// Turns is a *bound.Turns, which this package cannot import, because that package's tests import this one.
type Turns interface {
	Take(context.Context) (end func(), err error)
}

// Occupy takes the turn of every CPU, and returns a function for each that ends it. The test's end does that too.
func Occupy(t *testing.T, q Turns) (ends []func()) {
	t.Helper()
	for range runtime.GOMAXPROCS(0) {
		end, err := q.Take(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		end = sync.OnceFunc(end)
		t.Cleanup(end)
		ends = append(ends, end)
	}
	return ends
}

// Certificate returns a self-signed certificate without a name.
func Certificate(t *testing.T) tls.Certificate {
	t.Helper()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}
