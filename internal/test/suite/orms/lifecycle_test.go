package orms

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Each migration tool has a project in testdata/programs/projects, whose steps.sh defines these stages as shell functions.
var laterStages = map[string][]string{
	"django":  {"next_migration", "roll_back", "test_database"},
	"alembic": {"next_migration", "roll_back", "test_database"},
	"prisma":  {"next_migration", "roll_back", "test_database"},
	"drizzle": {"next_migration", "roll_back", "push", "test_database"},
}

const protectPaymentRows = "SELECT distlock.distlock_protect_rows('payments', 'payment/', 'id', exempt_insert => true);\n"

func TestLifeCycle(t *testing.T) {
	t.Parallel()
	for tool, stages := range laterStages {
		for _, route := range []string{"direct", "pooled"} {
			t.Run(tool+"/"+route, func(t *testing.T) {
				t.Parallel()
				f := newProject(t, tool)
				if route == "pooled" {
					f.usePooler()
				}
				f.testLifeCycle(stages)
			})
		}
	}
}

// newProject returns a fixture with an empty database and its own copy of a tool's project.
func newProject(t *testing.T, tool string) *fixture {
	f := newEmptyFixture(t)
	_, err := f.open(postgres.DSN).Exec("ALTER ROLE " + f.name + " CREATEDB")
	check(t, err)
	f.dir = filepath.Join(work, f.name) // Node.js finds the libraries in the parent directory
	check(t, os.CopyFS(f.dir, os.DirFS(filepath.Join(work, "projects", tool))))
	f.env = append(f.env, "TOOLS="+tools, "DIRECT_PORT="+f.address(postgres).Port())

	printSQL, _, _ := strings.Cut(blocks["install"], "|")
	fence := f.succeeds(printSQL) + "\n" + blocks["protect"] + "\n" + protectPaymentRows
	check(t, os.WriteFile(filepath.Join(f.dir, "fence.sql"), []byte(fence), 0o600))
	return f
}

func (f *fixture) testLifeCycle(stages []string) {
	f.runStage("first_migration")
	f.succeeds(writeWithToken(6, "50"))
	f.succeeds(writeWithToken(7, "NULL"))
	f.expectFence("first_migration", "50,NULL")
	for _, stage := range stages {
		f.runStage(stage)
		f.expectFence(stage, "50,0")
	}

	f.connectTo(postgres)
	f.runStage("restore")
	f.env = append(f.env, "PGDATABASE="+f.name+"_restored")
	f.expectFence("restore", "50,0")
	f.fails(writeWithToken(7, "NULL"), "violates not-null constraint")
	f.succeeds(writeWithToken(7, "50"))
}

func (f *fixture) runStage(stage string) {
	f.Helper()
	f.Logf("%s:\n%s", stage, f.succeeds(". ../projects/common.sh; . ./steps.sh; "+stage))
}

func writeWithToken(token int, amount string) string {
	const command = `psql -v VERBOSITY=verbose -c "SELECT distlock.distlock_admit('billing', %d, %[1]d); INSERT INTO payments (amount) VALUES (%s)"`
	return fmt.Sprintf(command, token, amount)
}

// expectFence checks that the floor is still 7, that the table and its rows are still protected, and that it has the given amounts.
func (f *fixture) expectFence(stage, amounts string) {
	f.Helper()
	got := f.succeeds(`psql -XAt -c 'SELECT floor FROM distlock.distlock_fence' -c "SELECT string_agg(quote_nullable(amount), ',' ORDER BY id) FROM payments"`)
	got = strings.ReplaceAll(got, "'", "")
	if want := "7\n" + amounts; got != want {
		f.Errorf("floor and amounts = %q, want %q", got, want)
	}
	f.fails(writeWithToken(6, "50"), "DL001")
	f.fails(insert, "DL003")
	f.fails(`psql -c "SELECT distlock.distlock_admit('billing', 7, 7); DELETE FROM payments"`, `requires a pass for lock "payment/`)
	if f.Failed() {
		f.Fatalf("the fence or the data did not survive the stage %s", stage)
	}
}
