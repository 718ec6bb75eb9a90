// Package auth authenticates callers, authorizes their requests, and audits them.
//
// An Authenticator turns the Credentials of a connection or call into an Identity.
// A Policy maps its principal to Rights. An Audit records what was allowed, denied
// and done. The package knows no protocol: the transport verifies certificate chains,
// supplies the credentials and translates the errors.
//
// A principal is a string with a namespace: "cert:" and a name from a verified client
// certificate, "token:" and the name of a token, "jwt:" and an issuer's name and subject, or Anonymous.
//
// `make test-api` also tests it in a whole server.
package auth

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/internal/userfile"
	"github.com/distlock/distlock/proto/reason"
)

// Anonymous is the principal of a caller that presents neither a token nor a certificate.
const Anonymous = "anonymous"

// The principal namespaces.
const (
	certPrefix  = "cert:"
	tokenPrefix = "token:"
	jwtPrefix   = "jwt:"
)

// Credentials are what a caller presents to authenticate.
type Credentials struct {
	// Certificate is the client's leaf certificate, already verified by TLS, or nil.
	Certificate *x509.Certificate
	// Token is the bearer token, or empty.
	Token string
}

// Identity is an authenticated caller.
type Identity struct {
	Principal string
	// Expires is when the identity stops being valid. Code that keeps an identity beyond
	// one call must authenticate again at that time. The zero time means never.
	Expires time.Time
	Issuer  string // a JWT's iss claim; "" for other credentials
}

// Authenticator resolves credentials to an identity. Its errors are of type *AuthError.
// It is safe for concurrent use.
type Authenticator interface {
	Authenticate(Credentials) (Identity, error)
	// IsCostly reports whether authenticating a bearer token would check a signature.
	IsCostly(token string) bool
}

// The reasons of an AuthError.
const (
	TokenUnknown       = reason.TokenUnknown
	TokenExpired       = reason.TokenExpired
	TokenInvalid       = reason.TokenInvalid      // a JWT failed a check
	IssuerUnavailable  = reason.IssuerUnavailable // a JWT cannot be checked yet, so the caller should retry
	CertificateExpired = reason.CertificateExpired
	CertificateUnnamed = reason.CertificateUnnamed // names no principal, or more than one
	OtherMachine       = reason.PermissionDenied   // the server admits anonymous callers only from its own machine
)

// AuthError reports rejected credentials. The caller is UNAUTHENTICATED, not anonymous.
// The error never contains a token.
type AuthError struct {
	Reason    string // one of the above
	Principal string // the caller, if known, as for an expired token
	Message   string // says what is wrong and what to do
	// For a JWT, Check names the check that failed, and Issuer the issuer that it claims, if that is known.
	Issuer, Check string
}

// Error implements error.
func (e *AuthError) Error() string {
	if e.Reason == OtherMachine {
		return e.Message
	}
	return "unauthenticated: " + e.Message
}

// Standard is the server's Authenticator. A token must be valid, and takes precedence over
// a certificate. Without a token, the certificate identifies the caller. A caller with
// neither is Anonymous.
type Standard struct {
	tokens *Tokens
	jwts   Verifier
	clock  clockwork.Clock
}

// NewStandard returns a Standard. If tokens is nil, every token is rejected as unknown.
func NewStandard(tokens *Tokens, clock clockwork.Clock) *Standard {
	return &Standard{tokens, noIssuers{}, clock}
}

// WithJWTs returns a copy of s that also accepts the JWTs that v accepts.
func (s *Standard) WithJWTs(v Verifier) *Standard { return &Standard{s.tokens, v, s.clock} }

// Authenticate implements Authenticator. It does not allocate for a token it has seen
// before. It does for a certificate, so cache that identity per connection.
func (s *Standard) Authenticate(c Credentials) (Identity, error) {
	switch {
	case looksLikeJWT(c.Token):
		return s.authenticateJWT(c.Token)
	case c.Token != "":
		return s.tokens.Lookup(c.Token)
	case c.Certificate == nil:
		return Identity{Principal: Anonymous}, nil
	}
	principal, err := CertificatePrincipal(c.Certificate)
	if err != nil {
		return Identity{}, err
	}
	// TLS checked the validity period only when the connection was established.
	expires := c.Certificate.NotAfter
	if s.clock.Now().After(expires) {
		return Identity{}, &AuthError{Reason: CertificateExpired, Principal: principal,
			Message: fmt.Sprintf("the certificate of %s expired at %s: connect with a new one", principal, expires.UTC().Format(time.RFC3339))}
	}
	return Identity{Principal: principal, Expires: expires}, nil
}

