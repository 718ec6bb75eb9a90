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

// Verb is what somebody may do with locks of some names, or with the cluster. No verb
// includes another.
type Verb uint8

// The verbs.
const (
	Acquire Verb = iota // take, renew and give back locks
	Read                // look at locks and check tokens
	Watch               // follow changes
	Force               // break what others hold
	Declare             // declare locks, and take that back
	Admin               // change the cluster: members, leadership, backups
	verbs   int  = iota
)

var verbNames = [verbs]string{"acquire", "read", "watch", "force", "declare", "admin"}

// String is the verb's name in a policy.
func (v Verb) String() string { return verbNames[v] }

// VerbNames are the names of all verbs.
func VerbNames() []string { return slices.Clone(verbNames[:]) }

// ParseVerb reads a verb's name.
func ParseVerb(text string) (Verb, error) {
	if i := slices.Index(verbNames[:], text); i >= 0 {
		return Verb(i), nil
	}
	return 0, fmt.Errorf("%q is not a verb: there are %s", text, strings.Join(verbNames[:], ", "))
}

// Operator is the built-in role that may do everything.
const Operator = "operator"

// Pattern matches lock names or principals: one exactly, or all with a prefix. An empty
// prefix matches everything.
type Pattern struct {
	Name   string
	Prefix bool
}

// Matches reports whether a name is one of the pattern's.
func (p Pattern) Matches(name string) bool {
	if p.Prefix {
		return strings.HasPrefix(name, p.Name)
	}
	return name == p.Name
}

func (p Pattern) String() string {
	if p.Prefix {
		return fmt.Sprintf("prefix %q", p.Name)
	}
	return fmt.Sprintf("name %q", p.Name)
}

// Caps bound what one principal may ask for. 0 is no cap.
type Caps struct {
	MaxTTL            time.Duration // of a lease
	MaxLockDelay      time.Duration
	RequestsPerSecond int // without those that renew or give back
	MaxLeases         int // at once
	MaxWaiters        int // requests that wait at once
}

// rule allows verbs for the names of a pattern.
type rule struct {
	pattern Pattern
	allow   [verbs]bool
	text    string // names it in messages
}

type role struct {
	name  string
	rules []*rule
}

type binding struct {
	role       *role
	principals []Pattern
}

type capsOf struct {
	principals []Pattern
	caps       Caps
}

// Policy says what principals may do. What no rule allows is refused. A nil *Policy
// allows everything to everybody, without caps. It never changes; safe for concurrent
// use.
type Policy struct {
	roles    []*role // as in the file: without the built-in one
	bindings []binding
	caps     []capsOf
	hash     string

	mu     sync.RWMutex
	rights map[string]*Rights // by principal
	grants map[string]*grants // by which bindings match: many principals share them
}

// maxPrincipals bounds how many principals' rights are kept at once: certificates can
// name any number of them.
const maxPrincipals = 10_000

// Load reads a policy's file. A mistake in it is a *FileError.
func Load(path string) (*Policy, error) {
	text, err := userfile.ReadWhole(path)
	if err != nil {
		return nil, fmt.Errorf("policy: %w", err)
	}
	p, err := Parse(text)
	return p, inFile(path, err)
}

// inFile adds the path to a *FileError.
func inFile(path string, err error) error {
	if mistake, ok := errors.AsType[*FileError](err); ok {
		mistake.File = path
	}
	return err
}

// Hash tells policies apart: the first 12 hexadecimal digits of the SHA-256 of the
// file's bytes, as sha256sum prints them. A nil policy's is empty.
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

// Roles is the number of roles that the file defines.
func (p *Policy) Roles() int { return len(p.roles) }

// Bindings is the number of its bindings.
func (p *Policy) Bindings() int { return len(p.bindings) }

// unrestricted are the rights that a nil policy gives to everybody.
var unrestricted = &Rights{grants: newGrants([]*role{{name: Operator, rules: []*rule{
	newRule(Pattern{Prefix: true}, verbNames[:], "there is no policy: everybody may do everything")}}})}

