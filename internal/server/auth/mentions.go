package auth

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// mention is a principal, or a pattern for principals, in a policy's bindings or caps.
type mention struct {
	text    string
	line    int
	pattern Pattern
}

// Sources describes the credentials that a server accepts.
type Sources struct {
	ClientCA     bool     // it verifies client certificates with a CA that may sign any name
	TrustDomains []string // the SPIFFE trust domains whose certificates it verifies with their own CAs
	Tokens       []TokenEntry
	Issuers      []string // their names
}

// Unmatched returns a *FileError for each principal in the policy that no caller can have, given
// the server's sources. It reports a cause that several principals share only once. path names the policy's file.
func (p *Policy) Unmatched(path string, s Sources, now time.Time) (warnings []error) {
	reported := make(map[string]bool)
	for _, m := range p.mentions {
		if cause := s.whyUnmatched(m.pattern, now); cause != "" && !reported[cause] {
			reported[cause] = true
			warnings = append(warnings, &FileError{File: path, Line: m.line, Message: fmt.Sprintf("%q matches no caller, because %s", m.text, cause)})
		}
	}
	return warnings
}

// Binds reports whether a binding gives the principal a role.
func (p *Policy) Binds(principal string) bool { return len(p.Of(principal).roles) > 0 }

// whyUnmatched returns why no caller can match a pattern and what to do, or "" if one can.
func (s Sources) whyUnmatched(p Pattern, now time.Time) string {
	switch {
	case strings.HasPrefix(p.Name, certPrefix):
		return s.whyNoCertificate(p)
	case strings.HasPrefix(p.Name, tokenPrefix):
		return s.whyNoToken(p, now)
	case strings.HasPrefix(p.Name, jwtPrefix):
		return s.whyNoIssuer(p)
	}
	return ""
}

// overlaps reports whether p matches any name that begins with prefix.
func (p Pattern) overlaps(prefix string) bool {
	return strings.HasPrefix(p.Name, prefix) || p.Matches(prefix)
}

func (s Sources) whyNoCertificate(p Pattern) string {
	inDomain := func(domain string) bool { return p.overlaps(certPrefix + spiffeScheme + domain + "/") }
	switch {
	case s.ClientCA, slices.ContainsFunc(s.TrustDomains, inDomain):
		return ""
	case len(s.TrustDomains) > 0:
		return "it is in no listed trust domain: add its domain to tls-trust-domain, or set tls-client-ca"
	}
	return "the server verifies no client certificates: set tls-client-ca, along with tls-cert and tls-key, and do not set tls-client-auth to none"
}

func (s Sources) whyNoToken(p Pattern, now time.Time) string {
	matches := func(e TokenEntry) bool { return p.Matches(e.Principal()) }
	name := strings.TrimPrefix(p.Name, tokenPrefix)
	if p.Prefix {
		name += "*"
	}
	switch {
	case slices.ContainsFunc(s.Tokens, func(e TokenEntry) bool { return matches(e) && !e.Expired(now) }):
		return ""
	case slices.ContainsFunc(s.Tokens, matches):
		return fmt.Sprintf("every token named %s has expired: add one with 'distlock token new NAME --rotate --tokens FILE', or remove the principal", name)
	case len(s.Tokens) == 0:
		return "the server has no tokens: create one with 'distlock token new NAME --tokens FILE', and set tokens to that file"
	}
	return fmt.Sprintf("no token is named %s: correct or remove the principal, or run 'distlock token new NAME --tokens FILE'", name)
}

func (s Sources) whyNoIssuer(p Pattern) string {
	switch {
	case slices.ContainsFunc(s.Issuers, func(name string) bool { return p.overlaps(jwtPrefix + name + ":") }):
		return ""
	case len(s.Issuers) == 0:
		return "the server accepts no JWTs: set issuers to a file that lists the issuer"
	}
	name, _, _ := strings.Cut(strings.TrimPrefix(p.Name, jwtPrefix), ":")
	return fmt.Sprintf("no issuer is named %s: use one of %s, or add it to the issuers file", name, strings.Join(s.Issuers, ", "))
}
