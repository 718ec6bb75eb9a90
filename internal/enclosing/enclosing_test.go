package enclosing

import (
	"maps"
	"strings"
	"testing"
)

func TestHolds(t *testing.T) {
	for variable, want := range map[string]string{"": "", "1 2 \"a\"\n1 2 \"b\"\nnonsense\n3 4 \"ab\"\n": "2/0061 4/0c21"} {
		t.Setenv(Variable, variable)
		if got := Holds(); got != want {
			t.Errorf("Holds() = %q for %q, want %q", got, variable, want)
		}
	}
}

func TestAnnotate(t *testing.T) {
	type entries = map[string]string
	const holds = "2/0061"
	fits := strings.Repeat("v", maxMetadata-len(Key+holds+"k"))
	for _, c := range []struct{ metadata, want entries }{
		{nil, entries{Key: holds}},
		{entries{"k": fits}, entries{"k": fits, Key: holds}},
		{entries{"k": fits + "v"}, entries{"k": fits + "v"}},
		{entries{Key: "mine"}, entries{Key: "mine"}},
	} {
		before := maps.Clone(c.metadata)
		if got := Annotate(c.metadata, holds); !maps.Equal(got, c.want) || !maps.Equal(c.metadata, before) {
			t.Errorf("Annotate(%.40q) = %.40q, want %.40q and an unchanged argument", before, got, c.want)
		}
	}
	if got := Annotate(nil, ""); got != nil {
		t.Errorf("metadata outside a run = %q, want none", got)
	}
}
