package main

import (
	"bytes"
	"strings"
	"testing"
)

// TestNamesForScripts: a script cannot take one name for several names, or for another.
func TestNamesForScripts(t *testing.T) {
	names := []string{"plain", " a  b ", "-x", "é\u200b\u202e", "p\nq", "r\rs", "t\u0085u", "v\u2028w", "x\x00y"}
	for _, c := range []struct {
		null bool
		want string
		left string
	}{
		{false, "plain\n a  b \n-x\né\u200b\u202e\n", "5 names with a control character left out"},
		{true, strings.Join(names[:len(names)-1], "\x00") + "\x00", "1 name with a zero byte left out"},
	} {
		p := &printer{output: "name", null: c.null}
		var out bytes.Buffer
		err := listing[string]{name: func(s string) string { return s }}.write(p, &out, infallible(names))
		if out.String() != c.want || err == nil || !strings.HasPrefix(err.Error(), c.left) {
			t.Errorf("--null=%t: %q, %v", c.null, &out, err)
		}
	}
}
