package auth

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
	"sigs.k8s.io/yaml"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/yamlfile"
)

// policyCases are valid and invalid policies. beyondSchema marks the invalid ones that a
// JSON schema cannot reject.
var policyCases = []struct {
	name         string
	text         string
	want         string // part of the error; empty for a valid policy
	beyondSchema bool
}{
	{name: "the example", text: example},
	{name: "empty bindings", text: "bindings: []"},
	{name: "operator alone", text: "bindings: [{role: operator, principals: ['*']}]"},
	{name: "comments and blocks", text: "# x\nroles:\n  a:\n    rules:\n    - prefix: ''\n      allow: [admin, read]\nbindings:\n- role: a\n  principals:\n  - anonymous\n"},
	{name: "a number in quotes", text: "roles: {'7': {rules: [{name: '7', allow: [read]}]}}\nbindings: []"},
	{name: "a caps entry without limits", text: "bindings: []\ncaps: [{principals: ['cert:*']}]"},
	{name: "durations", text: "bindings: []\ncaps: [{principals: ['*'], max-ttl: 1h30m, max-lock-delay: 1.5s, max-hold-at-least: 1d}]"},
	{name: "JSON", text: `{"bindings": [{"role": "operator", "principals": ["token:ci"]}]}`},

	{name: "empty", text: "", want: "the file is empty", beyondSchema: true},
	{name: "a comment alone", text: "# x\n", want: "the file is empty", beyondSchema: true},
	{name: "no bindings", text: "roles: {}", want: "line 1: bindings is missing"},
	{name: "null", text: "~", want: "line 1: a policy must be a mapping"},
	{name: "a list", text: "[]", want: "a policy must be a mapping of keys to values, got a list"},
	{name: "two documents", text: "bindings: []\n---\nbindings: []\n", want: "line 2: a policy must be a single document", beyondSchema: true},
	{name: "not YAML", text: "bindings: []\nroles: [\n", want: "invalid YAML", beyondSchema: true},
	{name: "not UTF-8", text: "bindings: [\xff]\n", want: "invalid YAML", beyondSchema: true},
	{name: "an unknown key", text: "bindings: []\nbinding: []\n", want: `line 2: a policy has an unknown key "binding": valid keys are roles, bindings, caps, locks`},
	{name: "a key twice", text: "bindings: []\nbindings: []\n", want: `line 2: duplicate key "bindings", first defined on line 1`, beyondSchema: true},
	{name: "a non-string key", text: "bindings: []\n7: []\n", want: "line 2: a key must be a string", beyondSchema: true},
	{name: "bindings that are not a list", text: "bindings: {}", want: "bindings must be a list, got a mapping"},
	{name: "null bindings", text: "bindings:", want: "bindings must be a list, got an empty value"},
	{name: "roles that are not a mapping", text: "roles: []\nbindings: []", want: "line 1: roles must be a mapping"},
	{name: "null roles", text: "roles:\nbindings: []", want: "line 1: roles must be a mapping"},
	{name: "an alias", text: "roles: {a: &x {rules: [{name: n, allow: [read]}]}, b: *x}\nbindings: []", want: "role b must be a mapping of keys to values, got an alias", beyondSchema: true},
	{name: "a merge", text: "roles: {a: &x {rules: [{name: n, allow: [read]}]}, b: {<<: *x}}\nbindings: []", want: "a key must be a string", beyondSchema: true},
	{name: "a tag", text: "bindings: !!set {}", want: "bindings must be a list"},
	{name: "a custom tag", text: "bindings: [{role: !x operator, principals: ['*']}]", want: "role must be a string", beyondSchema: true},

	{name: "operator defined", text: "roles:\n  operator: {rules: [{name: n, allow: [read]}]}\nbindings: []", want: "line 2: role operator is built in"},
	{name: "a role twice", text: "roles:\n  a: {rules: [{name: n, allow: [read]}]}\n  a: {rules: [{name: m, allow: [read]}]}\nbindings: []", want: `line 3: duplicate key "a", first defined on line 2`, beyondSchema: true},
	{name: "an invalid role name", text: "roles: {a b: {rules: [{name: n, allow: [read]}]}}\nbindings: []", want: "a role name must be"},
	{name: "no rules", text: "roles: {a: {}}\nbindings: []", want: "role a has no rules"},
	{name: "empty rules", text: "roles: {a: {rules: []}}\nbindings: []", want: "role a has no rules"},
	{name: "a role's unknown key", text: "roles:\n  a:\n    rule: []\nbindings: []", want: `line 3: role a has an unknown key "rule"`},

	{name: "neither name nor prefix", text: "roles: {a: {rules: [{allow: [read]}]}}\nbindings: []", want: "either a name or a prefix"},
	{name: "both", text: "roles: {a: {rules: [{name: n, prefix: p, allow: [read]}]}}\nbindings: []", want: "either a name or a prefix"},
	{name: "an empty name", text: "roles: {a: {rules: [{name: '', allow: [read]}]}}\nbindings: []", want: `to match all names, write prefix: ""`},
	{name: "a name that is a number", text: "roles: {a: {rules: [{name: 7, allow: [read]}]}}\nbindings: []", want: `name must be a string, got "7": put it in quotes`},
	{name: "a null name", text: "roles: {a: {rules: [{name: , allow: [read]}]}}\nbindings: []", want: "name must be a string, got an empty value"},
	{name: "a null prefix", text: "roles: {a: {rules: [{prefix: , allow: [read]}]}}\nbindings: []", want: "prefix must be a string, got an empty value"},
	{name: "a prefix with a star", text: "roles: {a: {rules: [{prefix: 'orders/*', allow: [read]}]}}\nbindings: []", want: `prefix "orders/*" must not end in a wildcard: write "orders/"`},
	{name: "a rule that is text", text: "roles: {a: {rules: [orders]}}\nbindings: []", want: "a rule must be a mapping"},
	{name: "no verbs", text: "roles: {a: {rules: [{name: n}]}}\nbindings: []", want: "the rule allows no verbs"},
	{name: "empty verbs", text: "roles: {a: {rules: [{name: n, allow: []}]}}\nbindings: []", want: "the rule allows no verbs"},
	{name: "verbs that are not a list", text: "roles: {a: {rules: [{name: n, allow: read}]}}\nbindings: []", want: `allow must be a list, got "read"`},
	{name: "an unknown verb", text: "roles: {a: {rules: [{name: n,\n allow: [write]}]}}\nbindings: []", want: `line 2: "write" is not a verb: use one of acquire, read,`},
	{name: "a verb in capitals", text: "roles: {a: {rules: [{name: n, allow: [Read]}]}}\nbindings: []", want: `"Read" is not a verb`},
	{name: "a verb twice", text: "roles: {a: {rules: [{name: n, allow: [read, read]}]}}\nbindings: []", want: "read is listed twice"},
	{name: "admin on a prefix", text: "roles: {a: {rules: [{prefix: p, allow: [admin]}]}}\nbindings: []", want: "admin applies to the cluster"},
	{name: "admin on a name", text: "roles: {a: {rules: [{name: n, allow: [admin]}]}}\nbindings: []", want: "admin applies to the cluster"},

	{name: "an unknown role", text: "bindings:\n- role: a\n  principals: ['*']\n", want: `line 2: unknown role "a"`, beyondSchema: true},
	{name: "a binding without a role", text: "bindings:\n- principals: ['*']\n", want: "line 2: a binding needs a role"},
	{name: "a binding without principals", text: "bindings: [{role: operator}]", want: "a binding needs principals"},
	{name: "a binding with empty principals", text: "bindings: [{role: operator, principals: []}]", want: "a binding needs principals"},
	{name: "a binding's unknown key", text: "bindings: [{role: operator, principal: x, principals: ['*']}]", want: `a binding has an unknown key "principal"`},

	{name: "no namespace", text: "bindings: [{role: operator, principals: [alice]}]",
		want: `principal "alice" must be "anonymous", or begin with "cert:", "token:" or "jwt:"`},
	{name: "an empty principal", text: "bindings: [{role: operator, principals: ['']}]", want: `principal "" must be`},
	{name: "a star in the middle", text: "bindings: [{role: operator, principals: ['cert:*.example.org']}]", want: "has a misplaced wildcard"},
	{name: "two stars", text: "bindings: [{role: operator, principals: ['cert:**']}]", want: "has a misplaced wildcard"},
	{name: "a star in the namespace", text: "bindings: [{role: operator, principals: ['cert*']}]", want: `must be "anonymous"`},
	{name: "anonymous and a star", text: "bindings: [{role: operator, principals: ['anonymous*']}]", want: `must be "anonymous"`},
	{name: "a prefix without its star", text: "bindings: [{role: operator, principals: ['cert:spiffe://prod/']}]", want: `is only a prefix: write "cert:spiffe://prod/*" to match all principals`},
	{name: "a namespace without its star", text: "bindings: [{role: operator, principals: ['token:']}]", want: `write "token:*"`},
	{name: "a trust domain and its siblings", text: "bindings: [{role: operator, principals: ['cert:spiffe://prod*']}]", want: `matches other trust domains too: write "cert:spiffe://prod/*"`},
	{name: "a trust domain alone", text: "bindings: [{role: operator, principals: ['cert:spiffe://prod']}]", want: "is not a valid workload SPIFFE ID: it has no path"},
	{name: "a subject", text: "bindings: [{role: operator, principals: ['cert:CN=alice']}]", want: "needs a SPIFFE ID or a DNS name"},
	{name: "a token's name", text: "bindings: [{role: operator, principals: ['token:a/b']}]", want: "has an invalid token name"},
	{name: "a space", text: "bindings: [{role: operator, principals: ['cert:alice ']}]", want: "needs a SPIFFE ID or a DNS name"},
	{name: "stars", text: "bindings: [{role: operator, principals: ['cert:*', 'cert:spiffe://p/a', 'cert:spiff-*', 'cert:a*', 'token:s*', 'token:ci-*']}]"},
	{name: "a prefix of the scheme", text: "bindings: [{role: operator, principals: ['cert:s*']}]", want: `matches every trust domain: write "cert:spiffe://DOMAIN/*"`},
	{name: "the scheme's name", text: "bindings: [{role: operator, principals: ['cert:spiffe*']}]", want: `matches every trust domain`},
	{name: "the scheme", text: "bindings: [{role: operator, principals: ['cert:spiffe://*']}]", want: `matches every trust domain`},

	{name: "caps without principals", text: "bindings: []\ncaps: [{requests-per-second: 1}]", want: "line 2: a caps entry needs principals"},
	{name: "an unknown cap", text: "bindings: []\ncaps: [{principals: ['*'], locks: 1}]", want: `a caps entry has an unknown key "locks"`},
	{name: "a cap of 0", text: "bindings: []\ncaps: [{principals: ['*'], requests-per-second: 0}]", want: "requests-per-second must be a number from 1 to 1000000000, got \"0\": omit it for no cap"},
	{name: "a negative cap", text: "bindings: []\ncaps: [{principals: ['*'], requests-per-second: -1}]", want: "requests-per-second must be a number"},
	{name: "a cap that is text", text: "bindings: []\ncaps: [{principals: ['*'], requests-per-second: '5'}]", want: "requests-per-second must be a number"},
	{name: "a fractional cap", text: "bindings: []\ncaps: [{principals: ['*'], requests-per-second: 1.5}]", want: "requests-per-second must be a number"},
	{name: "a cap too large", text: "bindings: []\ncaps: [{principals: ['*'], requests-per-second: 1000000001}]", want: "requests-per-second must be a number"},
	{name: "a duration without a unit", text: "bindings: []\ncaps: [{principals: ['*'], max-ttl: 60}]", want: `max-ttl must be a positive duration such as 500ms, 30s, 1h or 7d, got "60"`},
	{name: "a duration in weeks", text: "bindings: []\ncaps: [{principals: ['*'], max-ttl: 1week}]", want: "max-ttl must be a positive duration"},
	{name: "a negative duration", text: "bindings: []\ncaps: [{principals: ['*'], max-lock-delay: -1s}]", want: "max-lock-delay must be a positive duration"},
	{name: "a zero duration", text: "bindings: []\ncaps: [{principals: ['*'], max-lock-delay: 0s}]", want: "max-lock-delay must be a positive duration", beyondSchema: true},
	{name: "a zero minimum", text: "bindings: []\ncaps: [{principals: ['*'], max-hold-at-least: 0s}]", want: "must be a positive", beyondSchema: true},
	{name: "a duration that overflows", text: "bindings: []\ncaps: [{principals: ['*'], max-ttl: 9999999999h}]", want: "max-ttl must be a positive duration", beyondSchema: true},

	{name: "maximum hold times", text: "bindings: []\ncaps: []\nlocks: [{prefix: '', max-hold: 8760h}, {name: a, max-hold: 100ms}]"},
	{name: "locks that are not a list", text: "bindings: []\nlocks: {a: 1h}", want: "line 2: locks must be a list"},
	{name: "no locks to limit", text: "bindings: []\nlocks: [{max-hold: 1h}]", want: "line 2: a locks entry needs either a name or a prefix"},
	{name: "a limit with a star", text: "bindings: []\nlocks: [{prefix: 'a/*', max-hold: 1h}]", want: "must not end in a wildcard"},
	{name: "no max-hold", text: "bindings: []\nlocks: [{name: a}]", want: "line 2: a locks entry needs max-hold"},
	{name: "a limit for principals", text: "bindings: []\nlocks: [{name: a, max-hold: 1h, principals: ['*']}]", want: `a locks entry has an unknown key "principals"`},
	{name: "max-hold of 0", text: "bindings: []\nlocks: [{name: a, max-hold: 0}]", want: "line 2: max-hold must be a positive duration"},
	{name: "max-hold too short", text: "bindings: []\nlocks:\n- name: a\n  max-hold: 99ms", want: `line 4: max-hold must be from 100ms to 8760h, got "99ms"`, beyondSchema: true},
	{name: "max-hold too long", text: "bindings: []\nlocks: [{name: a, max-hold: 8761h}]", want: "max-hold must be from", beyondSchema: true},
}

