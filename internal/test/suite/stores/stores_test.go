// Package stores tests the fence guards against real PostgreSQL, MySQL or MariaDB, Redis and SQLite, and has the
// examples that need those stores. It is a separate module so that the main module does not depend on
// their drivers. The tests start their own servers:
//
//	make stores
package stores

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/redis/go-redis/v9"
	_ "modernc.org/sqlite" // driver "sqlite"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/fencetest"
	"github.com/distlock/distlock/fence/redisfence"
	"github.com/distlock/distlock/fence/sqlfence"
	"github.com/distlock/distlock/internal/test/suite/stores/servers"
)

// lazy is a server that is started by the first test that needs it, and stopped by TestMain.
type lazy struct {
	start func() (*servers.Server, error)
	once  sync.Once
	srv   *servers.Server
	err   error
}

func (l *lazy) ensureStarted() (*servers.Server, error) {
	l.once.Do(func() { l.srv, l.err = l.start() })
	return l.srv, l.err
}

func (l *lazy) get(t testing.TB) *servers.Server {
	t.Helper()
	srv, err := l.ensureStarted()
	if err != nil {
		t.Fatal(err)
	}
	return srv
}

func (l *lazy) stop() error {
	l.once.Do(func() {})
	if l.srv == nil {
		return nil
	}
	return l.srv.Stop()
}

var (
	postgresServer = &lazy{start: func() (*servers.Server, error) { return servers.Postgres(false) }}
	mysqlServer    = &lazy{start: func() (*servers.Server, error) { return servers.MySQL(false) }}
	redisServer    = &lazy{start: func() (*servers.Server, error) { return servers.Redis(false) }}
	clusterServer  = &lazy{start: func() (*servers.Server, error) { return servers.Redis(false, "--cluster-enabled", "yes") }}

	poolerServer = &lazy{start: func() (*servers.Server, error) {
		postgres, err := postgresServer.ensureStarted()
		if err != nil {
			return nil, err
		}
		return servers.PgBouncer(postgres, 40)
	}}

	// These servers sync every commit to disk before they respond.
	durablePostgres = &lazy{start: func() (*servers.Server, error) { return servers.Postgres(true) }}
	durableMySQL    = &lazy{start: func() (*servers.Server, error) { return servers.MySQL(true) }}
	durableRedis    = &lazy{start: func() (*servers.Server, error) { return servers.Redis(true) }}
)

