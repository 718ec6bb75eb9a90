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

// TestAddressesStayWhole narrows the version as long as that is enough, and then moves addresses below their rows.
func TestAddressesStayWhole(t *testing.T) {
	columns := []Column{{Name: "VERSION", MinWidth: 7, Kind: Text}, {Name: "CLIENTS", Kind: Address}, {Name: "PEERS", Kind: Address}}
	for width, want := range map[int]string{
		41: "v0.0.0-20270104  127.0.0.1:17144  127.0.0.1:17145\n",
		40: "v0.0.0-20270104  127.0.0.1:17144\n  └ peers: 127.0.0.1:17145\n",
		23: "v0.0.0-20270104\n  └ clients: 127.0.0.1:17144\n  └ peers: 127.0.0.1:17145\n",
	} {
		var out bytes.Buffer
		tab := &table{w: &out, columns: columns, widths: []int{15, 15, 15}, omitted: make([]bool, 3)}
		tab.shrink(width)
		err := tab.write([]string{"v0.0.0-20270104", "127.0.0.1:17144", "127.0.0.1:17145"})
		if err != nil || out.String() != want || tab.width() > width {
			t.Errorf("row for %d columns = %q (%d columns), %v, want %q", width, &out, tab.width(), err, want)
		}
	}
}
