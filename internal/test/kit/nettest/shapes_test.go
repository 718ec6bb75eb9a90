package nettest

import (
	"strings"
	"testing"
)

func TestShapes(t *testing.T) {
	want := map[string]string{"ring": "ac ad bd be ca ce da db eb ec", "bridge": "ad ae bd be da db ea eb"}
	for _, s := range Shapes {
		var cuts []string
		Cuts(s, strings.Split("abcde", ""), func(from, to string) { cuts = append(cuts, from+to) })
		if got := strings.Join(cuts, " "); got != want[s.Name] {
			t.Errorf("%s cuts %q, want %q", s.Name, got, want[s.Name])
		}
	}
}