func TestMain(m *testing.M) {
	if role := os.Getenv(roleEnv); role != "" {
		if err := runRole(role); err != nil {
			fmt.Println("error:", err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	mysql.SetLogger(&mysql.NopLogger{}) // it would log the deliberate crashes
	os.Exit(run(m))
}

func run(m *testing.M) int {
	code := m.Run()
	for _, l := range []*lazy{poolerServer, postgresServer, mysqlServer, redisServer, clusterServer, durablePostgres, durableMySQL, durableRedis} {
		if err := l.stop(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	return code
}

// database is one of the SQL databases.
type database struct {
	name    string
	driver  string
	dialect sqlfence.Dialect
	dsn     func(t testing.TB) string
	// Statements that create a table of texts with a fence column, set a text, and append to it.
	table, upsert, add string
	// Statements that return a connection's ID and kill a connection.
	connection, kill string
}

// isMariaDB reports whether databases[1] is MariaDB, which has some settings and statements that MySQL lacks.
var isMariaDB = servers.MySQLName() == "MariaDB"

var databases = []*database{
	{
		name: "PostgreSQL", driver: "pgx", dialect: sqlfence.PostgreSQL,
		dsn:        func(t testing.TB) string { return postgresServer.get(t).DSN },
		table:      "CREATE TABLE %s (id BYTEA PRIMARY KEY, text TEXT, fence BIGINT NOT NULL DEFAULT 0)",
		upsert:     "INSERT INTO %s (id, text) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET text = EXCLUDED.text",
		add:        "INSERT INTO %s AS t (id, text) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET text = COALESCE(t.text, '') || EXCLUDED.text",
		connection: "SELECT pg_backend_pid()", kill: "SELECT pg_terminate_backend(%d)",
	},
	{
		name: servers.MySQLName(), driver: "mysql", dialect: sqlfence.MySQL,
		dsn:        func(t testing.TB) string { return mysqlServer.get(t).DSN },
		table:      "CREATE TABLE %s (id BINARY(32) PRIMARY KEY, text LONGTEXT CHARACTER SET utf8mb4, fence BIGINT NOT NULL DEFAULT 0) ENGINE=InnoDB",
		upsert:     "INSERT INTO %s (id, text) VALUES (?, ?) ON DUPLICATE KEY UPDATE text = VALUES(text)",
		add:        "INSERT INTO %s (id, text) VALUES (?, ?) ON DUPLICATE KEY UPDATE text = CONCAT(COALESCE(text, ''), VALUES(text))",
		connection: "SELECT CONNECTION_ID()", kill: "KILL CONNECTION %d",
	},
	{
		name: "SQLite", driver: "sqlite", dialect: sqlfence.SQLite,
		dsn: func(t testing.TB) string {
			return "file:" + filepath.Join(t.TempDir(), "db") + "?_pragma=busy_timeout(60000)&_pragma=journal_mode(WAL)&_pragma=synchronous(OFF)"
		},
		table:  "CREATE TABLE %s (id BLOB PRIMARY KEY, text TEXT, fence INTEGER NOT NULL DEFAULT 0)",
		upsert: "INSERT INTO %s (id, text) VALUES (?, ?) ON CONFLICT (id) DO UPDATE SET text = excluded.text",
		add:    "INSERT INTO %s AS t (id, text) VALUES (?, ?) ON CONFLICT (id) DO UPDATE SET text = COALESCE(t.text, '') || excluded.text",
	},
}

func (d *database) open(t testing.TB) *sql.DB {
	t.Helper()
	return openDSN(t, d.driver, d.dsn(t))
}

func openDSN(t testing.TB, driver, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	if err != nil {
		t.Fatal(err)
	}
	db.SetMaxOpenConns(16)
	db.SetMaxIdleConns(16)
	t.Cleanup(func() { db.Close() })
	return db
}

// placeholder returns the placeholder for a statement's nth argument.
func (d *database) placeholder(n int) string {
	if d.dialect == sqlfence.PostgreSQL {
		return fmt.Sprintf("$%d", n)
	}
	return "?"
}

var tables atomic.Int64

// texts is a table of texts, and the guards of its rows.
type texts struct {
	db     *sql.DB
	on     *database
	table  string
	floors string // the guard's table
	guard  *sqlfence.Guard
	column sqlfence.Column
}

func newTexts(t testing.TB, on *database, db *sql.DB) *texts {
	t.Helper()
	n := tables.Add(1)
	x := &texts{db: db, on: on, table: fmt.Sprintf("texts_%d", n), floors: fmt.Sprintf("fence_%d", n)}
	x.column = sqlfence.Column{Dialect: on.dialect, Table: x.table, Key: "id"}
	var err error
	if x.guard, err = sqlfence.New(db, on.dialect, x.floors); err != nil {
		t.Fatal(err)
	}
	if err := x.guard.CreateTable(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := x.guard.CreateTable(t.Context()); err != nil {
		t.Fatal("again: ", err)
	}
	if _, err := db.ExecContext(t.Context(), fmt.Sprintf(on.table, x.table)); err != nil {
		t.Fatal(err)
	}
	return x
}

// hash returns the key of a resource's row. Names are hashed because they can be any string.
func hash(resource string) []byte {
	h := sha256.Sum256([]byte(resource))
	return h[:]
}

// set writes a text without a guard.
func (x *texts) set(ctx context.Context, q sqlfence.Querier, resource, s string) error {
	_, err := q.ExecContext(ctx, fmt.Sprintf(x.on.upsert, x.table), hash(resource), fmt.Sprintf("%x", s))
	return err
}

// append adds to a text without a guard.
func (x *texts) append(ctx context.Context, q sqlfence.Querier, resource, s string) error {
	_, err := q.ExecContext(ctx, fmt.Sprintf(x.on.add, x.table), hash(resource), fmt.Sprintf("%x", s))
	return err
}

// another returns the same tables, as another process sees them.
func (x *texts) another() (*texts, error) {
	other := *x
	guard, err := sqlfence.New(x.db, x.on.dialect, x.floors)
	other.guard = guard
	return &other, err
}

// errFull is the error that Fail injects.
var errFull = errors.New("the disk is full")

func (x *texts) Read(ctx context.Context, resource string) (string, error) {
	var hex sql.NullString
	err := x.db.QueryRowContext(ctx, fmt.Sprintf("SELECT text FROM %s WHERE id = %s", x.table, x.on.placeholder(1)), hash(resource)).Scan(&hex)
	if errors.Is(err, sql.ErrNoRows) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var s []byte
	if hex.String != "" {
		_, err = fmt.Sscanf(hex.String, "%x", &s)
	}
	return string(s), err
}

// rows is a subject guarded by rows in the guard's own table.
type rows struct{ *texts }

func (r rows) Write(ctx context.Context, resource string, pass fence.Pass, s string) error {
	return r.guard.Write(ctx, resource, pass, func(tx *sql.Tx) error { return r.append(ctx, tx, resource, s) })
}

func (r rows) Fail(ctx context.Context, resource string, pass fence.Pass, s string) error {
	return r.guard.Write(ctx, resource, pass, func(tx *sql.Tx) error {
		return errors.Join(r.append(ctx, tx, resource, s), errFull)
	})
}

func (r rows) Another() (fencetest.Subject, error) {
	x, err := r.another()
	return rows{x}, err
}

func (r rows) Raise(ctx context.Context, resource string, pass fence.Pass) error {
	return r.guard.Raise(ctx, resource, pass)
}

// Interrupt makes the database kill the connection between the write and the commit.
func (r rows) Interrupt(ctx context.Context, resource string, pass fence.Pass, s string) error {
	return r.guard.Write(ctx, resource, pass, func(tx *sql.Tx) error {
		if err := r.append(ctx, tx, resource, s); err != nil {
			return err
		}
		return r.killConnection(ctx, tx)
	})
}

// killConnection kills the transaction's connection from another connection. SQLite has no connection to
// kill, so it returns an error, which rolls the transaction back.
func (x *texts) killConnection(ctx context.Context, tx *sql.Tx) error {
	if x.on.connection == "" {
		return errors.New("cut")
	}
	var id int64
	if err := tx.QueryRowContext(ctx, x.on.connection).Scan(&id); err != nil {
		return err
	}
	_, err := x.db.ExecContext(ctx, fmt.Sprintf(x.on.kill, id))
	return err
}

// columns is a subject guarded by a column of the row itself.
type columns struct{ *texts }

// insertRow inserts the row with floor 0 and no text, without a guard.
func (c columns) insertRow(ctx context.Context, resource string) error {
	insert := fmt.Sprintf("INSERT INTO %s (id) SELECT %s WHERE NOT EXISTS (SELECT 1 FROM %s WHERE id = %s)", c.table, c.on.placeholder(1), c.table, c.on.placeholder(2))
	switch c.on.dialect {
	case sqlfence.PostgreSQL:
		insert = fmt.Sprintf("INSERT INTO %s (id) VALUES ($1) ON CONFLICT DO NOTHING", c.table)
	case sqlfence.MySQL:
		insert = fmt.Sprintf("INSERT IGNORE INTO %s (id) VALUES (?)", c.table)
	case sqlfence.SQLite:
		insert = fmt.Sprintf("INSERT INTO %s (id) VALUES (?) ON CONFLICT DO NOTHING", c.table)
	}
	_, err := c.db.ExecContext(ctx, insert, hash(resource))
	return err
}

// update replaces a text.
func (c columns) update(ctx context.Context, q sqlfence.Querier, resource string, pass fence.Pass, s string) error {
	return c.column.Update(ctx, q, resource, pass, hash(resource), "text = "+c.on.placeholder(1), fmt.Sprintf("%x", s))
}

// add appends to a text.
func (c columns) add(ctx context.Context, q sqlfence.Querier, resource string, pass fence.Pass, s string) error {
	return c.column.Update(ctx, q, resource, pass, hash(resource), "text = "+c.concat(), fmt.Sprintf("%x", s))
}

// concat returns an SQL expression that appends an argument to the text.
func (c columns) concat() string {
	if c.on.dialect == sqlfence.MySQL {
		return "CONCAT(COALESCE(text, ''), ?)"
	}
	return "COALESCE(text, '') || " + c.on.placeholder(1)
}

// Fail rolls back its own transaction after the update.
func (c columns) Fail(ctx context.Context, resource string, pass fence.Pass, s string) error {
	tx, err := c.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	return errors.Join(c.add(ctx, tx, resource, pass, s), errFull)
}

func (c columns) Another() (fencetest.Subject, error) {
	x, err := c.another()
	return columns{x}, err
}

func (c columns) Write(ctx context.Context, resource string, pass fence.Pass, s string) error {
	err := c.add(ctx, c.db, resource, pass, s)
	if errors.Is(err, sql.ErrNoRows) {
		if err := c.insertRow(ctx, resource); err != nil {
			return err
		}
		err = c.add(ctx, c.db, resource, pass, s)
	}
	return err
}

func (c columns) Raise(ctx context.Context, resource string, pass fence.Pass) error {
	err := c.column.Raise(ctx, c.db, resource, pass, hash(resource))
	if errors.Is(err, sql.ErrNoRows) {
		if err := c.insertRow(ctx, resource); err != nil {
			return err
		}
		err = c.column.Raise(ctx, c.db, resource, pass, hash(resource))
	}
	return err
}

func (c columns) Interrupt(ctx context.Context, resource string, pass fence.Pass, s string) error {
	tx, err := c.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := c.add(ctx, tx, resource, pass, s); err != nil {
		return err
	}
	if err := c.killConnection(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}

var (
	_ fencetest.Interrupter = rows{}
	_ fencetest.Interrupter = columns{}
)

// values is a subject in Redis, guarded by the script.
type values struct {
	guard *redisfence.Guard
	redis redis.UniversalClient
}

func newValues(c redis.UniversalClient, options ...redisfence.Option) values {
	guard, err := redisfence.New(evaler(c), options...)
	if err != nil {
		panic(err)
	}
	return values{guard: guard, redis: c}
}

func evaler(c redis.UniversalClient) redisfence.Evaler {
	return redisfence.EvalFunc(func(ctx context.Context, script string, keys []string, args ...any) (any, error) {
		return c.Eval(ctx, script, keys, args...).Result()
	})
}

func (v values) Another() (fencetest.Subject, error) { return newValues(v.redis), nil }

func (v values) key(resource string) string { return v.guard.Key(resource, "text") }

func (v values) Write(ctx context.Context, resource string, pass fence.Pass, s string) error {
	return v.guard.Write(ctx, resource, pass, []redisfence.Command{redisfence.Do("APPEND", v.key(resource), s)})
}

// Fail makes a second command fail. Redis does not undo the first.
func (v values) Fail(ctx context.Context, resource string, pass fence.Pass, s string) error {
	return v.guard.Write(ctx, resource, pass, []redisfence.Command{
		redisfence.Do("APPEND", v.key(resource), s), redisfence.Do("LPUSH", v.key(resource), s),
	})
}

func (v values) Raise(ctx context.Context, resource string, pass fence.Pass) error {
	return v.guard.Raise(ctx, resource, pass)
}

func (v values) Read(ctx context.Context, resource string) (string, error) {
	s, err := v.redis.Get(ctx, v.key(resource)).Result()
	if errors.Is(err, redis.Nil) {
		err = nil
	}
	return s, err
}

// Interrupt makes the script fail on a command that does not match its key's type.
func (v values) Interrupt(ctx context.Context, resource string, pass fence.Pass, s string) error {
	return v.guard.Write(ctx, resource, pass, []redisfence.Command{redisfence.Do("LPUSH", v.key(resource), s)})
}

func openRedis(t testing.TB, on *lazy) redis.UniversalClient {
	t.Helper()
	c := redis.NewClient(&redis.Options{Addr: on.get(t).DSN, MaxRetries: -1, PoolSize: 16})
	t.Cleanup(func() { c.Close() })
	if err := c.FlushAll(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestGuardRowMeetsTheContract(t *testing.T) {
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			t.Parallel()
			db := on.open(t)
			newSubject := func(t *testing.T) fencetest.Subject { return rows{newTexts(t, on, db)} }
			fencetest.Run(t, newSubject)
			fencetest.RunContextErrors(t, newSubject)
		})
	}
}

func TestFenceColumnMeetsTheContract(t *testing.T) {
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			t.Parallel()
			db := on.open(t)
			newSubject := func(t *testing.T) fencetest.Subject { return columns{newTexts(t, on, db)} }
			fencetest.Run(t, newSubject)
			fencetest.RunContextErrors(t, newSubject)
		})
	}
}

func TestRedisMeetsTheContract(t *testing.T) {
	newSubject := func(t *testing.T) fencetest.Subject { return newValues(openRedis(t, redisServer)) }
	fencetest.Run(t, newSubject)
	fencetest.RunContextErrors(t, newSubject)
}
