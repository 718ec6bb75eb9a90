//go:build typescript

// client/typescript/check.sh builds the program that these tests run.

package stores

import (
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/httpfence"
	"github.com/distlock/distlock/fence/redisfence"
	"github.com/distlock/distlock/fence/sqlfence"
	"github.com/distlock/distlock/internal/server"
)

const typescriptBuild = "../../../../client/typescript/build/out"

// serveHTTP starts a server, and returns its gRPC address and its URL.
func serveHTTP(t *testing.T) (address, url string) {
	srv := runServer(t, server.Config{Address: "127.0.0.1", HTTPAddress: "127.0.0.1:0", InMemory: true})
	return srv.Addr().String(), "http://" + srv.HTTPAddr().String()
}

// typescriptWriter starts a server. It returns its gRPC address, and a program that holds a lock there and writes to a store.
func typescriptWriter(t *testing.T, name, store, target string) (address string, program *exec.Cmd) {
	address, url := serveHTTP(t)
	return address, exec.Command("node", typescriptBuild+"/test/writer.mjs", url, name, store, target)
}

// TestTypeScriptRedisGuard checks that Go and TypeScript can share an account in Redis.
func TestTypeScriptRedisGuard(t *testing.T) {
	for _, account := range []string{"account/é", "account/{1}"} {
		v := newValues(openRedis(t, redisServer))
		key := v.guard.Key(account, "balance")
		address, program := typescriptWriter(t, account, "redis", redisServer.get(t).DSN)
		alternateHolders(t, address, account, program, map[string]func(fence.Pass) error{
			"write": func(pass fence.Pass) error {
				return v.guard.Write(t.Context(), account, pass, []redisfence.Command{redisfence.Do("INCRBY", key, 1)})
			},
			"admit": func(pass fence.Pass) error { return v.guard.Raise(t.Context(), account, pass) },
		})
		if got, err := v.redis.Get(t.Context(), key).Result(); err != nil || got != "11" {
			t.Errorf("%s: the balance is %s, %v; want 10 from TypeScript and 1 from Go", account, got, err)
		}
	}
}

// typescriptBank creates account 1 with a balance of 100. The guard's table does not exist yet.
func typescriptBank(t *testing.T) (db *sql.DB, dsn string, guard *sqlfence.Guard) {
	dsn = dropBankTables(t, "pgx", postgresServer.get(t).DSN)
	db = openDSN(t, "pgx", dsn)
	guard, err := sqlfence.New(db, sqlfence.PostgreSQL, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, statement := range []string{"CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)", "INSERT INTO accounts VALUES (1, 100)"} {
		if _, err := db.ExecContext(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	return db, dsn, guard
}

// TestTypeScriptPostgresGuard checks that Go and TypeScript can share an account in PostgreSQL.
func TestTypeScriptPostgresGuard(t *testing.T) {
	const account = `account/é \'`
	ctx := t.Context()
	db, dsn, guard := typescriptBank(t)
	pay := func(pass fence.Pass) error {
		return guard.Write(ctx, account, pass, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = balance + 1 WHERE id = 1")
			return err
		})
	}
	address, program := typescriptWriter(t, account, "postgres", dsn)
	alternateHolders(t, address, account, program, map[string]func(fence.Pass) error{"write": pay, "admit": pay})
	if got, err := readBalance(t, db); err != nil || got != "122" {
		t.Errorf("the balance is %s, %v; want 100 + 2 × 10 from TypeScript + 2 × 1 from Go", got, err)
	}
}

// TestTypeScriptManual runs the guarded writes in docs/typescript.md.
func TestTypeScriptManual(t *testing.T) {
	db, dsn, guard := typescriptBank(t)
	if _, err := db.ExecContext(t.Context(), guard.Schema()); err != nil {
		t.Fatal(err)
	}
	v := newValues(openRedis(t, redisServer))
	connectionString, _, _ := strings.Cut(dsn, "?") // the parameters are for pgx
	example := strings.NewReplacer(
		"distlock.distlock_fence", sqlfence.DefaultTable,
		"new pg.Pool({", fmt.Sprintf("new pg.Pool({ connectionString: %q,", connectionString),
		"new Redis(", fmt.Sprintf("new Redis(%q, ", redisServer.get(t).DSN),
	).Replace(typescriptExample(t, "PostgresGuard"))

	_, url := serveHTTP(t)
	program := exec.CommandContext(t.Context(), "node", "--input-type=module")
	program.Dir, program.Env = typescriptBuild, append(os.Environ(), "DISTLOCK_URL="+url)
	program.Stdin = strings.NewReader(example)
	if out, err := program.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if got, err := readBalance(t, db); err != nil || got != "150" {
		t.Errorf("the balance in PostgreSQL is %s, %v; want 100, and 50 from the example", got, err)
	}
	if got, err := v.redis.Get(t.Context(), v.guard.Key("account/1", "balance")).Result(); err != nil || got != "50" {
		t.Errorf("the balance in Redis is %s, %v; want 50", got, err)
	}
}

// typescriptExample returns the compiled example of docs/typescript.md that contains marker.
func typescriptExample(t *testing.T, marker string) string {
	files, _ := filepath.Glob(typescriptBuild + "/build/examples/*.mjs")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(text), marker) {
			return string(text)
		}
	}
	t.Fatalf("docs/typescript.md has no example with %s", marker)
	return ""
}

// TestTypeScriptProtectedTable runs the guard with pg and postgres.js against distlock's functions.
func TestTypeScriptProtectedTable(t *testing.T) {
	eachRoute(t, func(t *testing.T, dsn string) {
		address, _, _ := strings.Cut(dsn, "?") // the parameters are for pgx
		forPg, forPostgresJS := newFenced(t, dsn).schema, newFenced(t, dsn).schema
		program := exec.CommandContext(t.Context(), "node", typescriptBuild+"/test/protected.mjs", address, forPg, forPostgresJS)
		if out, err := program.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	})
}

// TestTypeScriptOverHTTP checks that httpfence accepts passHeaders until the next holder has raised the floor.
func TestTypeScriptOverHTTP(t *testing.T) {
	name := strings.Repeat("é/?#%41 +\";,", 512/13)
	guard, written := new(fence.Memory), new(document)
	srv := httptest.NewServer(httpfence.Middleware{Guard: guard, Resource: func(*http.Request) string { return name }}.Wrap(written))
	defer srv.Close()
	address, program := typescriptWriter(t, name, "http", srv.URL)
	alternateHolders(t, address, name, program, map[string]func(fence.Pass) error{
		"put": func(pass fence.Pass) error { return guard.Raise(t.Context(), name, pass) },
	})
	if written.text != "10" {
		t.Errorf("the document is %q, want 10", written.text)
	}
}