// operator is the built-in role.
var operator = &role{name: Operator, rules: []*rule{
	newRule(Pattern{Prefix: true}, verbNames[:], "role operator, which is built in, allows everything")}}

func newRule(of Pattern, allow []string, text string) *rule {
	r := &rule{pattern: of, text: text}
	for _, name := range allow {
		r.allow[slices.Index(verbNames[:], name)] = true
	}
	return r
}

// Of returns a principal's rights. A principal seen before costs no allocation.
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
	principal = strings.Clone(principal) // it may be part of a message
	r = &Rights{principal: principal}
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

// Rights are what one principal may do. They never change; safe for concurrent use.
type Rights struct {
	principal string
	caps      Caps
	*grants
}

// grants are the rules of some roles, made ready for questions.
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

// May reports whether a rule allows the verb for a name. The name of Admin is "". It
// does not allocate.
func (r *Rights) May(verb Verb, name string) bool {
	_, allowed := r.verbs[verb].search(name)
	return allowed
}

// Any reports whether a rule allows the verb for any name that begins with a prefix:
// whether a list or a watch of the prefix makes sense. Its names are for May to filter.
func (r *Rights) Any(verb Verb, prefix string) bool {
	next, ok := r.Next(verb, prefix)
	return ok && strings.HasPrefix(next, prefix)
}

// Next returns the first text, from the given one on, that is an allowed name or
// the beginning of some; false for none. A list goes on there, past the names that
// it may not show.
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

// Allowed returns the names for which a verb is allowed. It does not allocate: do not
// change them.
func (r *Rights) Allowed(verb Verb) []Pattern { return r.verbs[verb] }

// Caps returns the principal's caps.
func (r *Rights) Caps() Caps { return r.caps }

// Check returns nil if the verb is allowed for a name, else a *DeniedError.
func (r *Rights) Check(verb Verb, name string) error {
	if r.May(verb, name) {
		return nil
	}
	return &DeniedError{Principal: r.principal, Verb: verb.String(), Name: name, Rule: r.Why(verb, name)}
}

// CheckAny returns nil if the verb is allowed for any name that begins with a prefix,
// else a *DeniedError.
func (r *Rights) CheckAny(verb Verb, prefix string) error {
	if r.Any(verb, prefix) {
		return nil
	}
	return &DeniedError{Principal: r.principal, Verb: verb.String(), Name: prefix, Prefix: true,
		Rule: r.missing(fmt.Sprintf("%s for names that begin with %q", verb, prefix))}
}

// Why says which rule decides: the first that allows the verb for a name, or what would
// have to.
func (r *Rights) Why(verb Verb, name string) string {
	var near *rule // of that name, and without the verb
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
		return fmt.Sprintf("%s would need to allow %s", near.text, verb)
	case verb == Admin:
		return r.missing(`admin for prefix ""`)
	}
	return r.missing(fmt.Sprintf("%s for %q", verb, name))
}

// missing says where a rule would have to be that allows something.
func (r *Rights) missing(what string) string {
	var names []string
	for _, role := range r.roles {
		if !slices.Contains(names, role.name) {
			names = append(names, role.name)
		}
	}
	switch len(names) {
	case 0:
		return fmt.Sprintf("no role is bound to %s, which would need one that allows %s", r.principal, what)
	case 1:
		return fmt.Sprintf("role %s would need a rule that allows %s", names[0], what)
	}
	return fmt.Sprintf("one of the roles %s would need a rule that allows %s", strings.Join(names, ", "), what)
}

// DeniedError says that a principal may not do something: PERMISSION_DENIED.
type DeniedError struct {
	Principal string
	Verb      string
	Name      string // of the lock; empty for Admin
	Prefix    bool   // all names that begin with Name were asked for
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
		what = "change the cluster, or make a backup"
	}
	return fmt.Sprintf("%s may not %s: %s", e.Principal, what, e.Rule)
}
