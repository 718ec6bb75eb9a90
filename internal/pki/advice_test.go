package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"strings"
	"testing"
)

func TestReissueAdvice(t *testing.T) {
	for _, c := range []struct{ subject, name, want string }{
		{serverCommonName, "a.example", "run distlock cert server --renew --add-host a.example,10.0.0.1,b.example where"},
		{"from another tool", "a.example", "have its CA issue a new certificate for a.example, 10.0.0.1, b.example,"},
		{serverCommonName, "a;b", "have its CA issue"},
	} {
		leaf := &x509.Certificate{Subject: pkix.Name{CommonName: c.subject}, DNSNames: []string{c.name}, IPAddresses: []net.IP{{10, 0, 0, 1}}}
		if got := ReissueAdvice(leaf, "b.example"); !strings.HasPrefix(got, c.want) {
			t.Errorf("advice for %q of %q = %q, want it to begin with %q", c.name, c.subject, got, c.want)
		}
	}
}
