package output

import (
	"bytes"
	"strings"
	"testing"
)

// TestNamesForScripts checks that a script cannot mistake a name for another name or for several.
func TestNamesForScripts(t *testing.T) {
	names := []string{"plain", " a  b ", "-x", "é\u200b\u202e", "p\nq", "r\rs", "t\u0085u", "v\u2028w", "x\x00y"}
	for _, c := range []struct {
		null bool
		want string
		left string
	}{
		{false, "plain\n a  b \n-x\né\u200b\u202e\n", "5 names with a control character omitted"},
		{true, strings.Join(names[:len(names)-1], "\x00") + "\x00", "1 name with a NUL byte omitted"},
	} {
		p := &Printer{Format: "name", null: c.null}
		var out bytes.Buffer
		err := Listing[string]{Name: func(s string) string { return s }}.Write(p, &out, SliceSeq(names))
		if out.String() != c.want || err == nil || !strings.HasPrefix(err.Error(), c.left) {
			t.Errorf("--null=%t: %q, %v", c.null, &out, err)
		}
	}
}
