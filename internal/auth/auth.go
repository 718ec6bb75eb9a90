// Package auth authenticates callers, authorizes their requests, and audits them.
//
// An Authenticator turns the Credentials of a connection or call into an Identity.
// A Policy maps its principal to Rights. An Audit records what was allowed, denied
// and done. The package knows no protocol: the transport verifies certificate chains,
// supplies the credentials and translates the errors.
//
// A principal is a string with a namespace: "cert:" and a name from a verified client
// certificate, "token:" and the name of a token, or Anonymous.
package auth

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/internal/userfile"
)

// Anonymous is the principal of whoever shows neither a token nor a certificate.
const Anonymous = "anonymous"

// The namespaces of principals.
const (
	certPrefix  = "cert:"
	tokenPrefix = "token:"
)

// Credentials are what a caller shows.
type Credentials struct {
	// Certificate is the leaf of the client's chain, verified by TLS; nil for none.
	Certificate *x509.Certificate
	// Token is a bearer token's text; empty for none.
	Token string
}

// Identity is who a caller is.
type Identity struct {
	Principal string
	// Expires is when this stops being true: whoever keeps an identity for longer
	// than a call asks again then. The zero time is never.
	Expires time.Time
}

// Authenticator says who shows some credentials. Its errors are *AuthError. Safe for
// concurrent use.
type Authenticator interface {
	Authenticate(Credentials) (Identity, error)
}

// The reasons of an AuthError.
const (
	TokenUnknown       = "TOKEN_UNKNOWN"
	TokenExpired       = "TOKEN_EXPIRED"
	CertificateExpired = "CERTIFICATE_EXPIRED"
	CertificateUnnamed = "CERTIFICATE_UNNAMED" // names no principal, or several
)

// AuthError refuses credentials: the caller is UNAUTHENTICATED, not anonymous. It never
// contains a token.
type AuthError struct {
	Reason    string // one of the above
	Principal string // who it was, where that is known: of an expired token
	Message   string // says what to do
}

// Error implements error.
func (e *AuthError) Error() string { return "unauthenticated: " + e.Message }

// Standard is the Authenticator of the server: a token must be known and says who the
// caller is, also beside a certificate; without one the certificate does; without both
// the caller is Anonymous.
type Standard struct {
	tokens *Tokens
	clock  clockwork.Clock
}

// NewStandard makes one; nil tokens know no token.
func NewStandard(tokens *Tokens, clock clockwork.Clock) *Standard {
	return &Standard{tokens, clock}
}

// Authenticate implements Authenticator. A token seen before costs no allocation. A
// certificate costs some: keep its identity with its connection.
func (s *Standard) Authenticate(c Credentials) (Identity, error) {
	switch {
	case c.Token != "":
		return s.tokens.Lookup(c.Token)
	case c.Certificate == nil:
		return Identity{Principal: Anonymous}, nil
	}
	principal, err := CertificatePrincipal(c.Certificate)
	if err != nil {
		return Identity{}, err
	}
	// TLS has looked at the dates, but when the connection was made.
	expires := c.Certificate.NotAfter
	if s.clock.Now().After(expires) {
		return Identity{}, &AuthError{CertificateExpired, principal,
			fmt.Sprintf("the certificate of %s expired at %s: connect with a new one", principal, expires.UTC().Format(time.RFC3339))}
	}
	return Identity{principal, expires}, nil
}

// CertificatePrincipal is the principal that a verified leaf names: its URI SAN if that
// is a SPIFFE ID, else its first DNS name. The common name says nothing. The error is an
// *AuthError.
func CertificatePrincipal(leaf *x509.Certificate) (string, error) {
	refuse := func(format string, args ...any) (string, error) {
		return "", &AuthError{Reason: CertificateUnnamed, Message: fmt.Sprintf(format, args...)}
	}
	if n := len(leaf.URIs); n > 1 {
		return refuse("the certificate has %d URI names, and may have one: it would have several principals", n)
	}
	if len(leaf.URIs) == 1 && strings.EqualFold(leaf.URIs[0].Scheme, "spiffe") {
		if leaf.IsCA {
			return refuse("the certificate of %.200q is an authority's, which is nobody's: let it sign one for the workload", leaf.URIs[0].String())
		}
		if wrong := wrongSPIFFE(leaf.URIs[0]); wrong != "" {
			return refuse("the certificate's URI name %.200q is no SPIFFE ID of a workload: %s", leaf.URIs[0].String(), wrong)
		}
		return certPrefix + leaf.URIs[0].String(), nil
	}
	if len(leaf.DNSNames) == 0 {
		return refuse("the certificate names nobody: it needs a SPIFFE ID as URI name, or a DNS name (a common name does not count)")
	}
	// Any text can be in that place, that of a SPIFFE ID too.
	if name := leaf.DNSNames[0]; !isDNSName(name) {
		return refuse("the certificate's DNS name %.200q is no plain name: it may have letters, digits, '-', '_' and '.'", name)
	}
	return certPrefix + leaf.DNSNames[0], nil
}

