package slotlist

import (
	"slices"
	"strings"
	"testing"
)

func TestNames(t *testing.T) {
	long := strings.Repeat("x", 129)
	for _, test := range []struct {
		value string
		limit uint32
		want  []string
	}{
		{Value([]string{"a", "b"}), 2, []string{"a", "b"}},
		{Value([]string{"a", "b"}), 3, nil},
		{Value([]string{long}), 1, nil},
		{"", 1, nil},
	} {
		if got := Names(test.value, test.limit); !slices.Equal(got, test.want) {
			t.Errorf("Names(%q, %d) = %q, want %q", test.value, test.limit, got, test.want)
		}
	}
}

func TestLongListIsHashed(t *testing.T) {
	long := strings.Repeat("x", 5000)
	a := Value([]string{long, "a"})
	b := Value([]string{long, "b"})
	if a == b || len(a) != len("sha256:")+64 {
		t.Errorf("slot lists = %.80q and %.80q, want two different hashes", a, b)
	}
}
