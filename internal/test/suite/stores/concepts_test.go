package stores

import (
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/suite/stores/exampletest"
)

// TestConceptsExample runs Bob's and Alice's SQL from docs/concepts.md, and compares Alice's error with the one that the page shows.
func TestConceptsExample(t *testing.T) {
	t.Parallel()
	f := newFenced(t, postgresServer.get(t).DSN)
	inSchema := strings.NewReplacer("distlock.", f.schema+".", "payments", f.schema+".payments")
	blocks := exampletest.Blocks(t, "docs/concepts.md", "sql")
	if len(blocks) != 2 {
		t.Fatalf("the page has %d SQL blocks, want 2", len(blocks))
	}
	conn := f.connect("")
	f.must(conn, "CREATE TABLE $s.payments (amount integer); SELECT $s.distlock_protect('$s.payments', 'billing')")
	f.must(conn, inSchema.Replace(blocks[0]))

	statement, want, _ := strings.Cut(inSchema.Replace(blocks[1]), "\n-- ")
	if _, err := conn.Exec(t.Context(), statement).ReadAll(); err == nil || err.Error() != want+" (SQLSTATE DL001)" {
		t.Errorf("Alice's error = %v, want %q", err, want)
	}
}
