package sqlfence_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"
	"testing"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

// These tests use fake drivers. internal/test/suite/stores runs the guards on real databases.

func TestNamesAreChecked(t *testing.T) {
	for _, name := range []string{"a b", "a;drop", `"a`, `"a"b"`, `"a";drop`, "`a`", "a.b.c", `"a"."b"."c"`, "1a", "a.", ".a", "é", `""`, "\"\x00\"", "\"\xff\"", "a\n"} {
		if _, err := sqlfence.New(nil, sqlfence.SQLite, name); err == nil {
			t.Errorf("%q was accepted as a table name", name)
		}
		for _, c := range []sqlfence.Column{{Table: name, Key: "id"}, {Table: "t", Key: name}, {Table: "t", Key: "id", Floor: name}} {
			c.Dialect = sqlfence.SQLite
			if err := c.Raise(t.Context(), nil, "r", fence.Pass{Token: 1, Floor: 1}, 1); err == nil || !strings.Contains(err.Error(), "not a valid") {
				t.Errorf("%+v: %v", c, err)
			}
		}
	}
	for _, d := range []sqlfence.Dialect{0, 4, -1} {
		if _, err := sqlfence.New(nil, d, ""); err == nil {
			t.Errorf("%d was accepted as a dialect", d)
		}
		if err := (sqlfence.Column{Dialect: d, Table: "t", Key: "id"}).Raise(t.Context(), nil, "r", fence.Pass{Token: 1, Floor: 1}, 1); err == nil {
			t.Errorf("%d was accepted as a dialect", d)
		}
	}
}

func TestSchema(t *testing.T) {
	for d, want := range map[sqlfence.Dialect]string{sqlfence.PostgreSQL: "BYTEA PRIMARY KEY", sqlfence.MySQL: "ENGINE=InnoDB", sqlfence.SQLite: "WITHOUT ROWID"} {
		g, err := sqlfence.New(nil, d, "app.floors")
		if err != nil || !strings.Contains(g.Schema(), want) || !strings.Contains(g.Schema(), "IF NOT EXISTS app.floors (") {
			t.Errorf("%v, %s", err, g.Schema())
		}
	}
}

func TestInvalidPassRunsNoQuery(t *testing.T) {
	g, err := sqlfence.New(nil, sqlfence.PostgreSQL, "")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := g.Admit(t.Context(), nil, "r", fence.Pass{}); !errors.Is(err, fence.ErrInvalidPass) {
		t.Error(err)
	}
	c := sqlfence.Column{Dialect: sqlfence.MySQL, Table: "t", Key: "id"}
	if err := c.Update(t.Context(), nil, "r", fence.Pass{Token: 1, Floor: 2}, 1, "a = 1"); !errors.Is(err, fence.ErrInvalidPass) {
		t.Error(err)
	}
}

// TestQuotedNames checks that quoted names are used as written.
func TestQuotedNames(t *testing.T) {
	for name, want := range map[string]string{
		"floors": "main.floors", `"Fence Table"`: `main."Fence Table"`, `"My""App"."t"`: `"My""App"."t"`, `app."é;--"`: `app."é;--"`,
	} {
		if g, err := sqlfence.New(nil, sqlfence.SQLite, name); err != nil || !strings.Contains(g.Schema(), " "+want+" (") {
			t.Errorf("%s: %v, %+v", name, err, g)
		}
	}
	if g, err := sqlfence.New(nil, sqlfence.MySQL, "`my-app`.`a``b`"); err != nil || !strings.Contains(g.Schema(), " `my-app`.`a``b` (") {
		t.Errorf("%v, %+v", err, g)
	}
	if _, err := sqlfence.New(nil, sqlfence.MySQL, `"a"`); err == nil {
		t.Error("a string literal was accepted as a table name")
	}
}

// noMatchDriver is a driver whose updates match no row, although its queries return one.
type noMatchDriver struct{ queries []string }

func (c *noMatchDriver) Connect(context.Context) (driver.Conn, error) { return c, nil }
func (c *noMatchDriver) Driver() driver.Driver                        { return nil }
func (c *noMatchDriver) Begin() (driver.Tx, error)                    { return nil, errors.ErrUnsupported }
func (c *noMatchDriver) Close() error                                 { return nil }
func (c *noMatchDriver) Prepare(query string) (driver.Stmt, error) {
	c.queries = append(c.queries, query)
	return noMatchStmt{}, nil
}

type noMatchStmt struct{}

