package fold

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestRows runs the cases that the console shares. Each series of locks is a name, a principal and
// a count, where # stands for the next number and @ for the next letter.
func TestRows(t *testing.T) {
	text, err := os.ReadFile("testdata/cases.json")
	if err != nil {
		t.Fatal(err)
	}
	var cases []struct {
		Name, Want string
		Locks      [][3]any
	}
	if err := json.Unmarshal(text, &cases); err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		var locks []Lock
		for _, series := range c.Locks {
			for i := range int(series[2].(float64)) {
				fill := strings.NewReplacer("#", fmt.Sprint(i), "@", string(rune('a'+i))).Replace
				locks = append(locks, Lock{fill(series[0].(string)), fill(series[1].(string))})
			}
		}
		var rows []string
		for _, r := range Rows(locks) {
			if len(r.Locks) > 1 {
				r.Prefix += fmt.Sprint("*", len(r.Locks))
			}
			rows = append(rows, r.Prefix)
		}
		slices.Sort(rows)
		if got := strings.Join(rows, " "); got != c.Want {
			t.Errorf("%s: rows = %.200q, want %q", c.Name, got, c.Want)
		}
	}
}
