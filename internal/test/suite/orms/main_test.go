// Package orms tests docs/postgresql.md with the real libraries, PostgreSQL, PgBouncer and distlock:
//
//	make orms
//
// The page's code blocks have names. Each replaces the line "SNIPPET name" of a program in testdata/programs.
// TestReaderFollowsTheLinks also follows the pages that lead to this one, and needs Prometheus.
package orms

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	_ "gorm.io/driver/postgres" // keeps the programs' libraries in go.mod
	_ "gorm.io/gorm"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/suite/stores/servers"
)

var (
	repository, tools, work string
	postgres                *servers.Server
	blocks                  = make(map[string]string) // the page's code blocks, by name
	databases               atomic.Int32
)

func TestMain(m *testing.M) {
	if err := setUpAndRun(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func setUpAndRun(m *testing.M) (err error) {
	if repository, err = filepath.Abs("../../../.."); err != nil {
		return err
	}
	if work, err = os.MkdirTemp("", "distlock-orms"); err != nil {
		return err
	}
	defer os.RemoveAll(work)
	if err := errors.Join(readPage(), os.CopyFS(work, os.DirFS("testdata/programs"))); err != nil {
		return err
	}
	if err := insertSnippets(); err != nil {
		return err
	}
	if err := buildPrograms(); err != nil {
		return err
	}
	if postgres, err = servers.Postgres(false); err != nil {
		return err
	}
	m.Run()
	return postgres.Stop()
}

func readPage() error {
	page, err := os.ReadFile(filepath.Join(repository, "docs", "postgresql.md"))
	for _, block := range regexp.MustCompile("(?s)```\\w* ?([\\w-]*)\n(.*?)\n```").FindAllStringSubmatch(string(page), -1) {
		if _, exists := blocks[block[1]]; exists {
			return fmt.Errorf("the page has two blocks named %q", block[1])
		}
		blocks[block[1]] = block[2]
	}
	return err
}

// insertSnippets completes the programs. It fails if the page has a block that no test uses.
func insertSnippets() error {
	used := map[string]bool{"install": true, "protect": true, "protect-rows": true, "with-pass": true, "run": true}
	marker := regexp.MustCompile(`(?m)^([ \t]*)(?://|#|--) SNIPPET (\S+)$`)
	err := filepath.WalkDir(work, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(path, marker.ReplaceAllFunc(text, func(line []byte) []byte {
			match := marker.FindStringSubmatch(string(line))
			indent, name := match[1], match[2]
			used[name] = true
			return []byte(indent + strings.ReplaceAll(blocks[name], "\n", "\n"+indent))
		}), 0o600)
	})
	if err != nil {
		return err
	}
	for name := range blocks {
		if !used[name] {
			return fmt.Errorf("no test uses the page's block %q", name)
		}
	}
	return os.WriteFile(filepath.Join(work, "with-pass"), []byte(blocks["with-pass"]+"\n"), 0o700)
}

func buildPrograms() error {
	install := exec.Command("testdata/tools/install.sh")
	install.Stderr = os.Stderr
	out, err := install.Output()
	if err != nil {
		return fmt.Errorf("failed to install the libraries: %w", err)
	}
	tools = strings.TrimSpace(string(out))
	compile := exec.Command("sh", "build.sh", repository, tools)
	compile.Dir = work
	if out, err := compile.CombinedOutput(); err != nil {
		return fmt.Errorf("failed to build the programs: %w\n%s", err, out)
	}
	_, err = build.Distlock(work)
	return err
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture is a distlock server, and a database that was set up with the page's commands by a role without special privileges.
type fixture struct {
	*testing.T
	db    *sql.DB // connects directly, as the owner of the tables
	locks *client.Client
	env   []string
	name  string // of the database and its owner
	dir   string // where commands run
}

func newFixture(t *testing.T) *fixture {
	f := newEmptyFixture(t)
	f.succeeds(blocks["install"])
	f.exec(createPayments + blocks["protect"])
	return f
}

// newEmptyFixture returns a fixture whose database has neither tables nor the fence.
func newEmptyFixture(t *testing.T) *fixture {
	f := &fixture{T: t, dir: work, name: fmt.Sprintf("shop_%d", databases.Add(1))}
	admin := f.open(postgres.DSN)
	for _, statement := range []string{"CREATE ROLE %s LOGIN", "CREATE DATABASE %[1]s OWNER %[1]s"} {
		_, err := admin.Exec(fmt.Sprintf(statement, f.name))
		check(t, err)
	}
	f.db = f.open(f.address(postgres).String())
	f.env = []string{
		"HOME=" + work, "LC_ALL=C.UTF-8", "PATH=" + work + ":" + tools + "/python/bin:" + os.Getenv("PATH"),
		"CLASSPATH=classes:" + tools + "/jars/*", "PYTHONPATH=" + repository + "/client/python/src", "PYTHONUNBUFFERED=1",
	}
	f.connectTo(postgres)
	f.startLockServer()
	return f
}

func (f *fixture) open(dsn string) *sql.DB {
	db, err := sql.Open("pgx", dsn)
	check(f.T, err)
	f.Cleanup(func() { _ = db.Close() })
	return db
}

// address returns the URL of the fixture's database on PostgreSQL or a pooler.
func (f *fixture) address(s *servers.Server) *url.URL {
	address, err := url.Parse(s.DSN)
	check(f.T, err)
	address.User, address.Path = url.User(f.name), "/"+f.name
	return address
}

// connectTo makes later commands connect to PostgreSQL or a pooler.
func (f *fixture) connectTo(s *servers.Server) {
	address := f.address(s)
	jdbc, pooled := "jdbc:postgresql://"+address.Host+address.Path+"?user="+f.name, ""
	if s != postgres {
		jdbc, pooled = jdbc+"&prepareThreshold=0", "1"
	}
	f.env = append(f.env, "PGHOST="+address.Hostname(), "PGPORT="+address.Port(), "PGDATABASE="+f.name, "PGUSER="+f.name,
		"PGX_URL="+address.String(), "JDBC_URL="+jdbc, "POOLED="+pooled)
}

// usePooler makes later commands share one session through PgBouncer.
func (f *fixture) usePooler(settings ...string) {
	pooler, err := servers.PgBouncer(postgres, 1, settings...)
	check(f.T, err)
	f.Cleanup(func() { check(f.T, pooler.Stop()) })
	f.connectTo(pooler)
	if role := f.succeeds("psql -XAtc 'SELECT session_user'"); role != f.name {
		f.Fatalf("PgBouncer logs in as %q, want %q", role, f.name)
	}
}

func (f *fixture) startLockServer() {
	srv, err := server.New(server.Config{Address: "127.0.0.1", HTTPAddress: "127.0.0.1:0", InMemory: true})
	check(f.T, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	f.Cleanup(func() {
		cancel()
		check(f.T, <-done)
	})
	f.locks, err = client.New([]string{srv.Addr().String()})
	check(f.T, err)
	f.Cleanup(func() { _ = f.locks.Close() })
	f.env = append(f.env, "DISTLOCK_ENDPOINTS="+srv.Addr().String(), "DISTLOCK_URL=http://"+srv.HTTPAddr().String())
}

// command returns a shell command that is killed when the test ends.
func (f *fixture) command(script string) *exec.Cmd {
	cmd := exec.CommandContext(f.Context(), "sh", "-ec", script)
	cmd.Dir, cmd.Env = f.dir, f.env
	return cmd
}

func (f *fixture) succeeds(script string) string {
	f.Helper()
	out, err := f.command(script).CombinedOutput()
	if err != nil {
		f.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (f *fixture) fails(script, want string) {
	f.Helper()
	if out, err := f.command(script).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
		f.Errorf("%s: %v, want a failure with %q\n%s", script, err, want, out)
	}
}

func (f *fixture) exec(statement string, args ...any) {
	f.Helper()
	_, err := f.db.Exec(statement, args...)
	check(f.T, err)
}

func (f *fixture) expect(query string, want any) {
	f.Helper()
	var got string
	check(f.T, f.db.QueryRow(query).Scan(&got))
	if got != fmt.Sprint(want) {
		f.Errorf("%s = %s, want %v", query, got, want)
	}
}

const (
	createPayments = "CREATE TABLE payments (id serial PRIMARY KEY, amount int NOT NULL);"
	countPayments  = "SELECT count(*) FROM payments"
)