func (noMatchStmt) Close() error                               { return nil }
func (noMatchStmt) NumInput() int                              { return -1 }
func (noMatchStmt) Exec([]driver.Value) (driver.Result, error) { return driver.RowsAffected(0), nil }
func (noMatchStmt) Query([]driver.Value) (driver.Rows, error)  { return &noMatchRows{}, nil }

type noMatchRows struct{}

func (*noMatchRows) Columns() []string { return []string{"fence"} }
func (*noMatchRows) Close() error      { return nil }
func (*noMatchRows) Next(to []driver.Value) error {
	to[0] = int64(1)
	return nil
}

// TestUpdateRunsOnce checks that Update does not retry, whatever row count the driver reports.
func TestUpdateRunsOnce(t *testing.T) {
	var d noMatchDriver
	db := sql.OpenDB(&d)
	defer db.Close()
	c := sqlfence.Column{Dialect: sqlfence.SQLite, Table: "accounts", Key: "id"}
	err := c.Update(t.Context(), db, "r", fence.Pass{Token: 5, Floor: 4}, 42, "balance = balance + ?, at = ?", 50, "now")
	if !errors.Is(err, sql.ErrNoRows) || len(d.queries) != 2 {
		t.Errorf("%v after %q", err, d.queries)
	}
	if got, want := d.queries[0], "UPDATE accounts SET fence = MAX(fence, ?), balance = balance + ?, at = ?\n WHERE id = ? AND fence <= ?"; got != want {
		t.Errorf("%s\nwant\n%s", got, want)
	}
}

// broken is a driver that executes each statement, loses the response and reports a bad connection, as
// some drivers do. A *sql.DB retries such a statement.
type broken struct{ done int }

func (b *broken) Connect(context.Context) (driver.Conn, error) { return b, nil }
func (b *broken) Driver() driver.Driver                        { return nil }
func (b *broken) Begin() (driver.Tx, error)                    { return nil, errors.ErrUnsupported }
func (b *broken) Close() error                                 { return nil }
func (b *broken) Prepare(string) (driver.Stmt, error)          { return brokenStmt{b}, nil }

type brokenStmt struct{ *broken }

func (b brokenStmt) NumInput() int { return -1 }
func (b brokenStmt) Exec([]driver.Value) (driver.Result, error) {
	b.done++
	return nil, driver.ErrBadConn
}
func (b brokenStmt) Query([]driver.Value) (driver.Rows, error) {
	b.done++
	return nil, driver.ErrBadConn
}

// TestLostResponseIsNotRetried checks that a write whose response is lost runs once and returns an error.
func TestLostResponseIsNotRetried(t *testing.T) {
	for dialect, set := range map[sqlfence.Dialect]string{sqlfence.PostgreSQL: "n = n + $1", sqlfence.MySQL: "n = n + ?", sqlfence.SQLite: "n = n + ?"} {
		var d broken
		db := sql.OpenDB(&d)
		err := sqlfence.Column{Dialect: dialect, Table: "accounts", Key: "id"}.Update(t.Context(), db, "r", fence.Pass{Token: 5, Floor: 4}, 42, set, 50)
		db.Close()
		if !errors.Is(err, driver.ErrBadConn) || d.done != 1 {
			t.Errorf("dialect %d: done %d times, %v", dialect, d.done, err)
		}
	}
}

// logged is an application's wrapper around a pool that has only the methods of a Querier.
type logged struct{ db *sql.DB }

func (l logged) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	return l.db.ExecContext(ctx, query, args...)
}

func (l logged) QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row {
	return l.db.QueryRowContext(ctx, query, args...)
}

// TestWrapperThatHidesPoolIsRejected checks that no statement runs on such a wrapper. A pool would repeat
// a write whose response was lost, and could send BEGIN and ROLLBACK to different connections.
func TestWrapperThatHidesPoolIsRejected(t *testing.T) {
	pass := fence.Pass{Token: 5, Floor: 4}
	for _, dialect := range []sqlfence.Dialect{sqlfence.PostgreSQL, sqlfence.MySQL, sqlfence.SQLite} {
		var d broken
		db := sql.OpenDB(&d)
		err := sqlfence.Column{Dialect: dialect, Table: "accounts", Key: "id"}.Update(t.Context(), logged{db}, "r", pass, 42, "n = n + 1")
		if err == nil || !strings.Contains(err.Error(), "transaction on a single connection") || d.done != 0 {
			t.Errorf("dialect %d: done %d times, %v", dialect, d.done, err)
		}
		g, err := sqlfence.New(db, dialect, "")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := g.Admit(t.Context(), logged{db}, "r", pass); err == nil || !strings.Contains(err.Error(), "transaction on a single connection") || d.done != 0 {
			t.Errorf("dialect %d: Admit did %d statements, %v", dialect, d.done, err)
		}
		db.Close()
	}
}

