package auth

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/distlock/distlock/internal/yamlfile"
)

// Parse reads a policy, strictly: whatever it does not know is a mistake, a *FileError
// with the line. docs/policy.schema.json describes the same file.
func Parse(text []byte) (*Policy, error) {
	content, err := yamlfile.Parse(text, "a policy")
	switch {
	case err != nil:
		return nil, err
	case content == nil:
		return nil, &FileError{Message: "the file is empty: a policy that refuses everything is 'bindings: []'"}
	}
	r := reader{p: &Policy{hash: hashOf(text), rights: make(map[string]*Rights), grants: make(map[string]*grants)}}
	if err := r.policy(content); err != nil {
		return nil, err
	}
	return r.p, nil
}

var wrong, text, shown, eachItem = yamlfile.Wrong, yamlfile.Text, yamlfile.Shown, yamlfile.EachItem

// reader builds a policy from a document's nodes.
type reader struct{ p *Policy }

func (r reader) policy(n *yaml.Node) error {
	f, err := fields(n, "a policy", "roles", "bindings", "caps")
	if err != nil {
		return err
	}
	if f["bindings"] == nil {
		return wrong(n, "there are no bindings: a policy that refuses everything is 'bindings: []'")
	}
	if roles := f["roles"]; roles != nil {
		if err := eachPair(roles, "roles", r.role); err != nil {
			return err
		}
	}
	if err := eachItem(f["bindings"], "bindings", r.binding); err != nil {
		return err
	}
	if caps := f["caps"]; caps != nil {
		return eachItem(caps, "caps", r.capsOf)
	}
	return nil
}

func (r reader) role(key, n *yaml.Node) error {
	name := key.Value
	switch {
	case name == Operator:
		return wrong(key, "role operator is built in and allows everything: give this one another name")
	case !IsName(name):
		return wrong(key, "a role's name has letters, digits, '-', '_' and '.', at most %d, and is %.200q", maxName, name)
	}
	f, err := fields(n, "role "+name, "rules")
	if err != nil {
		return err
	}
	rules := f["rules"]
	if isEmpty(rules) {
		return wrong(key, "role %s has no rules: give it some, or leave it out", name)
	}
	into := &role{name: name}
	r.p.roles = append(r.p.roles, into)
	return eachItem(rules, "rules", func(n *yaml.Node) error {
		of, allow, err := ruleOf(n)
		if err != nil {
			return err
		}
		text := fmt.Sprintf("role %s, rule %d (line %d, %s)", name, len(into.rules)+1, n.Line, of)
		into.rules = append(into.rules, newRule(of, allow, text))
		return nil
	})
}

func ruleOf(n *yaml.Node) (of Pattern, allow []string, err error) {
	f, err := fields(n, "a rule", "name", "prefix", "allow")
	if err != nil {
		return of, nil, err
	}
	name, prefix := f["name"], f["prefix"]
	switch {
	case (name == nil) == (prefix == nil):
		return of, nil, wrong(n, "a rule has either a name or a prefix: the names that it is for")
	case prefix != nil:
		of.Prefix = true
		of.Name, err = text(prefix, "prefix")
		if err == nil && strings.HasSuffix(of.Name, "*") {
			err = wrong(prefix, "prefix %q needs no star: write %q", of.Name, strings.TrimRight(of.Name, "*"))
		}
	default:
		of.Name, err = text(name, "name")
		if err == nil && of.Name == "" {
			err = wrong(name, `no lock has an empty name: for all names write prefix: ""`)
		}
	}
	if err != nil {
		return of, nil, err
	}
	if isEmpty(f["allow"]) {
		return of, nil, wrong(n, "a rule without a verb allows nothing: allow some of %s", strings.Join(verbNames[:], ", "))
	}
	err = eachItem(f["allow"], "allow", func(n *yaml.Node) error {
		word, err := text(n, "a verb")
		if err != nil {
			return err
		}
		verb, err := ParseVerb(word)
		switch {
		case err != nil:
			return wrong(n, "%v", err)
		case slices.Contains(allow, word):
			return wrong(n, "%s is there twice", word)
		case verb == Admin && of != Pattern{Prefix: true}:
			return wrong(n, `admin is about the cluster, not about names: allow it in a rule with prefix: ""`)
		}
		allow = append(allow, word)
		return nil
	})
	return of, allow, err
}

