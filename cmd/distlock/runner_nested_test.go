//go:build linux || darwin

package main

import (
	"slices"
	"strings"
	"testing"
)

func TestWithEnclosingHolds(t *testing.T) {
	t.Setenv(heldLocksEnv, "1 2 \"a\"\n1 2 \"b\"\nnonsense\n3 4 \"ab\"\n")
	const entry = enclosingKey + "=2/0061 4/0c21"
	fits := "k=" + strings.Repeat("v", maxMetadata-len(entry))
	for _, c := range []struct{ pairs, want []string }{
		{nil, []string{entry}},
		{[]string{fits}, []string{fits, entry}},
		{[]string{fits + "v"}, []string{fits + "v"}},
		{[]string{enclosingKey + "=mine"}, []string{enclosingKey + "=mine"}},
	} {
		if got := withEnclosingHolds(c.pairs, enclosingLocks()); !slices.Equal(got, c.want) {
			t.Errorf("withEnclosingHolds(%.40q) = %.40q, want %.40q", c.pairs, got, c.want)
		}
	}
	if got := withEnclosingHolds(nil, nil); got != nil {
		t.Errorf("a run that is not nested has the metadata %q, want none", got)
	}
}
