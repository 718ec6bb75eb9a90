package yamlfile

import (
	"strings"
	"testing"
)

// TestSyntaxErrorLineNumbers checks that a syntax error points to the line with the mistake.
func TestSyntaxErrorLineNumbers(t *testing.T) {
	for text, want := range map[string]string{
		"a: 1\nb: [::]\n":                  "line 2: invalid YAML: did not find expected node content; quote values that start with a special character",
		"a: 1\nb: 2\nc: [a\nd: 1\n":        "line 3: invalid YAML: did not find expected ','",
		"a: 1\nb: 2\n- c\n":                "line 3: invalid YAML: did not find expected key",
		"a: 1\nb: 2\nc: @\n":               "line 3: invalid YAML: found character that cannot start any token; quote",
		"a: 1\nb: 2\nc: -\n":               "line 3: invalid YAML: block sequence entries are not allowed in this context; quote",
		"a: 1\nb: 2\n  c: 1\n":             "line 3: invalid YAML: mapping values",
		"a: 1\nb: 2\nc: 3\nd: 4\n\te: 5\n": "line 5: invalid YAML: found a tab",
		"a: 1\n\tb: 2\n\tc: 2\n":           "line 2: invalid YAML: found a tab",
		"\ta: 1\n":                         "line 1: invalid YAML: found character",
		"a: 1\nb: 2\nc\n":                  "line 3: invalid YAML: could not find expected ':'",
	} {
		if _, err := Parse([]byte(text), "a file"); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}
