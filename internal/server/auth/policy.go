package auth

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock/internal/userfile"
)

// Verb is a class of operations on locks or on the cluster. No verb implies another.
type Verb uint8

// The verbs.
const (
	Acquire Verb = iota // acquire, renew and release locks
	Read                // inspect locks and check fencing tokens
	Watch               // watch for changes
	Force               // break locks held by others
	Declare             // declare and undeclare locks
	Admin               // change the cluster: members, leadership, backups
	verbs   int  = iota
)

var verbNames = [verbs]string{"acquire", "read", "watch", "force", "declare", "admin"}

// String returns the verb's name as written in a policy.
func (v Verb) String() string { return verbNames[v] }

// VerbNames returns the names of all verbs.
func VerbNames() []string { return slices.Clone(verbNames[:]) }

// ParseVerb parses a verb name.
func ParseVerb(text string) (Verb, error) {
	if i := slices.Index(verbNames[:], text); i >= 0 {
		return Verb(i), nil
	}
	return 0, fmt.Errorf("%q is not a verb: use one of %s", text, strings.Join(verbNames[:], ", "))
}

// Operator is the built-in role that may do everything.
const Operator = "operator"

// Pattern matches lock names or principals: one exactly, or all with a prefix. An empty
// prefix matches everything.
type Pattern struct {
	Name   string
	Prefix bool
}

// Matches reports whether name matches the pattern.
func (p Pattern) Matches(name string) bool {
	if p.Prefix {
		return strings.HasPrefix(name, p.Name)
	}
	return name == p.Name
}

// covers reports whether p matches every name that other matches.
func (p Pattern) covers(other Pattern) bool {
	return p.Matches(other.Name) && (p.Prefix || !other.Prefix)
}

func (p Pattern) String() string {
	if p.Prefix {
		return fmt.Sprintf("prefix %q", p.Name)
	}
	return fmt.Sprintf("name %q", p.Name)
}

// Caps are per-principal limits. Zero means no limit.
type Caps struct {
	MaxTTL            time.Duration // maximum lease TTL
	MaxLockDelay      time.Duration
	MaxHoldAtLeast    time.Duration // longest minimum hold time
	RequestsPerSecond int           // excludes renewals and releases
	MaxLeases         int           // concurrent leases
	MaxLocks          int           // locks that are held, waited for or kept closed
	MaxWaiters        int           // concurrent waiting requests
}

// rule allows verbs for the names that match a pattern.
type rule struct {
	pattern Pattern
	allow   [verbs]bool
	text    string // identifies the rule in messages
}

type role struct {
	name  string
	rules []*rule
}

type binding struct {
	role       *role
	principals []Pattern
}

type capsEntry struct {
	principals []Pattern
	caps       Caps
	line       int
}

// HoldLimit is the maximum hold time of the locks that match a pattern.
type HoldLimit struct {
	Pattern Pattern
	Max     time.Duration // 0 for none
	Line    int           // in the policy file
}

// Policy defines what principals may do. Anything that no rule allows is denied. A nil
// *Policy allows everything and has no caps. A Policy is immutable and safe for concurrent
// use.
type Policy struct {
	roles    []*role // defined in the file; excludes the built-in role
	bindings []binding
	caps     []capsEntry
	limits   []HoldLimit
	mistakes []error
	mentions []mention
	hash     string

	mu     sync.RWMutex
	rights map[string]*Rights // by principal
	grants map[string]*grants // by the set of matching bindings; shared among principals
}

// maxPrincipals limits the size of the rights cache, because certificates can name any
// number of principals.
const maxPrincipals = 10_000

// Load reads a policy file. Invalid content yields a *FileError.
func Load(path string) (*Policy, error) {
	text, err := userfile.ReadWhole(path)
	if err != nil {
		return nil, fmt.Errorf("policy: %w", err)
	}
	p, err := Parse(text)
	if err != nil {
		return nil, withPath(path, err)
	}
	for _, mistake := range p.mistakes {
		withPath(path, mistake)
	}
	return p, nil
}

// Mistakes returns a *FileError for each valid pattern that probably does not match what its author
// meant. They do not fail Parse, so that a server can start with any policy that it once accepted.
func (p *Policy) Mistakes() []error {
	if p == nil {
		return nil
	}
	return p.mistakes
}

// MissingCaps returns a *FileError for each caps entry that limits how long a stopped client blocks
// a lock, but lets it exceed that limit with a minimum hold time. path names the policy's file.
func (p *Policy) MissingCaps(path string) (warnings []error) {
	for i, c := range p.caps {
		limitsBlocking := c.caps.MaxTTL > 0 || c.caps.MaxLockDelay > 0
		if limitsBlocking && c.caps.MaxHoldAtLeast == 0 && !p.limitsEveryHold(i) {
			warnings = append(warnings, &FileError{File: path, Line: c.line,
				Message: "this entry caps the TTL or lock-delay, but a minimum hold time can keep a lock closed for a year: add max-hold-at-least"})
		}
	}
	return warnings
}