// scripted is a driver that delegates to functions.
type scripted struct {
	exec   func(args []driver.Value)
	query  func(query string) []driver.Value
	commit func() error
}

func (s *scripted) Connect(context.Context) (driver.Conn, error) { return s, nil }
func (s *scripted) Driver() driver.Driver                        { return nil }
func (s *scripted) Begin() (driver.Tx, error)                    { return s, nil }
func (s *scripted) Commit() error                                { return s.commit() }
func (s *scripted) Rollback() error                              { return nil }
func (s *scripted) Close() error                                 { return nil }
func (s *scripted) Prepare(query string) (driver.Stmt, error)    { return scriptedStmt{s, query}, nil }

type scriptedStmt struct {
	*scripted
	text string
}

func (s scriptedStmt) NumInput() int { return -1 }
func (s scriptedStmt) Exec(args []driver.Value) (driver.Result, error) {
	s.exec(args)
	return lastID(0), nil
}
func (s scriptedStmt) Query([]driver.Value) (driver.Rows, error) {
	row := scriptedRow(s.query(s.text))
	return &row, nil
}

type lastID int64

func (id lastID) LastInsertId() (int64, error) { return int64(id), nil }
func (id lastID) RowsAffected() (int64, error) { return 0, nil }

type scriptedRow []driver.Value

func (r *scriptedRow) Columns() []string { return make([]string, len(*r)) }
func (r *scriptedRow) Close() error      { return nil }
func (r *scriptedRow) Next(to []driver.Value) error {
	copy(to, *r)
	return nil
}

// TestLeftoverInsertIDIsIgnored checks that in MySQL a stale write is rejected even if an earlier write
// left a very similar LAST_INSERT_ID on the connection.
func TestLeftoverInsertIDIsIgnored(t *testing.T) {
	var old int64
	d := &scripted{
		exec: func(args []driver.Value) {
			for _, a := range args {
				if n, ok := a.(int64); ok {
					old = max(old, n+1)
				}
			}
		},
		query: func(query string) []driver.Value {
			if strings.Contains(query, "LAST_INSERT_ID") {
				return []driver.Value{old}
			}
			return []driver.Value{int64(fence.MaxToken)}
		},
	}
	db := sql.OpenDB(d)
	defer db.Close()
	c := sqlfence.Column{Dialect: sqlfence.MySQL, Table: "accounts", Key: "id"}
	err := c.Update(t.Context(), db, "r", fence.Pass{Token: fence.MaxToken - 1, Floor: fence.MaxToken - 1}, 42, "balance = 0")
	if stale := new(fence.StaleError); !errors.As(err, &stale) || stale.Stored != fence.MaxToken {
		t.Errorf("Update = %v", err)
	}
}

// TestRaiseRetriesFailedCommit checks that Raise retries a serialization failure on commit, which is safe
// because none of the caller's code has run.
func TestRaiseRetriesFailedCommit(t *testing.T) {
	commits := 0
	d := &scripted{
		exec:  func([]driver.Value) {},
		query: func(string) []driver.Value { return []driver.Value{int64(5), int64(1)} },
		commit: func() error {
			if commits++; commits < 4 {
				return errors.New("Error 1213 (40001): Deadlock found when trying to get lock")
			}
			return nil
		},
	}
	db := sql.OpenDB(d)
	defer db.Close()
	g, err := sqlfence.New(db, sqlfence.MySQL, "")
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Raise(t.Context(), "r", fence.Pass{Token: 5, Floor: 5}); err != nil || commits != 4 {
		t.Errorf("%v after %d commits", err, commits)
	}
	commits = 0
	if err := g.Write(t.Context(), "r", fence.Pass{Token: 5, Floor: 5}, func(*sql.Tx) error { return nil }); err == nil || commits != 1 {
		t.Errorf("a write: %v after %d commits", err, commits)
	}
}

// TestUnsupportedQuerierIsRejected checks that an unusable transaction type gets a helpful error.
func TestUnsupportedQuerierIsRejected(t *testing.T) {
	g, err := sqlfence.New(nil, sqlfence.PostgreSQL, "")
	if err != nil {
		t.Fatal(err)
	}
	var tx struct{ sqlfence.Querier } // has ExecContext only
	if _, err := g.Admit(t.Context(), tx, "r", fence.Pass{Token: 1, Floor: 1}); err == nil || !strings.Contains(err.Error(), "use RowFunc") {
		t.Error(err)
	}
	if _, err := g.AdmitAll(t.Context(), tx, nil); err == nil {
		t.Error("AdmitAll accepted an empty map")
	}
}

