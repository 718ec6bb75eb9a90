package auth

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/distlock/distlock/internal/test/kit/explore"
)

const example = `
roles:
  orders: {rules: [{prefix: "orders/", allow: [acquire, read, watch]}, {name: "config", allow: [read]}]}
  breaker: {rules: [{prefix: "orders/", allow: [force]}, {name: "config", allow: [force]}]}
bindings:
  - {role: orders, principals: ["cert:alice", "cert:spiffe://prod/*"]}
  - {role: breaker, principals: ["token:oncall"]}
  - {role: operator, principals: ["cert:ops"]}
caps:
  - {principals: ["cert:alice"], max-ttl: 1m, max-lock-delay: 10s, requests-per-second: 1000, max-leases: 7, max-waiters: 3}
  - {principals: ["cert:*"], requests-per-second: 5}
`

func parse(t testing.TB, text string) *Policy {
	t.Helper()
	p, err := Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestMay(t *testing.T) {
	p := parse(t, example)
	for _, c := range []struct {
		principal string
		verb      Verb
		name      string
		want      bool
	}{
		{"cert:alice", Acquire, "orders/42", true},
		{"cert:alice", Acquire, "orders/", true},
		{"cert:alice", Acquire, "orders", false},
		{"cert:alice", Acquire, "orders0", false},
		{"cert:alice", Acquire, "orders.", false},
		{"cert:alice", Acquire, "xorders/42", false},
		{"cert:alice", Acquire, "config", false},
		{"cert:alice", Read, "config", true},
		{"cert:alice", Read, "configs", false},
		{"cert:alice", Read, "confi", false},
		{"cert:alice", Read, "", false},
		{"cert:alice", Force, "orders/42", false},
		{"cert:alice", Admin, "", false},
		{"cert:alicex", Acquire, "orders/42", false},
		{"cert:alic", Acquire, "orders/42", false},
		{"token:alice", Acquire, "orders/42", false},
		{"cert:spiffe://prod/api", Acquire, "orders/42", true},
		{"cert:spiffe://prod/", Acquire, "orders/42", true},
		{"cert:spiffe://prod", Acquire, "orders/42", false},
		{"cert:spiffe://prod-2/api", Acquire, "orders/42", false},
		{"cert:spiffe://prod0", Acquire, "orders/42", false},
		{Anonymous, Read, "config", false},
		{"", Read, "config", false},
		{"cert:ops", Admin, "", true},
		{"cert:ops", Force, "anything", true},
		{"cert:ops", Declare, "", true},
	} {
		for range 2 { // the second run hits the cache
			r := p.Of(c.principal)
			if got := r.May(c.verb, c.name); got != c.want {
				t.Errorf("%s %s %q: %v", c.principal, c.verb, c.name, got)
			}
			var denied *DeniedError
			if err := r.Check(c.verb, c.name); c.want != (err == nil) || !c.want && !errors.As(err, &denied) {
				t.Errorf("%s %s %q: %v", c.principal, c.verb, c.name, err)
			}
		}
	}
}

func TestNilPolicyAllowsEverything(t *testing.T) {
	var p *Policy
	r := p.Of("cert:eve")
	for v := range Verb(verbs) {
		if !r.May(v, "x") || !r.May(v, "") || !r.Any(v, "x") || r.Check(v, "x") != nil {
			t.Errorf("%s is denied", v)
		}
	}
	if got := r.Allowed(Force); !slices.Equal(got, []Pattern{{"", true}}) {
		t.Error(got)
	}
	if r.Caps() != (Caps{}) || p.Hash() != "" || !strings.Contains(r.Why(Acquire, "x"), "no policy") {
		t.Error(r.Caps(), p.Hash(), r.Why(Acquire, "x"))
	}
}

func TestAny(t *testing.T) {
	p := parse(t, example)
	for _, c := range []struct {
		verb   Verb
		prefix string
		want   bool
	}{
		{Watch, "", true}, {Watch, "o", true}, {Watch, "orders", true}, {Watch, "orders/", true}, {Watch, "orders/42", true},
		{Watch, "orders0", false}, {Watch, "p", false}, {Watch, "config", false},
		{Read, "conf", true}, {Read, "config", true}, {Read, "config/", false},
		{Force, "", false},
	} {
		r := p.Of("cert:alice")
		if got := r.Any(c.verb, c.prefix); got != c.want {
			t.Errorf("%s %q: %v", c.verb, c.prefix, got)
		}
		var denied *DeniedError
		err := r.CheckAny(c.verb, c.prefix)
		if c.want != (err == nil) || !c.want && (!errors.As(err, &denied) || !denied.Prefix || !strings.Contains(err.Error(), "any lock")) {
			t.Errorf("%s %q: %v", c.verb, c.prefix, err)
		}
	}
}

func TestForce(t *testing.T) {
	p := parse(t, example)
	for principal, want := range map[string][]Pattern{
		"token:oncall": {{"config", false}, {"orders/", true}},
		"cert:ops":     {{"", true}},
		"cert:alice":   nil,
	} {
		if got := p.Of(principal).Allowed(Force); !slices.Equal(got, want) {
			t.Errorf("%s: %v", principal, got)
		}
	}
}

func TestCaps(t *testing.T) {
	p := parse(t, example)
	for principal, want := range map[string]Caps{
		"cert:alice": {MaxTTL: time.Minute, MaxLockDelay: 10 * time.Second, RequestsPerSecond: 1000, MaxLeases: 7, MaxWaiters: 3},
		"cert:bob":   {RequestsPerSecond: 5},
		"token:ci":   {},
	} {
		if got := p.Of(principal).Caps(); got != want {
			t.Errorf("%s: %v", principal, got)
		}
	}
}

func TestShortestHoldLimitApplies(t *testing.T) {
	p := parse(t, example+`locks:
  - {prefix: "a/", max-hold: 1h}
  - {prefix: "a/long/", max-hold: 2h}
  - {name: "a/short", max-hold: 1m}
  - {name: "b", max-hold: 5m}
`)
	for names, want := range map[string]time.Duration{
		"a": 0, "bb": 0, "a/1": time.Hour, "a/long/1": time.Hour, "a/short": time.Minute, "a/shorter": time.Hour,
		"c a/1": time.Hour, "a/1 b c": 5 * time.Minute, "b a/short": time.Minute,
	} {
		for _, principal := range []string{"cert:alice", "cert:ops"} {
			if got := p.Of(principal).HoldLimit(strings.Fields(names)...); got.Max != want {
				t.Errorf("%s, %s: %+v, want %v", principal, names, got, want)
			}
		}
	}
}

func TestWhy(t *testing.T) {
	p := parse(t, example+`
  - {principals: ["token:both"]}
`)
	p2 := parse(t, "roles:\n  a: {rules: [{name: x, allow: [read]}]}\n  b: {rules: [{name: y, allow: [read]}]}\n"+
		"bindings: [{role: a, principals: ['*']}, {role: b, principals: ['*']}, {role: b, principals: ['*']}]\n")
	for _, c := range []struct {
		p         *Policy
		principal string
		verb      Verb
		name      string
		want      string
	}{
		{p, "cert:alice", Acquire, "orders/1", `role orders, rule 1 (line 3, prefix "orders/")`},
		{p, "cert:alice", Read, "config", `role orders, rule 2 (line 3, name "config")`},
		{p, "cert:alice", Force, "orders/1", `role orders, rule 1 (line 3, prefix "orders/") does not allow force`},
		{p, "cert:alice", Acquire, "x", `role orders has no rule that allows acquire for "x"`},
		{p, "cert:alice", Admin, "", `role orders has no rule that allows admin for all names`},
		{p, "cert:ops", Admin, "", `the built-in operator role allows everything`},
		{p, "token:ci", Acquire, "x", `no role is bound to token:ci`},
		{p2, "token:ci", Acquire, "z", `roles a, b have no rule that allows acquire for "z"`},
	} {
		r := c.p.Of(c.principal)
		if got := r.Why(c.verb, c.name); got != c.want {
			t.Errorf("%s %s %q: %s", c.principal, c.verb, c.name, got)
		}
		if err := r.Check(c.verb, c.name); err != nil {
			want := fmt.Sprintf("%s may not %s %q: %s", c.principal, c.verb, c.name, c.want)
			if c.verb == Admin {
				want = fmt.Sprintf("%s may not change the cluster or make a backup: %s", c.principal, c.want)
			}
			if err.Error() != want {
				t.Errorf("%v\nwant %s", err, want)
			}
		}
	}
}

func TestLoad(t *testing.T) {
	path := filepath.Join(t.TempDir(), "policy.yaml")
	writeFile(t, path, example)
	p, err := Load(path)
	if err != nil || p.Roles() != 2 || p.Bindings() != 3 || len(p.Hash()) != 12 || p.Hash() != parse(t, example).Hash() {
		t.Fatal(p, err)
	}
	if parse(t, example+"#").Hash() == p.Hash() {
		t.Error("two files have the same hash")
	}
	writeFile(t, path, "bindings: [{role: nobody, principals: [anonymous]}]\n")
	var fileErr *FileError
	p, err = Load(path)
	if p != nil || !errors.As(err, &fileErr) || err.Error() != path+`:1: unknown role "nobody": define it under roles, or use the built-in operator role` {
		t.Error(p, err)
	}
	if p, err := Load(path + "x"); p != nil || !errors.Is(err, os.ErrNotExist) {
		t.Error(p, err)
	}
}

// TestRightsCacheIsLimited checks that many distinct principals do not exhaust memory.
func TestRightsCacheIsLimited(t *testing.T) {
	p := parse(t, example)
	for i := range 2*maxPrincipals + 1 {
		p.Of("cert:spiffe://prod/" + strconv.Itoa(i))
	}
	if n := len(p.rights); n > maxPrincipals {
		t.Errorf("%d principals are cached", n)
	}
	if n := len(p.grants); n > 1 {
		t.Errorf("%d sets of grants for one set of bindings", n)
	}
	if !p.Of("cert:spiffe://prod/1").May(Acquire, "orders/1") {
		t.Error("denied after the cache was cleared")
	}
}

// model is a naive reference implementation of docs/policy.md that checks rule by rule.
type model struct {
	rules    map[string][]modelRule
	bindings []modelBinding
}

type modelRule struct {
	text   string
	prefix bool
	verbs  []string
}

type modelBinding struct {
	role       string
	principals []string
}

func (j model) boundRoles(principal string) (roles []string) {
	for _, b := range j.bindings {
		for _, p := range b.principals {
			begin, star := p, false
			if p[len(p)-1] == '*' {
				begin, star = p[:len(p)-1], true
			}
			if principal == begin && !star || star && len(principal) >= len(begin) && principal[:len(begin)] == begin {
				roles = append(roles, b.role)
			}
		}
	}
	return roles
}

// any reports whether a rule bound to the principal allows the verb and satisfies ok.
func (j model) any(principal, verb string, ok func(modelRule) bool) bool {
	for _, role := range j.boundRoles(principal) {
		if role == "operator" && ok(modelRule{"", true, nil}) {
			return true
		}
		for _, r := range j.rules[role] {
			for _, v := range r.verbs {
				if v == verb && ok(r) {
					return true
				}
			}
		}
	}
	return false
}

func (j model) may(principal, verb, name string) bool {
	return j.any(principal, verb, func(r modelRule) bool {
		if r.prefix {
			return len(name) >= len(r.text) && name[:len(r.text)] == r.text
		}
		return name == r.text
	})
}

// anyWithPrefix is the reference for Rights.Any.
func (j model) anyWithPrefix(principal, verb, prefix string) bool {
	return j.any(principal, verb, func(r modelRule) bool {
		if !r.prefix {
			return len(r.text) >= len(prefix) && r.text[:len(prefix)] == prefix
		}
		n := min(len(r.text), len(prefix))
		return r.text[:n] == prefix[:n]
	})
}

// yaml returns the model as a policy file.
func (j model) yaml() string {
	var b strings.Builder
	if len(j.rules) > 0 {
		b.WriteString("roles:\n")
	}
	for _, role := range slices.Sorted(func(yield func(string) bool) {
		for name := range j.rules {
			if !yield(name) {
				return
			}
		}
	}) {
		fmt.Fprintf(&b, "  %s:\n    rules:\n", role)
		for _, r := range j.rules[role] {
			key := "name"
			if r.prefix {
				key = "prefix"
			}
			fmt.Fprintf(&b, "      - {%s: %q, allow: [%s]}\n", key, r.text, strings.Join(r.verbs, ", "))
		}
	}
	b.WriteString("bindings:\n")
	for _, x := range j.bindings {
		fmt.Fprintf(&b, "  - {role: %s, principals: [", x.role)
		for _, p := range x.principals {
			fmt.Fprintf(&b, "%q,", p)
		}
		b.WriteString("]}\n")
	}
	return b.String()
}

// The alphabet is small so that names and prefixes often overlap. "." and "0" are the
// neighbors of "/" in byte order.
var (
	genName      = rapid.StringMatching(`[ab/.0é]{1,4}`)
	genPrefix    = rapid.StringMatching(`[ab/.0é]{0,3}`)
	genPrincipal = rapid.SampledFrom([]string{"cert:a", "cert:ab", "cert:b", "cert:spiffe://p/a", "cert:spiffe://p/ab", "cert:spiffe://p/a/b",
		"cert:spiffe://p.q/a", "cert:spiffe://p-/a", "token:a", "token:ab", Anonymous})
	genWildcard = rapid.SampledFrom([]string{"*", "cert:*", "cert:a*", "cert:ab*", "cert:spiffe://p/*", "cert:spiffe://p/a*",
		"cert:spiffe://p/a/*", "cert:spiffe://p.q/*", "token:*", "token:a*"})
	genVerbs = rapid.SliceOfNDistinct(rapid.SampledFrom(verbNames[:Admin]), 1, 3, rapid.ID)
)

func drawModel(t *rapid.T) model {
	j := model{rules: make(map[string][]modelRule)}
	roles := []string{Operator} // drawn rarely, because it allows everything
	for i := range rapid.IntRange(0, 3).Draw(t, "roles") {
		name := fmt.Sprint("r", i)
		roles = append(roles, name, name, name, name)
		for range rapid.IntRange(1, 5).Draw(t, "rules") {
			r := modelRule{prefix: rapid.Bool().Draw(t, "prefix"), verbs: genVerbs.Draw(t, "verbs")}
			if r.prefix {
				r.text = genPrefix.Draw(t, "text")
			} else {
				r.text = genName.Draw(t, "text")
			}
			if r.prefix && r.text == "" && rapid.Bool().Draw(t, "admin") {
				r.verbs = append(r.verbs, "admin")
			}
			j.rules[name] = append(j.rules[name], r)
		}
	}
	for range rapid.IntRange(1, 4).Draw(t, "bindings") {
		b := modelBinding{role: rapid.SampledFrom(roles).Draw(t, "role")}
		for range rapid.IntRange(1, 3).Draw(t, "principals") {
			b.principals = append(b.principals, rapid.OneOf(genPrincipal, genWildcard).Draw(t, "principal"))
		}
		j.bindings = append(j.bindings, b)
	}
	return j
}

// TestPolicyMatchesModel compares every decision with the model's on random policies. An
// exploration run tries more of them.
func TestPolicyMatchesModel(t *testing.T) {
	explore.Check(t, 5, func(t *rapid.T) {
		j := drawModel(t)
		p, err := Parse([]byte(j.yaml()))
		if err != nil {
			t.Fatalf("%v\n%s", err, j.yaml())
		}
		for range 5 {
			principal := genPrincipal.Draw(t, "who")
			r := p.Of(principal)
			names := []string{genName.Draw(t, "name"), genPrefix.Draw(t, "prefix")}
			for _, rules := range j.rules { // probe the boundaries of each rule
				for _, rule := range rules {
					names = append(names, rule.text, rule.text+"/", rule.text+"0")
					if len(rule.text) > 1 {
						names = append(names, strings.ToValidUTF8(rule.text[:len(rule.text)-1], ""))
					}
				}
			}
			for v := range Verb(verbs) {
				for _, name := range names {
					if got, want := r.May(v, name), j.may(principal, v.String(), name); got != want {
						t.Fatalf("%s %s %q: %v, but the model says %v\n%s", principal, v, name, got, want, j.yaml())
					}
					if got, want := r.Any(v, name), j.anyWithPrefix(principal, v.String(), name); got != want {
						t.Fatalf("any %s %s %q: %v, but the model says %v\n%s", principal, v, name, got, want, j.yaml())
					}
					if allows := !strings.Contains(r.Why(v, name), "no r") && !strings.Contains(r.Why(v, name), "does not allow"); allows != r.May(v, name) {
						t.Fatalf("%s %s %q: %s\n%s", principal, v, name, r.Why(v, name), j.yaml())
					}
					if v == Force {
						matches := slices.ContainsFunc(r.Allowed(Force), func(p Pattern) bool { return p.Matches(name) })
						if matches != r.May(Force, name) {
							t.Fatalf("%s force %q: %v\n%s", principal, name, r.Allowed(Force), j.yaml())
						}
					}
				}
			}
		}
	})
}

// largeRights returns the rights from a policy with 80 rules. Callers look up the last ones.
func largeRights(t testing.TB) *Rights {
	j := model{rules: make(map[string][]modelRule)}
	for i := range 40 {
		j.rules["r"] = append(j.rules["r"],
			modelRule{fmt.Sprintf("services/team-%02d/", i), true, []string{"acquire"}},
			modelRule{fmt.Sprintf("services/config-%02d", i), false, []string{"acquire"}})
	}
	j.bindings = []modelBinding{{"r", []string{"cert:*"}}}
	return parse(t, j.yaml()).Of("cert:alice")
}

func TestPolicyLookupsDoNotAllocate(t *testing.T) {
	r, p := largeRights(t), parse(t, example)
	p.Of("cert:alice")
	limited := parse(t, "bindings: []\nlocks: [{prefix: a/, max-hold: 1h}]").Of(Anonymous)
	for name, f := range map[string]func(){
		"May, a prefix": func() { r.May(Acquire, "services/team-39/orders/42") },
		"May, a name":   func() { r.May(Acquire, "services/config-39") },
		"May, refused":  func() { r.May(Acquire, "services/unknown/42") },
		"Any":           func() { r.Any(Acquire, "services/") },
		"Force":         func() { r.Allowed(Force) },
		"HoldLimit":     func() { limited.HoldLimit("a/1", "b") },
		"Caps":          func() { r.Caps() },
		"Of":            func() { p.Of("cert:alice") },
		"Check":         func() { r.Check(Acquire, "services/config-39") },
		"no policy":     func() { (*Policy)(nil).Of("cert:alice").May(Acquire, "x") },
	} {
		if n := testing.AllocsPerRun(1000, f); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}

func BenchmarkMay(b *testing.B) {
	r := largeRights(b)
	for name, lock := range map[string]string{"prefix": "services/team-39/orders/42", "name": "services/config-39", "refused": "services/unknown/42"} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				r.May(Acquire, lock)
			}
		})
	}
}