// limitsEveryHold reports whether the policy has a max-hold for every lock that the principals of
// a caps entry may acquire.
func (p *Policy) limitsEveryHold(entry int) bool {
	for _, b := range p.bindings {
		if !slices.ContainsFunc(b.principals, func(bound Pattern) bool { return p.capsMayApply(entry, bound) }) {
			continue
		}
		for _, r := range b.role.rules {
			isLimited := slices.ContainsFunc(p.limits, func(l HoldLimit) bool { return l.Pattern.covers(r.pattern) })
			if r.allow[Acquire] && !isLimited {
				return false
			}
		}
	}
	return len(p.limits) > 0
}

// capsMayApply reports whether a caps entry can be the first that matches one of the principals.
func (p *Policy) capsMayApply(entry int, principals Pattern) bool {
	coversAll := func(capped Pattern) bool { return capped.covers(principals) }
	for _, earlier := range p.caps[:entry] {
		if slices.ContainsFunc(earlier.principals, coversAll) {
			return false
		}
	}
	return slices.ContainsFunc(p.caps[entry].principals, coversAll) || slices.ContainsFunc(p.caps[entry].principals, principals.covers)
}

// withPath adds the path to a *FileError.
func withPath(path string, err error) error {
	if fileErr, ok := errors.AsType[*FileError](err); ok {
		fileErr.File = path
	}
	return err
}

// Hash identifies the policy: it returns the first 12 hex digits of the file's SHA-256, as
// printed by sha256sum. It returns "" for a nil policy.
func (p *Policy) Hash() string {
	if p == nil {
		return ""
	}
	return p.hash
}

func hashOf(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:6])
}

// Roles returns the number of roles that the file defines.
func (p *Policy) Roles() int { return len(p.roles) }

// Bindings returns the number of bindings.
func (p *Policy) Bindings() int { return len(p.bindings) }

// HoldLimits returns the number of maximum hold times.
func (p *Policy) HoldLimits() int { return len(p.limits) }

// unrestricted holds the rights that a nil policy gives to every caller.
var unrestricted = &Rights{grants: newGrants([]*role{{name: Operator, rules: []*rule{
	newRule(Pattern{Prefix: true}, verbNames[:], "no policy is configured, so everything is allowed")}}})}

// operator is the built-in role.
var operator = &role{name: Operator, rules: []*rule{
	newRule(Pattern{Prefix: true}, verbNames[:], "the built-in operator role allows everything")}}

func newRule(pattern Pattern, allow []string, text string) *rule {
	r := &rule{pattern: pattern, text: text}
	for _, name := range allow {
		r.allow[slices.Index(verbNames[:], name)] = true
	}
	return r
}