// TrustDomain is that of the SPIFFE ID that a verified leaf names; "" for another principal.
func TrustDomain(leaf *x509.Certificate) string {
	principal, _ := CertificatePrincipal(leaf)
	id, ok := strings.CutPrefix(principal, certPrefix+spiffeScheme)
	if !ok {
		return ""
	}
	domain, _, _ := strings.Cut(id, "/")
	return domain
}

// CheckTrustDomain says what is wrong with the name of one; nil for nothing.
func CheckTrustDomain(s string) error {
	if !isTrustDomain(s) {
		return fmt.Errorf("%q is no trust domain: it has small letters, digits, '-', '_' and '.'", s)
	}
	return nil
}

// wrongSPIFFE says what is wrong with a workload's SPIFFE ID, by the rules of its
// standard; "" for nothing.
func wrongSPIFFE(u *url.URL) string {
	text := u.String()
	rest, ok := strings.CutPrefix(text, spiffeScheme)
	domain, path, hasPath := strings.Cut(rest, "/")
	switch {
	case !ok:
		return "it does not begin with spiffe://"
	case len(text) > 2048:
		return "it is longer than 2048 bytes"
	case !isTrustDomain(domain):
		return "a trust domain has small letters, digits, '-', '_' and '.'"
	case !hasPath:
		return "it has no path"
	}
	for segment := range strings.SplitSeq(path, "/") {
		if segment == "" || segment == "." || segment == ".." || !consists(segment, nameByte) {
			return "each part of its path has letters, digits, '-', '_' and '.', and is not empty, '.' or '..'"
		}
	}
	return ""
}

func isTrustDomain(s string) bool {
	return len(s) <= 255 && consists(s, func(b byte) bool { return nameByte(b) && !('A' <= b && b <= 'Z') })
}

func isDNSName(s string) bool { return len(s) <= 253 && consists(s, nameByte) }

// maxName bounds the names of tokens and roles, in bytes.
const maxName = 128

// IsName reports whether s can name a token or a role: letters, digits, '.', '_' and
// '-', at most 128 of them.
func IsName(s string) bool { return len(s) <= maxName && consists(s, nameByte) }

func nameByte(b byte) bool {
	return 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9' || b == '-' || b == '_' || b == '.'
}

// consists reports whether s is not empty, and of such bytes alone.
func consists(s string, of func(byte) bool) bool {
	for i := range len(s) {
		if !of(s[i]) {
			return false
		}
	}
	return s != ""
}

// CheckPrincipal says what is wrong with one caller's principal; nil for nothing.
func CheckPrincipal(s string) error {
	if strings.HasSuffix(s, "*") {
		return fmt.Errorf("principal %q ends in a star: name one principal", s)
	}
	_, err := parsePrincipal(s)
	return err
}

// spiffeScheme begins every SPIFFE ID.
const spiffeScheme = "spiffe://"

// parsePrincipal reads a principal of a policy: exact, or the beginning of some and a
// star. What could match nobody, or others than meant, is an error.
func parsePrincipal(s string) (Pattern, error) {
	text, star := strings.CutSuffix(s, "*")
	wrong := func(format string, args ...any) (Pattern, error) {
		return Pattern{}, fmt.Errorf("principal %q %s", s, fmt.Sprintf(format, args...))
	}
	cert, isCert := strings.CutPrefix(text, certPrefix)
	token, isToken := strings.CutPrefix(text, tokenPrefix)
	domain, isSPIFFE := strings.CutPrefix(cert, spiffeScheme)
	switch {
	case strings.Contains(text, "*"):
		return wrong("has a star before its end: a star stands at the end, for anything")
	case s == "*", s == Anonymous:
	case !isCert && !isToken:
		return wrong(`must be "anonymous", or begin with "cert:" or "token:"; "*" is everybody`)
	case star && isSPIFFE && domain != "" && !strings.Contains(domain, "/"):
		return wrong("matches other trust domains too: write %q", text+"/*")
	case star && cert != "" && strings.HasPrefix(spiffeScheme, cert):
		return wrong(`matches every trust domain: write "cert:spiffe://DOMAIN/*" for one, or "cert:*" for all certificates`)
	case star:
	case text == certPrefix || text == tokenPrefix || strings.HasSuffix(text, "/"):
		return wrong("is the beginning of principals, and none itself: write %q for all of them", text+"*")
	case isToken && !IsName(token):
		return wrong("is no token's: a name has letters, digits, '-', '_' and '.', at most %d", maxName)
	case isSPIFFE:
		u, err := url.Parse(cert)
		if err != nil {
			return wrong("is no SPIFFE ID")
		}
		if why := wrongSPIFFE(u); why != "" {
			return wrong("is no SPIFFE ID of a workload: %s", why)
		}
	case isCert && !isDNSName(cert):
		return wrong("is no certificate's: it needs a SPIFFE ID or a DNS name after \"cert:\"")
	}
	return Pattern{text, star}, nil
}

// FileError is a mistake in a file that a person wrote.
type FileError = userfile.FileError
