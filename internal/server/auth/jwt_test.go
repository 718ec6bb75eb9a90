package auth

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jonboulle/clockwork"
)

func TestPolicyCanNameEverySubject(t *testing.T) {
	for subject, want := range map[string]string{
		"system:serviceaccount:a:b": "system:serviceaccount:a:b",
		"repo:a/b:ref:refs/heads/é": "repo:a/b:ref:refs/heads/%C3%A9",
		"a*":                        "a%2A",
		"a%2A":                      "a%252A",
		"a \n\x1b[0m\x7f":           "a%20%0A%1B[0m%7F",
	} {
		got := JWTPrincipal("k8s", subject)
		pattern, err := parsePrincipal(got)
		if got != "jwt:k8s:"+want || err != nil || pattern != (Pattern{Name: got}) {
			t.Errorf("%q: the principal is %q, which parses as %v, %v; want exactly jwt:k8s:%s", subject, got, pattern, err, want)
		}
	}
}

func TestJWTPatterns(t *testing.T) {
	for pattern, want := range map[string]string{
		"jwt:*":         "",
		"jwt:k8s:*":     "",
		"jwt:k8s:a:*":   "",
		"jwt:k8s*":      `matches other issuers too: write "jwt:k8s:*"`,
		"jwt:k8s":       "has no subject",
		"jwt::a":        "must have the form",
		"jwt:k8s:*:a":   "misplaced wildcard",
		"jwt:k8s:a b":   `write the subject as "a%20b"`,
		"jwt:k8s:100%*": `write the subject as "100%25"`,
	} {
		_, err := parsePrincipal(pattern)
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("parsePrincipal(%q) = %v, want %q", pattern, err, want)
		}
	}
}

func TestStaticTokenMayLookLikeAJWT(t *testing.T) {
	file, clock := filepath.Join(t.TempDir(), "tokens"), clockwork.NewFakeClock()
	if err := os.WriteFile(file, fmt.Appendf(nil, "ci %x\n", sha256.Sum256([]byte("eyJ.a.b"))), 0o600); err != nil {
		t.Fatal(err)
	}
	tokens, err := LoadTokens(file, clock)
	if err != nil {
		t.Fatal(err)
	}
	s := NewStandard(tokens, clock)
	if got, err := s.Authenticate(Credentials{Token: "eyJ.a.b"}); got.Principal != "token:ci" {
		t.Errorf("Authenticate = %+v, %v, want token:ci", got, err)
	}
	if _, err := s.Authenticate(Credentials{Token: "eyJ.a.c"}); !strings.Contains(fmt.Sprint(err), "--issuers") {
		t.Errorf("Authenticate = %v, want an error that mentions --issuers", err)
	}
}