// IsCostly implements Authenticator.
func (s *Standard) IsCostly(token string) bool { return looksLikeJWT(token) && s.jwts.IsCostly(token) }

// authenticateJWT falls back to the token file, which can hold the hash of any text.
func (s *Standard) authenticateJWT(token string) (Identity, error) {
	identity, err := s.jwts.Verify(token)
	if err != nil && s.tokens.has(token) {
		return s.tokens.Lookup(token)
	}
	return identity, err
}

// CertificatePrincipal returns the principal of a verified leaf certificate: its URI SAN if
// that is a SPIFFE ID, otherwise its first DNS name. The common name is ignored. The error
// is an *AuthError.
func CertificatePrincipal(leaf *x509.Certificate) (string, error) {
	refuse := func(format string, args ...any) (string, error) {
		return "", &AuthError{Reason: CertificateUnnamed, Message: fmt.Sprintf(format, args...)}
	}
	if n := len(leaf.URIs); n > 1 {
		return refuse("the certificate has %d URI names, so its principal is ambiguous: only one is allowed", n)
	}
	if len(leaf.URIs) == 1 && strings.EqualFold(leaf.URIs[0].Scheme, "spiffe") {
		if leaf.IsCA {
			return refuse("the certificate of %.200q is a CA certificate, which cannot identify a caller: use it to sign a workload certificate", leaf.URIs[0].String())
		}
		if problem := spiffeProblem(leaf.URIs[0]); problem != "" {
			return refuse("the certificate's URI name %.200q is not a valid workload SPIFFE ID: %s", leaf.URIs[0].String(), problem)
		}
		return certPrefix + leaf.URIs[0].String(), nil
	}
	if len(leaf.DNSNames) == 0 {
		return refuse("the certificate names no principal: it needs a DNS name, or a SPIFFE ID as its URI name (the common name is ignored)")
	}
	// The DNS name field can hold arbitrary text, including a SPIFFE ID.
	if name := leaf.DNSNames[0]; !isDNSName(name) {
		return refuse("the certificate's DNS name %.200q is not a valid name: it may contain only letters, digits, '-', '_' and '.'", name)
	}
	return certPrefix + leaf.DNSNames[0], nil
}

// TrustDomain returns the trust domain of a verified leaf's SPIFFE ID, or "" if it has none.
func TrustDomain(leaf *x509.Certificate) string {
	principal, _ := CertificatePrincipal(leaf)
	id, ok := strings.CutPrefix(principal, certPrefix+spiffeScheme)
	if !ok {
		return ""
	}
	domain, _, _ := strings.Cut(id, "/")
	return domain
}

// CheckTrustDomain returns an error if s is not a valid trust domain name.
func CheckTrustDomain(s string) error {
	if !isTrustDomain(s) {
		return fmt.Errorf("%q is not a valid trust domain: use only lowercase letters, digits, '-', '_' and '.'", s)
	}
	return nil
}

// spiffeProblem describes why u is not a valid workload ID under the SPIFFE standard. It
// returns "" if u is valid.
func spiffeProblem(u *url.URL) string {
	text := u.String()
	rest, ok := strings.CutPrefix(text, spiffeScheme)
	domain, path, hasPath := strings.Cut(rest, "/")
	switch {
	case !ok:
		return "it does not begin with spiffe://"
	case len(text) > 2048:
		return "it is longer than 2048 bytes"
	case !isTrustDomain(domain):
		return "the trust domain may contain only lowercase letters, digits, '-', '_' and '.'"
	case !hasPath:
		return "it has no path"
	}
	for segment := range strings.SplitSeq(path, "/") {
		if segment == "" || segment == "." || segment == ".." || !consistsOf(segment, nameByte) {
			return "each path segment may contain only letters, digits, '-', '_' and '.', and must not be empty, '.' or '..'"
		}
	}
	return ""
}