// TestPlaceholders checks that set can neither refer to the guard's own arguments, which are in the same
// statement, nor hide its condition.
func TestPlaceholders(t *testing.T) {
	one, none := []any{50}, []any(nil)
	for _, c := range []struct {
		dialect sqlfence.Dialect
		set     string
		args    []any
		want    string // in the error; "" for none
	}{
		{sqlfence.SQLite, "a = ?", one, ""},
		{sqlfence.SQLite, `a = '?''?' || ? || "b?" || [c?] || ` + "`d?` -- ?\n || /* ? */ 'x'", one, ""},
		{sqlfence.SQLite, "a$1 = ?", one, ""},
		{sqlfence.SQLite, "a = ?1", one, "use ? for each"},
		{sqlfence.SQLite, "a = :amount", one, "use ? for each"},
		{sqlfence.SQLite, "a = @amount", one, "use ? for each"},
		{sqlfence.SQLite, "a = $amount", one, "use ? for each"},
		{sqlfence.SQLite, "a = '' || :amount", one, "use ? for each"},
		{sqlfence.SQLite, "a = ?, b = ?", one, "2 placeholders for 1"},
		{sqlfence.SQLite, "a = 5", one, "0 placeholders for 1"},
		{sqlfence.SQLite, "a = 5 /* to the end", none, "no */"},
		{sqlfence.SQLite, "a = 5 /*/", none, "no */"},
		{sqlfence.SQLite, "a = 'to the end", none, "no '"},
		{sqlfence.SQLite, "a = ?;", one, "semicolon"},
		{sqlfence.SQLite, `a = '\'; -- '`, none, "semicolon"},
		{sqlfence.SQLite, `a = ';'';' || "b;" || [c;] /* ; */ -- ;`, none, ""},
		{sqlfence.SQLite, "a = 5 -- \x00", none, "NUL"},
		{sqlfence.MySQL, "a = ?;", one, "semicolon"},
		{sqlfence.MySQL, `a = 'it\'s';`, none, "semicolon"},
		{sqlfence.MySQL, "a = 5--1;", none, "semicolon"},
		{sqlfence.MySQL, "a = 5 --\n;", none, "semicolon"},
		{sqlfence.MySQL, "a = 5 /* it's */; /* it's */", none, "semicolon"},
		{sqlfence.MySQL, "a = 5 /*! ; */", none, "semicolon"},
		{sqlfence.MySQL, "`a;` = ';'';', b = \";\" /* ; */ # ;\n -- ;", none, ""},
		{sqlfence.MySQL, `a = 'it\'s; fine'`, none, ""},
		{sqlfence.MySQL, `a = 'C:\', b = ';'`, none, ""}, // with NO_BACKSLASH_ESCAPES
		{sqlfence.PostgreSQL, "a = $1", one, ""},
		{sqlfence.PostgreSQL, "a = $1 + $2", one, "$2 in"},
		{sqlfence.PostgreSQL, "a = $0", one, "$0 in"},
		{sqlfence.PostgreSQL, "a = $99999999999999999999", one, "$99999999999999999999 in"},
		{sqlfence.MySQL, "a = ?", one, ""},
		{sqlfence.MySQL, "a = last_insert_id(6)", none, "LAST_INSERT_ID"},
	} {
		d := &noMatchDriver{}
		db := sql.OpenDB(d)
		column := sqlfence.Column{Dialect: c.dialect, Table: "accounts", Key: "id"}
		err := column.Update(t.Context(), db, "r", fence.Pass{Token: 5, Floor: 4}, 42, c.set, c.args...)
		db.Close()
		if rejected := len(d.queries) == 0; rejected != (c.want != "") || rejected && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q with %v: %v, after %q", c.set, c.args, err, d.queries)
		}
		if len(d.queries) > 0 && c.dialect != sqlfence.PostgreSQL && !strings.Contains(d.queries[0], c.set+"\n WHERE") {
			t.Errorf("a comment may hide the condition of %q", d.queries[0])
		}
	}
}

func TestNoPassesAreInvalid(t *testing.T) {
	if err := admitting(t, nil).WriteAll(t.Context(), nil, nil); !errors.Is(err, fence.ErrInvalidPass) {
		t.Errorf("WriteAll = %v, want fence.ErrInvalidPass", err)
	}
}