func TestParse(t *testing.T) {
	for _, c := range policyCases {
		p, err := Parse([]byte(c.text))
		var fileErr *FileError
		switch {
		case c.want == "" && (err != nil || p == nil):
			t.Errorf("%s: %v", c.name, err)
		case c.want != "" && (p != nil || !errors.As(err, &fileErr) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n")):
			t.Errorf("%s: %v, want %s", c.name, err, c.want)
		}
	}
	if _, err := Parse(make([]byte, yamlfile.Most+1)); err == nil {
		t.Error("an oversized policy was accepted")
	}
}

var compiledPatterns = make(map[string]*regexp.Regexp)

func compilePattern(pattern string) *regexp.Regexp {
	if compiledPatterns[pattern] == nil {
		compiledPatterns[pattern] = regexp.MustCompile(pattern)
	}
	return compiledPatterns[pattern]
}

// TestSchemaAgreesWithParser checks that docs/policy.schema.json accepts and rejects the same
// policies as the parser, except for rules that a schema cannot express.
func TestSchemaAgreesWithParser(t *testing.T) {
	s := readSchema(t)
	for _, c := range policyCases {
		value, err := yaml.YAMLToJSON([]byte(c.text))
		var of any
		if err == nil {
			err = json.Unmarshal(value, &of)
		}
		if err == nil {
			err = s.check(s.root, of, "")
		} else if !c.beyondSchema {
			t.Errorf("%s: %v", c.name, err)
		}
		switch {
		case c.want == "" && err != nil:
			t.Errorf("%s: the schema rejects it: %v", c.name, err)
		case c.want != "" && !c.beyondSchema && err == nil:
			t.Errorf("%s: the schema accepts it", c.name)
		}
	}
	explore.Check(t, 1, func(t *rapid.T) {
		text := drawModel(t).yaml()
		var of any
		if err := yaml.Unmarshal([]byte(text), &of); err != nil {
			t.Fatal(err)
		}
		if err := s.check(s.root, of, ""); err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
	})
}

// schema implements the subset of JSON Schema that the policy schema uses. An unknown keyword
// fails the test.
type schema struct {
	root map[string]any
	t    testing.TB
}

func readSchema(t testing.TB) schema {
	t.Helper()
	text, err := os.ReadFile("../../../docs/policy.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	s := schema{t: t}
	if err := json.Unmarshal(text, &s.root); err != nil {
		t.Fatal(err)
	}
	return s
}

// check validates a value against a schema.
func (s schema) check(of map[string]any, value any, path string) error {
	for word, arg := range of {
		if err := s.checkKeyword(of, word, arg, value, path); err != nil {
			return err
		}
	}
	return nil
}

func (s schema) checkKeyword(of map[string]any, word string, arg, value any, path string) error {
	wrong := func() error { return fmt.Errorf("%s: %v violates %s %v", path, value, word, arg) }
	object, _ := value.(map[string]any)
	list, isList := value.([]any)
	text, isText := value.(string)
	number, isNumber := value.(float64)
	switch word {
	case "$schema", "$id", "$defs", "title", "description", "examples":
	case "$ref":
		def := s.root["$defs"].(map[string]any)[strings.TrimPrefix(arg.(string), "#/$defs/")]
		return s.check(def.(map[string]any), value, path)
	case "type":
		ok := map[string]bool{"object": object != nil, "array": isList, "string": isText, "integer": isNumber && number == math.Trunc(number)}
		if !ok[arg.(string)] {
			return wrong()
		}
	case "required":
		for _, key := range arg.([]any) {
			if _, ok := object[key.(string)]; object != nil && !ok {
				return wrong()
			}
		}
	case "properties":
		for key, p := range arg.(map[string]any) {
			if v, ok := object[key]; ok {
				if err := s.check(p.(map[string]any), v, path+"/"+key); err != nil {
					return err
				}
			}
		}
	case "additionalProperties":
		known, _ := of["properties"].(map[string]any)
		for key, v := range object {
			if known[key] != nil {
				continue
			}
			if arg == false {
				return fmt.Errorf("%s: %s is not known", path, key)
			}
			if err := s.check(arg.(map[string]any), v, path+"/"+key); err != nil {
				return err
			}
		}
	case "propertyNames":
		for key := range object {
			if err := s.check(arg.(map[string]any), key, path+"/"+key); err != nil {
				return err
			}
		}
	case "items":
		for i, v := range list {
			if err := s.check(arg.(map[string]any), v, fmt.Sprint(path, "/", i)); err != nil {
				return err
			}
		}
	case "minItems":
		if isList && len(list) < int(arg.(float64)) {
			return wrong()
		}
	case "uniqueItems":
		for i, v := range list {
			if slices.ContainsFunc(list[:i], func(w any) bool { return reflect.DeepEqual(v, w) }) {
				return wrong()
			}
		}
	case "enum":
		if !slices.Contains(arg.([]any), value) {
			return wrong()
		}
	case "const":
		if arg != value {
			return wrong()
		}
	case "pattern":
		if isText && !compilePattern(arg.(string)).MatchString(text) {
			return wrong()
		}
	case "minLength":
		if isText && len([]rune(text)) < int(arg.(float64)) {
			return wrong()
		}
	case "maxLength":
		if isText && len([]rune(text)) > int(arg.(float64)) {
			return wrong()
		}
	case "minimum":
		if isNumber && number < arg.(float64) {
			return wrong()
		}
	case "maximum":
		if isNumber && number > arg.(float64) {
			return wrong()
		}
	case "not":
		if s.check(arg.(map[string]any), value, path) == nil {
			return wrong()
		}
	case "oneOf", "anyOf":
		n := 0
		for _, one := range arg.([]any) {
			if s.check(one.(map[string]any), value, path) == nil {
				n++
			}
		}
		if n == 0 || n > 1 && word == "oneOf" {
			return wrong()
		}
	default:
		s.t.Fatalf("%s: unsupported schema keyword %s", path, word)
	}
	return nil
}

// FuzzParse checks that Parse returns either a usable policy or a *FileError for any input.
func FuzzParse(f *testing.F) {
	for _, c := range policyCases {
		f.Add([]byte(c.text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		p, err := Parse(text)
		var fileErr *FileError
		if (p == nil) != errors.As(err, &fileErr) || (p == nil) == (err == nil) {
			t.Fatalf("%v, %v", p, err)
		}
		for _, principal := range []string{Anonymous, "cert:alice", "token:ci"} {
			if r := p.Of(principal); p != nil && r.May(Read, "x") && !r.Any(Read, "x") {
				t.Fatalf("%s may read x, but no name that begins with it", principal)
			}
		}
	})
}

// FuzzParseTokens checks that parsed entries survive a round trip through String.
func FuzzParseTokens(f *testing.F) {
	_, e := NewToken("ci", start)
	f.Add([]byte(e.String()))
	f.Add([]byte("# x\n\na b\r\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		list, err := ParseTokens(text)
		var fileErr *FileError
		if err != nil && !errors.As(err, &fileErr) {
			t.Fatal(err)
		}
		for _, e := range list {
			again, err := ParseTokens([]byte(e.String()))
			if err != nil || len(again) != 1 || again[0].Name != e.Name || again[0].Hash != e.Hash || !again[0].Expires.Equal(e.Expires.Truncate(1e9)) {
				t.Fatalf("%s: %v, %v", e, again, err)
			}
		}
	})
}