func isTrustDomain(s string) bool {
	return len(s) <= 255 && consistsOf(s, func(b byte) bool { return nameByte(b) && !('A' <= b && b <= 'Z') })
}

func isDNSName(s string) bool { return len(s) <= 253 && consistsOf(s, nameByte) }

// maxName is the maximum length of a token or role name, in bytes.
const maxName = 128

// IsName reports whether s is a valid token or role name: 1 to 128 letters, digits, '.',
// '_' and '-'.
func IsName(s string) bool { return len(s) <= maxName && consistsOf(s, nameByte) }

func nameByte(b byte) bool {
	return 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9' || b == '-' || b == '_' || b == '.'
}

// consistsOf reports whether s is non-empty and all of its bytes are allowed.
func consistsOf(s string, allowed func(byte) bool) bool {
	for i := range len(s) {
		if !allowed(s[i]) {
			return false
		}
	}
	return s != ""
}

// CheckPrincipal returns an error if s is not a valid principal for a single caller.
func CheckPrincipal(s string) error {
	if strings.HasSuffix(s, "*") {
		return fmt.Errorf("principal %q ends in a wildcard: specify a single principal", s)
	}
	_, err := parsePrincipal(s)
	return err
}

// spiffeScheme is the prefix of every SPIFFE ID.
const spiffeScheme = "spiffe://"

// parsePrincipal parses a principal in a policy: an exact name, or a prefix followed by "*".
// It rejects patterns that can never match or that probably match more than intended.
func parsePrincipal(s string) (Pattern, error) {
	text, star := strings.CutSuffix(s, "*")
	isOnlyPrefix := !star && (text == certPrefix || text == tokenPrefix || strings.HasSuffix(text, "/"))
	var problem string
	switch {
	case strings.Contains(text, "*"):
		problem = "has a misplaced wildcard: * is allowed only at the end"
	case s == "*", s == Anonymous:
	case strings.HasPrefix(text, jwtPrefix):
		problem = jwtPatternProblem(text[len(jwtPrefix):], star)
	case !strings.HasPrefix(text, certPrefix) && !strings.HasPrefix(text, tokenPrefix):
		problem = `must be "anonymous", or begin with "cert:", "token:" or "jwt:"; use "*" to match all callers`
	case isOnlyPrefix:
		problem = fmt.Sprintf("is only a prefix: write %q to match all principals that begin with it", text+"*")
	case strings.HasPrefix(text, certPrefix):
		problem = certPatternProblem(text[len(certPrefix):], star)
	case !star && !IsName(text[len(tokenPrefix):]):
		problem = fmt.Sprintf("has an invalid token name: use at most %d letters, digits, '-', '_' and '.'", maxName)
	}
	if problem != "" {
		return Pattern{}, fmt.Errorf("principal %q %s", s, problem)
	}
	return Pattern{text, star}, nil
}

// certPatternProblem describes what is wrong with a policy's pattern for certificates, or returns
// "". cert follows "cert:", and excludes any final wildcard.
func certPatternProblem(cert string, star bool) string {
	domain, isSPIFFE := strings.CutPrefix(cert, spiffeScheme)
	switch {
	case star && isSPIFFE && domain != "" && !strings.Contains(domain, "/"):
		return fmt.Sprintf("matches other trust domains too: write %q", certPrefix+cert+"/*")
	case star && cert != "" && strings.HasPrefix(spiffeScheme, cert):
		return `matches every trust domain: write "cert:spiffe://DOMAIN/*" for one, or "cert:*" for all certificates`
	case star:
	case isSPIFFE:
		u, err := url.Parse(cert)
		if err != nil {
			return "is not a valid SPIFFE ID"
		}
		if why := spiffeProblem(u); why != "" {
			return "is not a valid workload SPIFFE ID: " + why
		}
	case !isDNSName(cert):
		return `is invalid: it needs a SPIFFE ID or a DNS name after "cert:"`
	}
	return ""
}

// FileError is an error in a hand-written file.
type FileError = userfile.FileError