// Of returns a principal's rights. It does not allocate for a cached principal.
func (p *Policy) Of(principal string) *Rights {
	if p == nil {
		return unrestricted
	}
	p.mu.RLock()
	r := p.rights[principal]
	p.mu.RUnlock()
	if r != nil {
		return r
	}
	principal = strings.Clone(principal) // it may point into a larger message
	r = &Rights{principal: principal, limits: p.limits}
	var roles []*role
	key := make([]byte, len(p.bindings))
	for i, b := range p.bindings {
		if matchesAny(b.principals, principal) {
			roles = append(roles, b.role)
			key[i] = 1
		}
	}
	for _, c := range p.caps {
		if matchesAny(c.principals, principal) {
			r.caps = c.caps
			break
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.grants = p.grants[string(key)]; r.grants == nil {
		r.grants = newGrants(roles)
		p.grants[string(key)] = r.grants
	}
	if len(p.rights) >= maxPrincipals {
		clear(p.rights)
		clear(p.grants)
	}
	p.rights[principal] = r
	return r
}

func matchesAny(patterns []Pattern, principal string) bool {
	return slices.ContainsFunc(patterns, func(p Pattern) bool { return p.Matches(principal) })
}

// Rights describes what one principal may do. It is immutable and safe for concurrent use.
type Rights struct {
	principal string
	caps      Caps
	limits    []HoldLimit // the same for every principal
	*grants
}

// grants holds the rules of a set of roles, indexed for lookup.
type grants struct {
	roles []*role
	verbs [verbs]patterns
}

// patterns are the names for which one verb is allowed. They are sorted by name and none
// covers another, so only the last one that is not after a name can match it.
type patterns []Pattern

func newGrants(roles []*role) *grants {
	g := &grants{roles: roles}
	for v := range g.verbs {
		isPrefix := make(map[string]bool) // by name; a prefix covers the equal exact name
		for _, role := range roles {
			for _, r := range role.rules {
				if r.allow[v] {
					isPrefix[r.pattern.Name] = isPrefix[r.pattern.Name] || r.pattern.Prefix
				}
			}
		}
		for _, name := range slices.Sorted(maps.Keys(isPrefix)) {
			if _, covered := g.verbs[v].search(name); !covered {
				g.verbs[v] = append(g.verbs[v], Pattern{name, isPrefix[name]})
			}
		}
	}
	return g
}

// search returns the index of the first pattern that is not before name, and whether
// any pattern matches name.
func (p patterns) search(name string) (i int, matched bool) {
	i, found := slices.BinarySearchFunc(p, name, func(p Pattern, name string) int { return strings.Compare(p.Name, name) })
	return i, found || i > 0 && p[i-1].Matches(name)
}

// May reports whether a rule allows the verb for name. For Admin, pass "". It does not
// allocate.
func (r *Rights) May(verb Verb, name string) bool {
	_, allowed := r.verbs[verb].search(name)
	return allowed
}

// Any reports whether a rule allows the verb for any name that begins with prefix, that is,
// whether listing or watching the prefix can return anything. Filter the results with May.
func (r *Rights) Any(verb Verb, prefix string) bool {
	next, ok := r.Next(verb, prefix)
	return ok && strings.HasPrefix(next, prefix)
}

// Next returns the first allowed name or prefix that sorts at or after from, or false if
// there is none. A listing resumes there to skip the names that it may not show.
func (r *Rights) Next(verb Verb, from string) (string, bool) {
	p := r.verbs[verb]
	switch i, allowed := p.search(from); {
	case allowed:
		return from, true
	case i < len(p):
		return p[i].Name, true
	}
	return "", false
}

// Allowed returns the patterns for which the verb is allowed. It does not allocate, and the
// caller must not modify the result.
func (r *Rights) Allowed(verb Verb) []Pattern { return r.verbs[verb] }

// Caps returns the principal's caps.
func (r *Rights) Caps() Caps { return r.caps }

// HoldLimit returns the shortest maximum hold time that matches any of the locks, or the zero
// value. It does not allocate.
func (r *Rights) HoldLimit(names ...string) (shortest HoldLimit) {
	for _, limit := range r.limits {
		if (shortest.Max == 0 || limit.Max < shortest.Max) && slices.ContainsFunc(names, limit.Pattern.Matches) {
			shortest = limit
		}
	}
	return shortest
}

// Check returns a *DeniedError unless the verb is allowed for name.
func (r *Rights) Check(verb Verb, name string) error {
	if r.May(verb, name) {
		return nil
	}
	return &DeniedError{Principal: r.principal, Verb: verb.String(), Name: name, Rule: r.Why(verb, name)}
}

// CheckAny returns a *DeniedError unless the verb is allowed for some name that begins with
// prefix.
func (r *Rights) CheckAny(verb Verb, prefix string) error {
	if r.Any(verb, prefix) {
		return nil
	}
	what := verb.String()
	if prefix != "" {
		what += fmt.Sprintf(" for names that begin with %q", prefix)
	}
	return &DeniedError{Principal: r.principal, Verb: verb.String(), Name: prefix, Prefix: true, Rule: r.missingRule(what)}
}

// Why explains a decision. It names the first rule that allows the verb for name, or
// describes the rule that is missing.
func (r *Rights) Why(verb Verb, name string) string {
	var near *rule // matches the name but lacks the verb
	for _, role := range r.roles {
		for _, rule := range role.rules {
			switch {
			case !rule.pattern.Matches(name):
			case rule.allow[verb]:
				return rule.text
			case near == nil && (verb != Admin || rule.pattern.Prefix && rule.pattern.Name == ""):
				near = rule
			}
		}
	}
	switch {
	case near != nil:
		return fmt.Sprintf("%s does not allow %s", near.text, verb)
	case verb == Admin:
		return r.missingRule("admin for all names")
	}
	return r.missingRule(fmt.Sprintf("%s for %q", verb, name))
}

// missingRule says that none of the principal's roles allows what.
func (r *Rights) missingRule(what string) string {
	var names []string
	for _, role := range r.roles {
		if !slices.Contains(names, role.name) {
			names = append(names, role.name)
		}
	}
	switch len(names) {
	case 0:
		return fmt.Sprintf("no role is bound to %s", r.principal)
	case 1:
		return fmt.Sprintf("role %s has no rule that allows %s", names[0], what)
	}
	return fmt.Sprintf("roles %s have no rule that allows %s", strings.Join(names, ", "), what)
}

// DeniedError reports that the policy denies a request. It maps to PERMISSION_DENIED.
type DeniedError struct {
	Principal string
	Verb      string
	Name      string // the lock's name; empty for Admin
	Prefix    bool   // the request covered all names that begin with Name
	Rule      string // the rule that would have to allow it
}

// Error implements error.
func (e *DeniedError) Error() string {
	what := fmt.Sprintf("%s %q", e.Verb, e.Name)
	switch {
	case e.Prefix && e.Name == "":
		what = e.Verb + " any lock"
	case e.Prefix:
		what = fmt.Sprintf("%s any lock whose name begins with %q", e.Verb, e.Name)
	case e.Verb == Admin.String():
		what = "change the cluster or make a backup"
	}
	text := fmt.Sprintf("%s may not %s: %s", e.Principal, what, e.Rule)
	if e.Principal == Anonymous {
		text += "; no credentials were sent, so use a client certificate or a bearer token (DISTLOCK_TOKEN_FILE or DISTLOCK_BEARER_TOKEN)"
	}
	return text
}
