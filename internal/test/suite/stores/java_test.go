//go:build java

// client/java/integration.sh builds the project that these tests run.

package stores

import (
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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

// javaManual is the program around the manual's examples. It takes the URLs of the server and the database, and the examples.
const javaManual = `
import io.github.distlock.*;
import io.github.distlock.shedlock.*;
import io.github.distlock.spring.*;
import java.time.*;
import java.util.*;
import java.util.concurrent.*;
import net.javacrumbs.shedlock.core.*;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

class Manual {
    static Distlock.Builder builder = Distlock.builder(%q);

    public static void main(String[] args) throws Exception {
        var dataSource = new org.postgresql.ds.PGSimpleDataSource();
        dataSource.setURL(%q);
        try (var connection = dataSource.getConnection()) {
            connection.createStatement().execute(JdbcGuard.postgresql().schema());
        }
        %s
    }
}`

// TestJavaManual compiles and runs the examples in docs/java.md.
func TestJavaManual(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/java.md")
	if err != nil {
		t.Fatal(err)
	}
	_, httpURL := serveJava(t)
	var examples strings.Builder
	for _, block := range regexp.MustCompile("(?s)```java\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], "client.divide(") { // it runs until it is interrupted, so its items do that
			block[1] = strings.Replace(block[1], "Thread.sleep(", "main.interrupt(); Thread.sleep(", 1)
			block[1] = "var main = Thread.currentThread();\ntry {\n" + block[1] + "} catch (InterruptedException left) { Thread.interrupted(); }\n"
		}
		if strings.Contains(block[1], "client.forceRelease(") {
			block[1] = "client.acquire(\"orders/42\");\n" + block[1] // the holder that it breaks
		}
		example := strings.NewReplacer("http://localhost:50080", httpURL, "distlock.distlock_fence", "distlock_fence").Replace(block[1])
		fmt.Fprintf(&examples, "try (Distlock client = builder.build()) {\n%s}\n", example)
	}
	db, jdbcURL := javaBank(t)
	source := filepath.Join(t.TempDir(), "Manual.java")
	if err := os.WriteFile(source, fmt.Appendf(nil, javaManual, httpURL, jdbcURL, &examples), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := java(source).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, want := range []string{"slots [0]", "nightly job", "exporting", "leading", "took over", "working on ", "report", "locked", "in a transaction"} {
		if !strings.Contains(string(out), want) {
			t.Errorf("the examples printed %q, want %q", out, want)
		}
	}
	if got, err := readBalance(t, db); err != nil || got != "90" {
		t.Errorf("the balance is %s, %v; want 90", got, err)
	}
}
