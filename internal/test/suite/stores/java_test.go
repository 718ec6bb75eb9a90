//go:build java

// client/java/integration.sh builds the project that these tests run.

package stores

import (
	"database/sql"
	"fmt"
	"net/url"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
	"github.com/distlock/distlock/internal/server"
)

const javaConsumer = "../../../../client/java/consumer/target"

// java returns a command that runs a class or source file with the consumer project's dependencies.
func java(args ...string) *exec.Cmd {
	flags := []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", javaConsumer + "/classes:" + javaConsumer + "/dependency/*"}
	return exec.Command("java", append(flags, args...)...)
}

// serveJava starts a server, and returns its gRPC address and its URL.
func serveJava(t *testing.T) (address, httpURL string) {
	srv := runServer(t, server.Config{Address: "127.0.0.1", HTTPAddress: "127.0.0.1:0", DataDir: t.TempDir(), HistoryAge: time.Hour, HistoryBytes: 16 << 20})
	return srv.Addr().String(), "http://" + srv.HTTPAddr().String()
}

// javaBank creates account 1 with a balance of 100, and returns the database and its JDBC URL.
func javaBank(t *testing.T) (db *sql.DB, jdbcURL string) {
	dsn := dropBankTables(t, "pgx", postgresServer.get(t).DSN)
	db = openDSN(t, "pgx", dsn)
	for _, statement := range []string{"CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)", "INSERT INTO accounts VALUES (1, 100)"} {
		if _, err := db.ExecContext(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	return db, toJDBC(t, dsn)
}

// toJDBC converts a data source name to a JDBC URL.
func toJDBC(t *testing.T, dsn string) string {
	c, err := pgx.ParseConfig(dsn)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("jdbc:postgresql://%s:%d/%s?%s", c.Host, c.Port, c.Database, url.Values{"user": {c.User}, "password": {c.Password}}.Encode())
}

// TestJavaConsumer checks that a separate Maven project can acquire a lock with the installed artifacts.
func TestJavaConsumer(t *testing.T) {
	_, httpURL := serveJava(t)
	out, err := java("example.Main", httpURL).CombinedOutput()
	if want := `acquired lock "orders/42" with token `; err != nil || !strings.HasPrefix(string(out), want) {
		t.Fatalf("output = %q, %v; want %q", out, err, want)
	}
	t.Logf("%s", out)
}

// TestJavaPostgresGuard checks that Go and Java can share an account in PostgreSQL.
func TestJavaPostgresGuard(t *testing.T) {
	const account = `account/é😀 \'`
	db, jdbcURL := javaBank(t)
	guard, err := sqlfence.New(db, sqlfence.PostgreSQL, "")
	if err != nil {
		t.Fatal(err)
	}
	pay := func(pass fence.Pass) error {
		return guard.Write(t.Context(), account, pass, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(t.Context(), "UPDATE accounts SET balance = balance + 1 WHERE id = 1")
			return err
		})
	}
	address, httpURL := serveJava(t)
	program := java("example.Writer", httpURL, url.QueryEscape(account), jdbcURL)
	alternateHolders(t, address, account, program, map[string]func(fence.Pass) error{"write": pay, "admit": pay})
	if got, err := readBalance(t, db); err != nil || got != "122" {
		t.Errorf("the balance is %s, %v; want 100 + 2 × 10 from Java + 2 × 1 from Go", got, err)
	}
}

// TestJavaProtectedTable runs the guard and Spring's JdbcTemplate against distlock's functions.
func TestJavaProtectedTable(t *testing.T) {
	eachRoute(t, func(t *testing.T, dsn string) {
		jdbcURL := toJDBC(t, dsn) + "&prepareThreshold=0" // prepared statements do not survive transaction pooling
		if out, err := java("example.Protected", jdbcURL, newFenced(t, dsn).schema).CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	})
}
