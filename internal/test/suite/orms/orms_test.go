package orms

import (
	"bufio"
	"fmt"
	"testing"

	"github.com/distlock/distlock/client"
)

// Each program acquires a shared hold on the lock "billing". For each input line, it then runs its snippet, and prints
// "ok" or the SQLSTATE. Its TTL is an hour, so it does not notice that its lock was broken.
var programs = map[string]string{
	"GORM":                     "gorm/program",
	"pgx":                      "pgx/program",
	"Django":                   "python manage.py pay",
	"SQLAlchemy":               "python alchemy.py sync",
	"SQLAlchemy asyncpg":       "python alchemy.py asyncpg",
	"SQLAlchemy async psycopg": "python alchemy.py psycopg",
	"Prisma":                   "node prisma.mjs",
	"Drizzle":                  "node drizzle.mjs",
	"Spring":                   "java Spring",
}

func TestSnippets(t *testing.T) {
	t.Parallel()
	for name, program := range programs {
		for _, route := range []string{"direct", "pooled"} {
			t.Run(name+"/"+route, func(t *testing.T) {
				t.Parallel()
				f := newFixture(t)
				if route == "pooled" {
					f.usePooler()
				}
				f.testSnippet(program)
			})
		}
	}
}

// TestSQLAlchemyLosesNoUpdate changes a row that the program's session has already loaded.
func TestSQLAlchemyLosesNoUpdate(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"sync", "asyncpg", "psycopg"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			f.exec(blocks["bypass"] + "INSERT INTO payments (amount) VALUES (0)")
			pay := f.start("python alchemy.py " + driver) // each payment adds 1 to the earlier ones
			pay("a new session", "ok")
			f.exec(blocks["bypass"] + "UPDATE payments SET amount = amount + 100")
			pay("an outdated row in the session", "ok")
			f.expect("SELECT amount FROM payments WHERE id = 1", 102)
		})
	}
}

func (f *fixture) testSnippet(program string) {
	// An earlier holder makes the program's token differ from its floor.
	earlier, err := f.locks.Acquire(f.Context(), "billing", client.Shared())
	check(f.T, err)
	pay := f.start(program)
	pay("a current pass", "ok")
	f.expect("SELECT floor FROM distlock.distlock_fence", earlier.Token())
	f.expect(countPayments, 1)

	// Without the call's effect, the snippet writes with no pass, in a session that was admitted before.
	f.exec("CREATE OR REPLACE FUNCTION distlock.distlock_admit(name text, token bigint, floor bigint) RETURNS bigint LANGUAGE sql AS 'SELECT floor'")
	pay("no pass", "DL003")
	f.expect(countPayments, 1)
	f.succeeds(blocks["install"])
	pay("a current pass after an error", "ok")

	check(f.T, f.locks.Admin().Break(f.Context(), "billing", client.BreakRequest{By: "test"}))
	successor, err := f.locks.Acquire(f.Context(), "billing")
	check(f.T, err)
	f.exec("SELECT distlock.distlock_admit('billing', $1, $1)", successor.Token())
	pay("a stale pass", "DL001")
	f.expect(countPayments, 2)
}

// start starts a program, and returns a function that runs its snippet and checks the outcome.
func (f *fixture) start(program string) (pay func(with, want string)) {
	cmd := f.command("exec " + program)
	cmd.Stderr = f.Output()
	input, err := cmd.StdinPipe()
	check(f.T, err)
	output, err := cmd.StdoutPipe()
	check(f.T, err)
	check(f.T, cmd.Start())
	f.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it
	lines := bufio.NewScanner(output)
	return func(with, want string) {
		f.Helper()
		_, err := fmt.Fprintln(input)
		check(f.T, err)
		if !lines.Scan() || lines.Text() != want {
			f.Fatalf("with %s, the program printed %q, want %q", with, lines.Text(), want)
		}
	}
}
