package peer

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestSplitID(t *testing.T) {
	for _, x := range []struct{ id, name, incarnation string }{
		{"n1", "n1", ""}, {"n1#0123456789abcdef", "n1", "0123456789abcdef"}, {"a#b", "a#b", ""}, {"a#b#0123456789abcdef", "a#b", "0123456789abcdef"},
		{"n1#0123456789abcdeg", "n1#0123456789abcdeg", ""},
	} {
		if name, incarnation := SplitID(raft.ServerID(x.id)); name != x.name || incarnation != x.incarnation {
			t.Errorf("%q is %q and %q", x.id, name, incarnation)
		}
	}
}