func BenchmarkOf(b *testing.B) {
	p := parse(b, example)
	b.ReportAllocs()
	for b.Loop() {
		p.Of("cert:alice")
	}
}

// TestNext checks that a listing that resumes at Next skips only names that it may not read.
func TestNext(t *testing.T) {
	p := parse(t, "roles:\n  r: {rules: [{prefix: b/, allow: [read]}, {name: a, allow: [read]}, {name: b/x, allow: [read]}, {prefix: d, allow: [read]}]}\n"+
		"bindings: [{role: r, principals: [anonymous]}]")
	for from, want := range map[string]string{
		"": "a", "a": "a", "a\x00": "b/", "b": "b/", "b/": "b/", "b/w": "b/w", "b/x": "b/x", "b0": "d", "d9": "d9", "e": "",
	} {
		if got, ok := p.Of(Anonymous).Next(Read, from); got != want || ok != (want != "") {
			t.Errorf("from %q: %q, %v, want %q", from, got, ok, want)
		}
	}
	if _, ok := p.Of(Anonymous).Next(Force, ""); ok {
		t.Error("Next found a name for a verb that is never allowed")
	}
}

func TestAnonymousDenialMentionsCredentials(t *testing.T) {
	const want = "anonymous may not read any lock: no role is bound to anonymous; no credentials were sent"
	if err := parse(t, "bindings: []").Of(Anonymous).CheckAny(Read, ""); err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestMissingCaps(t *testing.T) {
	const roles = `roles: {team: {rules: [{prefix: a/, allow: [acquire]}, {prefix: "", allow: [read]}]}}
bindings: [{role: team, principals: ["token:ci-*"]}, {role: operator, principals: ["token:ops"]}]
`
	for _, c := range []struct {
		caps, locks string
		want        int
	}{
		{`{principals: ["*"], max-ttl: 1s}`, ``, 1},
		{`{principals: ["cert:unbound"], max-lock-delay: 1s}`, ``, 1},
		{`{principals: ["*"], max-leases: 1}`, ``, 0},
		{`{principals: ["*"], max-ttl: 1s, max-hold-at-least: 1h}`, ``, 0},
		{`{principals: ["token:ops"], max-hold-at-least: 1h}, {principals: ["*"], max-ttl: 1s}`, ``, 1},
		{`{principals: ["*"], max-ttl: 1s}`, `{prefix: "", max-hold: 1h}`, 0},
		{`{principals: ["*"], max-ttl: 1s}`, `{prefix: a/, max-hold: 1h}`, 1},
		{`{principals: ["token:ops"]}, {principals: ["*"], max-ttl: 1s}`, `{prefix: a/, max-hold: 1h}`, 0},
		{`{principals: ["token:ci-1"], max-ttl: 1s}`, `{prefix: a/, max-hold: 1h}`, 0},
		{`{principals: ["token:ci-1"], max-ttl: 1s}`, `{prefix: a/b/, max-hold: 1h}, {name: a/, max-hold: 1h}`, 1},
	} {
		if got := parse(t, roles+"caps: ["+c.caps+"]\nlocks: ["+c.locks+"]").MissingCaps("p.yaml"); len(got) != c.want {
			t.Errorf("warnings for caps %s and locks %s = %v, want %d", c.caps, c.locks, got, c.want)
		}
	}
}
