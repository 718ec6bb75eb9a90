package auth

import (
	"fmt"
	"net/url"
	"strings"
)

// Verifier resolves a JWT to an identity. Its errors are of type *AuthError.
type Verifier interface {
	Verify(token string) (Identity, error)
	// IsCostly reports whether Verify may have to check the token's signature.
	IsCostly(token string) bool
}

// noIssuers is the Verifier of a server without an issuers file.
type noIssuers struct{}

func (noIssuers) Verify(string) (Identity, error) {
	return Identity{}, &AuthError{Reason: TokenUnknown, Check: "issuer", Message: "this server accepts no JWTs: start it with --issuers"}
}

func (noIssuers) IsCostly(string) bool { return false }

// looksLikeJWT reports whether a token has three parts, of which the first may be base64 of "{".
func looksLikeJWT(token string) bool {
	return strings.HasPrefix(token, "e") && strings.Count(token, ".") == 2
}

// JWTPrincipal returns jwt:ISSUER:SUBJECT, with the subject escaped.
func JWTPrincipal(issuer, subject string) string {
	return jwtPrefix + issuer + ":" + escapeSubject(subject)
}

// escapeSubject percent-encodes '%', '*' and everything but visible ASCII. The result is safe in
// gRPC headers, logs and terminals, a policy can name it exactly, and no two subjects share it.
func escapeSubject(subject string) string {
	var out strings.Builder
	for _, b := range []byte(subject) {
		if b <= ' ' || b > '~' || b == '%' || b == '*' {
			fmt.Fprintf(&out, "%%%02X", b)
		} else {
			out.WriteByte(b)
		}
	}
	return out.String()
}

// jwtPatternProblem describes what is wrong with a policy's pattern for JWT principals, or returns
// "". rest follows "jwt:", and excludes any final wildcard.
func jwtPatternProblem(rest string, star bool) string {
	issuer, subject, hasSubject := strings.Cut(rest, ":")
	plain, err := url.PathUnescape(subject)
	if err != nil {
		plain = subject
	}
	switch {
	case star && rest == "":
	case !IsName(issuer):
		return "must have the form jwt:NAME:SUBJECT, with a name from the issuers file"
	case star && !hasSubject:
		return fmt.Sprintf("matches other issuers too: write %q", jwtPrefix+issuer+":*")
	case !star && subject == "":
		return fmt.Sprintf("has no subject: write %q to match all of the issuer's subjects", jwtPrefix+issuer+":*")
	case escapeSubject(plain) != subject:
		return fmt.Sprintf("can never match, because subjects are percent-encoded: write the subject as %q", escapeSubject(plain))
	}
	return ""
}
