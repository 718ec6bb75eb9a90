package redisfence_test

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/distlock/distlock/fence"
)

// TestDocsShowShippedScript checks that the Lua in fence/DESIGN.md is exactly what the guard sends.
func TestDocsShowShippedScript(t *testing.T) {
	var sent string
	g := guard(t, func(_ context.Context, script string, _ []string, _ ...any) (any, error) {
		sent = script
		return []any{"done"}, nil
	})
	if err := g.Raise(t.Context(), "r", fence.Pass{Token: 5, Floor: 5}); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), "```lua\n"+sent+"```\n") {
		t.Errorf("fence/DESIGN.md lacks the script that the guard sends:\n%s", sent)
	}
}