func (r reader) binding(n *yaml.Node) error {
	f, err := fields(n, "a binding", "role", "principals")
	if err != nil {
		return err
	}
	if f["role"] == nil {
		return wrong(n, "a binding needs a role")
	}
	name, err := text(f["role"], "role")
	if err != nil {
		return err
	}
	b := binding{role: operator}
	if name != Operator {
		i := slices.IndexFunc(r.p.roles, func(of *role) bool { return of.name == name })
		if i < 0 {
			return wrong(f["role"], "there is no role %q: define it under roles, or bind operator, which is built in", name)
		}
		b.role = r.p.roles[i]
	}
	if b.principals, err = principals(n, f["principals"], "a binding"); err != nil {
		return err
	}
	r.p.bindings = append(r.p.bindings, b)
	return nil
}

func principals(of, n *yaml.Node, what string) (list []Pattern, err error) {
	if isEmpty(n) {
		return nil, wrong(of, `%s needs principals, for example ["cert:alice", "token:ci"]`, what)
	}
	err = eachItem(n, "principals", func(n *yaml.Node) error {
		s, err := text(n, "a principal")
		if err != nil {
			return err
		}
		p, err := parsePrincipal(s)
		if err != nil {
			return wrong(n, "%v", err)
		}
		list = append(list, p)
		return nil
	})
	return list, err
}

func (r reader) capsOf(n *yaml.Node) error {
	f, err := fields(n, "an entry of caps", "principals", "max-ttl", "max-lock-delay", "max-leases", "max-waiters", "requests-per-second")
	if err != nil {
		return err
	}
	var c capsOf
	if c.principals, err = principals(n, f["principals"], "an entry of caps"); err != nil {
		return err
	}
	if err := cmp.Or(
		duration(f, "max-ttl", &c.caps.MaxTTL),
		duration(f, "max-lock-delay", &c.caps.MaxLockDelay),
		count(f, "max-leases", &c.caps.MaxLeases),
		count(f, "max-waiters", &c.caps.MaxWaiters),
		count(f, "requests-per-second", &c.caps.RequestsPerSecond),
	); err != nil {
		return err
	}
	r.p.caps = append(r.p.caps, c)
	return nil
}

// aDuration is the form of a duration: Go knows more of them.
var aDuration = regexp.MustCompile(`^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$`)

func duration(f map[string]*yaml.Node, name string, to *time.Duration) error {
	n := f[name]
	if n == nil {
		return nil
	}
	d, err := time.ParseDuration(n.Value)
	if n.Kind != yaml.ScalarNode || n.Tag != "!!str" || !aDuration.MatchString(n.Value) || err != nil || d <= 0 {
		return wrong(n, "%s must be a time above 0 such as 500ms, 30s or 1h, and is %s", name, shown(n))
	}
	*to = d
	return nil
}

// maxCount bounds a cap.
const maxCount = 1_000_000_000

func count(f map[string]*yaml.Node, name string, to *int) error {
	n := f[name]
	if n == nil {
		return nil
	}
	i, err := strconv.Atoi(n.Value)
	if n.Kind != yaml.ScalarNode || n.Tag != "!!int" || err != nil || i < 1 || i > maxCount {
		return wrong(n, "%s must be a number from 1 to %d, and is %s: leave it out for no cap", name, maxCount, shown(n))
	}
	*to = i
	return nil
}

// isEmpty reports whether a list is missing or has no items.
func isEmpty(n *yaml.Node) bool {
	return n == nil || n.Kind == yaml.SequenceNode && len(n.Content) == 0
}

// fields reads a mapping with some of the keys that are known.
func fields(n *yaml.Node, what string, known ...string) (map[string]*yaml.Node, error) {
	f := make(map[string]*yaml.Node)
	err := eachPair(n, what, func(key, value *yaml.Node) error {
		if !slices.Contains(known, key.Value) {
			return wrong(key, "%s has no key %q: it may have %s", what, key.Value, strings.Join(known, ", "))
		}
		f[key.Value] = value
		return nil
	})
	return f, err
}

// eachPair calls do for each key of a mapping.
func eachPair(n *yaml.Node, what string, do func(key, value *yaml.Node) error) error {
	for pair, err := range yamlfile.Pairs(n, what) {
		if err != nil {
			return err
		}
		if err := do(pair.Key, pair.Value); err != nil {
			return err
		}
	}
	return nil
}
