package auth

import (
	"crypto/x509"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"crypto/x509/pkix"

	"github.com/jonboulle/clockwork"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var start = time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)

// leaf returns a certificate with the given URIs and DNS names.
func leaf(t testing.TB, uris []string, names ...string) *x509.Certificate {
	t.Helper()
	c := &x509.Certificate{Subject: pkix.Name{CommonName: "root"}, DNSNames: names, NotAfter: start.Add(time.Hour)}
	for _, text := range uris {
		u, err := url.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		c.URIs = append(c.URIs, u)
	}
	return c
}

func TestCertificatePrincipal(t *testing.T) {
	for _, c := range []struct {
		uris  []string
		names []string
		want  string // the principal, or part of the error
	}{
		{[]string{"spiffe://prod/api"}, nil, "cert:spiffe://prod/api"},
		{[]string{"spiffe://prod/api"}, []string{"alice"}, "cert:spiffe://prod/api"},
		{[]string{"spiffe://prod.example.org/ns/a/sa/B_c.d"}, nil, "cert:spiffe://prod.example.org/ns/a/sa/B_c.d"},
		{nil, []string{"alice", "bob"}, "cert:alice"},
		{[]string{"https://example.org/x"}, []string{"alice"}, "cert:alice"},
		{nil, nil, "names no principal"}, // despite the common name
		{[]string{"https://example.org/x"}, nil, "names no principal"},
		{[]string{"spiffe://prod/api", "spiffe://prod/b"}, []string{"alice"}, "has 2 URI names"},
		{[]string{"spiffe://prod/api", "https://example.org"}, nil, "has 2 URI names"},
		{[]string{"spiffe://prod"}, []string{"alice"}, "has no path"},
		{[]string{"spiffe://prod/"}, nil, "each path segment"},
		{[]string{"spiffe://prod/a//b"}, nil, "each path segment"},
		{[]string{"spiffe://prod/a/../b"}, nil, "each path segment"},
		{[]string{"spiffe://prod/a/%2e%2e"}, nil, "each path segment"},
		{[]string{"spiffe://prod/a?b"}, nil, "each path segment"},
		{[]string{"spiffe://prod/a#b"}, nil, "each path segment"},
		{[]string{"spiffe://prod/*"}, nil, "each path segment"},
		{[]string{"spiffe://Prod/a"}, nil, "the trust domain may contain only lowercase"},
		{[]string{"spiffe://u@prod/a"}, nil, "the trust domain may contain only lowercase"},
		{[]string{"spiffe://prod:1/a"}, nil, "the trust domain may contain only lowercase"},
		{[]string{"spiffe:///a"}, nil, "the trust domain may contain only lowercase"},
		{[]string{"spiffe:prod/a"}, nil, "does not begin with spiffe://"},
		{[]string{"SPIFFE://prod/a"}, nil, "cert:spiffe://prod/a"}, // url.Parse lowercases the scheme
		{[]string{"spiffe://prod/" + strings.Repeat("a", 2048)}, nil, "longer than 2048"},
		// A DNS name must not be able to impersonate a SPIFFE ID or contain a wildcard.
		{nil, []string{"spiffe://prod/api"}, "is not a valid name"},
		{nil, []string{"*.example.org"}, "is not a valid name"},
		{nil, []string{"", "alice"}, "is not a valid name"},
		{nil, []string{"a\nb"}, "is not a valid name"},
	} {
		got, err := CertificatePrincipal(leaf(t, c.uris, c.names...))
		if strings.HasPrefix(c.want, "cert:") {
			if got != c.want || err != nil {
				t.Errorf("%q %q: %q, %v, want %q", c.uris, c.names, got, err, c.want)
			}
			continue
		}
		var refused *AuthError
		if !errors.As(err, &refused) || refused.Reason != CertificateUnnamed || !strings.Contains(err.Error(), c.want) || got != "" {
			t.Errorf("%q %q: %q, %v, want an error with %q", c.uris, c.names, got, err, c.want)
		}
	}
}

// TestEveryPrincipalCanBeBound checks that a policy accepts every form of certificate principal.
func TestEveryPrincipalCanBeBound(t *testing.T) {
	for _, c := range []*x509.Certificate{leaf(t, []string{"spiffe://prod/ns/a"}), leaf(t, nil, "a-b.c_d")} {
		principal, err := CertificatePrincipal(c)
		if err != nil {
			t.Fatal(err)
		}
		if err := CheckPrincipal(principal); err != nil {
			t.Error(err)
		}
	}
}

func TestAuthenticate(t *testing.T) {
	clock := clockwork.NewFakeClockAt(start)
	text, entry := NewToken("ci", start.Add(time.Minute))
	forever, other := NewToken("ops", time.Time{})
	tokens, err := LoadTokens(tokenFile(t, entry, other), clock)
	if err != nil {
		t.Fatal(err)
	}
	s := NewStandard(tokens, clock)
	alice := leaf(t, nil, "alice")
	check := func(name string, c Credentials, want Identity, reason string) {
		t.Helper()
		got, err := s.Authenticate(c)
		var refused *AuthError
		switch {
		case reason == "" && (err != nil || got != want):
			t.Errorf("%s: %v, %v, want %v", name, got, err, want)
		case reason != "" && (!errors.As(err, &refused) || refused.Reason != reason || got != Identity{}):
			t.Errorf("%s: %v, %v, want %s", name, got, err, reason)
		case err != nil && c.Token != "" && strings.Contains(err.Error(), c.Token):
			t.Errorf("%s: the error leaks the token: %v", name, err)
		}
	}
	for range 2 { // the second run hits the cache
		check("nothing", Credentials{}, Identity{Principal: Anonymous}, "")
		check("a certificate", Credentials{Certificate: alice}, Identity{Principal: "cert:alice", Expires: alice.NotAfter}, "")
		check("a token", Credentials{Token: text}, Identity{Principal: "token:ci", Expires: entry.Expires}, "")
		check("a token without expiry", Credentials{Token: forever}, Identity{Principal: "token:ops"}, "")
		check("both", Credentials{Certificate: alice, Token: text}, Identity{Principal: "token:ci", Expires: entry.Expires}, "")
		check("an unknown token", Credentials{Token: "dlk_nonsense"}, Identity{}, TokenUnknown)
		check("an unknown token with a certificate", Credentials{Certificate: alice, Token: "dlk_nonsense"}, Identity{}, TokenUnknown)
		check("a hash instead of a token", Credentials{Token: strings.Fields(entry.String())[1]}, Identity{}, TokenUnknown)
		check("a nameless certificate", Credentials{Certificate: leaf(t, nil)}, Identity{}, CertificateUnnamed)
	}
	clock.Advance(time.Minute - time.Nanosecond)
	check("a token just before expiry", Credentials{Token: text}, Identity{Principal: "token:ci", Expires: entry.Expires}, "")
	clock.Advance(time.Nanosecond)
	check("a token at expiry", Credentials{Token: text}, Identity{}, TokenExpired)
	check("a token without expiry", Credentials{Token: forever}, Identity{Principal: "token:ops"}, "")
	clock.Advance(time.Hour)
	check("an expired certificate", Credentials{Certificate: alice}, Identity{}, CertificateExpired)

	s = NewStandard(nil, clock)
	check("a token without a token file", Credentials{Token: text}, Identity{}, TokenUnknown)
	check("no credentials without a token file", Credentials{}, Identity{Principal: Anonymous}, "")
}
