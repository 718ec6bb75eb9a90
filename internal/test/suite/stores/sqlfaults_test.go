package stores

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

// execute runs statements in which %[1]s is x's table and %[2]s is its guard's table.
func execute(t *testing.T, x *texts, statements ...string) {
	t.Helper()
	for _, s := range statements {
		if strings.Contains(s, "%") {
			s = fmt.Sprintf(s+"%.0[1]s%.0[2]s", x.table, strings.Replace(x.table, "texts", "fence", 1))
		}
		if _, err := x.db.ExecContext(t.Context(), s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// TestColumnRunsOnce checks that a non-idempotent statement runs once, however triggers affect its row
// count.
func TestColumnRunsOnce(t *testing.T) {
	table := "CREATE TABLE %[1]s_a (id INT PRIMARY KEY, balance INT NOT NULL, fence BIGINT NOT NULL DEFAULT 0, at VARCHAR(40))"
	insert := "INSERT INTO %[1]s_a (id, balance) VALUES (1, 100)"
	for _, c := range []struct {
		name string
		on   *database
		view bool
		make []string
	}{
		{databases[1].name + ", a trigger", databases[1], false, []string{table, insert,
			"CREATE TRIGGER %[1]s_t BEFORE UPDATE ON %[1]s_a FOR EACH ROW SET NEW.at = NOW()"}},
		{databases[1].name + ", a trigger that logs", databases[1], false, []string{table, insert, "CREATE TABLE %[1]s_l (id INT AUTO_INCREMENT PRIMARY KEY)",
			"CREATE TRIGGER %[1]s_t AFTER UPDATE ON %[1]s_a FOR EACH ROW INSERT INTO %[1]s_l VALUES ()"}},
		{"PostgreSQL, redundant updates", databases[0], false, []string{table, insert,
			"CREATE TRIGGER t BEFORE UPDATE ON %[1]s_a FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"}},
		{"PostgreSQL, a view", databases[0], true, []string{table, insert, "CREATE VIEW %[1]s_v AS SELECT * FROM %[1]s_a",
			"CREATE FUNCTION %[1]s_f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE %[1]s_a SET balance = NEW.balance, fence = NEW.fence WHERE id = NEW.id; RETURN NEW; END $$",
			"CREATE TRIGGER t INSTEAD OF UPDATE ON %[1]s_v FOR EACH ROW EXECUTE FUNCTION %[1]s_f()"}},
		{"SQLite, a trigger", databases[2], false, []string{table, insert,
			"CREATE TRIGGER %[1]s_t AFTER UPDATE ON %[1]s_a BEGIN UPDATE %[1]s_a SET at = 'now' WHERE id = NEW.id; END"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx := t.Context()
			x := newTexts(t, c.on, c.on.open(t))
			execute(t, x, c.make...)
			column := sqlfence.Column{Dialect: c.on.dialect, Table: x.table + "_a", Key: "id"}
			if c.view {
				column.Table = x.table + "_v"
			}
			set := "balance = balance + " + c.on.placeholder(1)
			if err := column.Update(ctx, x.db, "r", pass(7), 1, set, 50); err != nil {
				t.Error(err)
			}
			for range 2 { // a write that changes nothing is valid
				if err := column.Update(ctx, x.db, "r", pass(7), 1, set, 0); err != nil {
					t.Error("without effect:", err)
				}
			}
			if err := column.Raise(ctx, x.db, "r", pass(8), 1); err != nil {
				t.Error(err)
			}
			if err := column.Update(ctx, x.db, "r", pass(7), 1, set, 50); !isStale(err, 7, 8) {
				t.Errorf("stale: %v", err)
			}
			if err := column.Update(ctx, x.db, "r", pass(8), 2, set, 50); !errors.Is(err, sql.ErrNoRows) {
				t.Errorf("missing: %v", err)
			}
			var balance int
			if err := x.db.QueryRowContext(ctx, "SELECT balance FROM "+x.table+"_a").Scan(&balance); err != nil || balance != 150 {
				t.Errorf("the balance is %d, %v; want 150", balance, err)
			}
		})
	}
}

// TestWriteReportsLostTransaction checks that Write fails if its transaction ends during the callback,
// even if the callback returns no error.
func TestWriteReportsLostTransaction(t *testing.T) {
	for _, c := range []struct {
		on *database
		by string
	}{
		{databases[0], "ROLLBACK"}, {databases[0], "COMMIT"}, {databases[0], "SELECT 1/0"},
		{databases[0], "kill"}, {databases[1], "kill"},
		{databases[0], "tx.Commit"}, {databases[0], "tx.Rollback"}, {databases[1], "tx.Commit"}, {databases[1], "tx.Rollback"}, {databases[2], "tx.Commit"}, {databases[2], "tx.Rollback"},
		{databases[1], "TRUNCATE TABLE %[1]s"}, {databases[1], "CREATE TABLE %[1]s_new (id INT)"}, {databases[1], "deadlock"},
		{databases[2], "REPLACE INTO %[1]s (id, fence) VALUES (x'02', 1); INSERT OR ROLLBACK INTO %[1]s (id) VALUES (x'00')"}, {databases[2], "COMMIT"},
	} {
		t.Run(c.on.name+"/"+strings.Join(strings.Fields(c.by)[:1], ""), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			x := newTexts(t, c.on, c.on.open(t))
			for _, id := range []string{"X'00'", "X'01'"} {
				if c.on.dialect == sqlfence.PostgreSQL {
					id = `'\x` + id[2:]
				}
				execute(t, x, "INSERT INTO %[1]s (id) VALUES ("+id+")")
			}
			err := x.guard.Write(ctx, "r", pass(7), func(tx *sql.Tx) error {
				switch c.by {
				case "kill": // no statement follows
					return x.killConnection(ctx, tx)
				case "deadlock":
					return deadlock(ctx, x, tx)
				case "tx.Commit":
					return tx.Commit()
				case "tx.Rollback":
					return tx.Rollback()
				case "SELECT 1/0":
					tx.ExecContext(ctx, c.by)
					return nil
				}
				tx.ExecContext(ctx, fmt.Sprintf(c.by+"%.0[1]s", x.table)) // the error is deliberately ignored
				return x.set(ctx, tx, "r", "late")
			})
			if !errors.Is(err, sqlfence.ErrAdmissionLost) {
				t.Errorf("Write = %v, want ErrAdmissionLost", err)
			}
			if strings.HasPrefix(c.by, "tx.") && !errors.Is(err, sql.ErrTxDone) {
				t.Errorf("Write = %v, without its cause", err)
			}
			if err := (rows{x}).Write(ctx, "r", pass(8), "next"); err != nil {
				t.Error("the next write:", err)
			}
		})
	}
}

// deadlock makes tx the victim of a deadlock, by having the other transaction write more. It then keeps
// using tx as if nothing had happened.
func deadlock(ctx context.Context, x *texts, tx *sql.Tx) error {
	other, err := x.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer other.Rollback()
	for i := range 20 {
		if err := x.set(ctx, other, fmt.Sprint("weight", i), "x"); err != nil {
			return err
		}
	}
	update := func(tx *sql.Tx, id int) error {
		_, err := tx.ExecContext(ctx, fmt.Sprintf("UPDATE %s SET text = 'x' WHERE id = RPAD(X'%02d', 32, X'00')", x.table, id))
		return err
	}
	if err := errors.Join(update(other, 0), update(tx, 1)); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- update(other, 1) }()
	if err := update(tx, 0); err == nil {
		return errors.New("there was no deadlock")
	}
	if err := <-done; err != nil {
		return err
	}
	if err := other.Commit(); err != nil {
		return err
	}
	return x.set(ctx, tx, "r", "late")
}

// TestConfirmReportsLostAdmission checks that Confirm fails after a rollback to an earlier savepoint, but
// not after that savepoint is released.
func TestConfirmReportsLostAdmission(t *testing.T) {
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			ctx := t.Context()
			x := newTexts(t, on, on.open(t))
			admitted := func(after string) error {
				tx, err := x.db.BeginTx(ctx, nil)
				if err != nil {
					return err
				}
				defer tx.Rollback()
				if _, err := tx.ExecContext(ctx, "SAVEPOINT outer_one"); err != nil {
					return err
				}
				a, err := x.guard.AdmitAll(ctx, tx, map[string]fence.Pass{"r": pass(7), "s": pass(9)})
				if err != nil {
					return err
				}
				if _, err := tx.ExecContext(ctx, after); err != nil {
					return err
				}
				return a.Confirm(ctx)
			}
			if err := admitted("RELEASE SAVEPOINT outer_one"); err != nil {
				t.Error("released:", err)
			}
			for _, end := range []string{"ROLLBACK TO SAVEPOINT outer_one", "ROLLBACK"} {
				if err := admitted(end); !errors.Is(err, sqlfence.ErrAdmissionLost) {
					t.Errorf("%s: %v, want ErrAdmissionLost", end, err)
				}
			}
			// A previously stored floor does not hide the loss.
			if err := x.guard.Raise(ctx, "r", pass(7)); err != nil {
				t.Fatal(err)
			}
			if err := admitted("ROLLBACK TO SAVEPOINT outer_one"); !errors.Is(err, sqlfence.ErrAdmissionLost) {
				t.Errorf("again: %v, want ErrAdmissionLost", err)
			}
		})
	}
}

// TestWriteAllLocksInFixedOrder checks that writers that list the same resources in different orders do
// not deadlock, and that one stale pass prevents all floors from being raised.
func TestWriteAllLocksInFixedOrder(t *testing.T) {
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			ctx := t.Context()
			x := newTexts(t, on, on.open(t))
			names := []string{"a", "b", "c", "d"}
			passes := func(token fence.Token) map[string]fence.Pass {
				all := map[string]fence.Pass{}
				for _, n := range names {
					all[n] = pass(token)
				}
				return all
			}
			if err := x.guard.WriteAll(ctx, passes(5), func(tx *sql.Tx) error { return x.set(ctx, tx, "a", "all") }); err != nil {
				t.Fatal(err)
			}
			// Use AdmitAll, because Write would hide a deadlock by retrying.
			admitAll := func() error {
				tx, err := x.db.BeginTx(ctx, nil)
				if err != nil {
					return err
				}
				defer tx.Rollback()
				if _, err := x.guard.AdmitAll(ctx, tx, passes(5)); err != nil {
					return err
				}
				return tx.Commit()
			}
			var group sync.WaitGroup
			for range 8 {
				group.Go(func() {
					for range 20 {
						if err := admitAll(); err != nil {
							t.Error(err)
						}
					}
				})
			}
			group.Wait()
			mixed := passes(9)
			mixed["c"] = pass(4)
			err := x.guard.WriteAll(ctx, mixed, func(*sql.Tx) error { return errors.New("began") })
			if !isStale(err, 4, 5) || err.(*fence.StaleError).Resource != "c" {
				t.Error(err)
			}
			if err := x.guard.WriteAll(ctx, passes(5), func(*sql.Tx) error { return nil }); err != nil {
				t.Error("a rejected write raised floors:", err)
			}
			if on.dialect == sqlfence.SQLite {
				return // SQLite runs one writer at a time
			}
			// Calling Admit in opposite orders deadlocks, which is why AdmitAll exists.
			one, err := x.db.BeginTx(ctx, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer one.Rollback()
			two, err := x.db.BeginTx(ctx, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer two.Rollback()
			admit := func(tx *sql.Tx, name string) error {
				_, err := x.guard.Admit(ctx, tx, name, pass(5))
				return err
			}
			if err := errors.Join(admit(one, "a"), admit(two, "b")); err != nil {
				t.Fatal(err)
			}
			other := make(chan error, 1)
			go func() {
				err := admit(one, "b")
				one.Rollback()
				other <- err
			}()
			err = admit(two, "a")
			two.Rollback()
			if err := errors.Join(err, <-other); err == nil {
				t.Error("there was no deadlock")
			}
		})
	}
}

// levels lists the DSN suffixes that select each isolation level.
var levels = map[*database][]string{
	databases[0]: {"&default_transaction_isolation=read%20committed", "&default_transaction_isolation=repeatable%20read", "&default_transaction_isolation=serializable"},
	databases[1]: mysqlLevels(),
	databases[2]: {""},
}

func mysqlLevels() []string {
	if isMariaDB {
		return []string{"?tx_isolation=%27READ-COMMITTED%27", "?tx_isolation=%27REPEATABLE-READ%27", "?tx_isolation=%27SERIALIZABLE%27",
			"?innodb_snapshot_isolation=1"}
	}
	return []string{"?transaction_isolation=%27READ-COMMITTED%27", "?transaction_isolation=%27REPEATABLE-READ%27", "?transaction_isolation=%27SERIALIZABLE%27"}
}

// waiting has, for each database, a query that counts the connections waiting for a table.
var waiting = map[*database]string{
	databases[0]: "SELECT COUNT(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%%%s%%'",
	databases[1]: "SELECT COUNT(*) FROM " + processList() + " WHERE info LIKE '%%%s%%' AND id <> CONNECTION_ID()",
}

// processList names the table of running statements. MySQL cannot read the older one while a statement has binary arguments.
func processList() string {
	if isMariaDB {
		return "information_schema.processlist"
	}
	return "performance_schema.processlist"
}

// TestFirstWritersAreAllAdmitted has many writers write a resource for the first time, and rolls the first
// one back while the others wait. None may fail, with either guard and at any isolation level.
func TestFirstWritersAreAllAdmitted(t *testing.T) {
	const writers = 14
	for _, on := range databases {
		for _, level := range levels[on] {
			for _, way := range []string{"row", "column"} {
				t.Run(fmt.Sprintf("%s/%s/%s", on.name, level, way), func(t *testing.T) {
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					x := newTexts(t, on, openDSN(t, on.driver, on.dsn(t)+level))
					if err := (columns{x}).insertRow(ctx, "r"); err != nil {
						t.Fatal(err)
					}
					first, err := x.db.BeginTx(ctx, nil)
					if err != nil {
						t.Fatal(err)
					}
					defer first.Rollback()
					write := func(q sqlfence.Querier) error { return columns{x}.update(ctx, q, "r", pass(7), "text") }
					watched := x.table
					if way == "row" {
						_, err = x.guard.Admit(ctx, first, "r", pass(7))
						watched = strings.Replace(x.table, "texts", "fence", 1)
					} else {
						err = write(first)
					}
					if err != nil {
						t.Fatal(err)
					}
					var group sync.WaitGroup
					for range writers {
						group.Go(func() {
							var err error
							if way == "row" {
								err = x.guard.Write(ctx, "r", pass(7), func(tx *sql.Tx) error { return x.set(ctx, tx, "r", "text") })
							} else {
								err = write(x.db)
							}
							if err != nil {
								t.Error(err)
							}
						})
					}
					if query, ok := waiting[on]; ok {
						admin := on.open(t)
						for n := 0; n < writers && ctx.Err() == nil; {
							if err := admin.QueryRowContext(ctx, fmt.Sprintf(query, watched)).Scan(&n); err != nil {
								t.Errorf("failed to count the waiting writers: %v", err)
								break
							}
						}
					}
					if err := first.Rollback(); err != nil {
						t.Error(err)
					}
					group.Wait()
				})
			}
		}
	}
}

// TestSearchPathDoesNotAffectFloor checks that users with different search paths share one floor.
func TestSearchPathDoesNotAffectFloor(t *testing.T) {
	on := databases[0]
	ctx := t.Context()
	x := newTexts(t, on, on.open(t))
	guards := map[string]*sqlfence.Guard{}
	for _, schema := range []string{"alices", "bobs"} {
		execute(t, x, "CREATE SCHEMA IF NOT EXISTS "+schema)
		db := openDSN(t, on.driver, on.dsn(t)+"&search_path="+schema+",public")
		g, err := sqlfence.New(db, on.dialect, x.table+"_floors")
		if err != nil {
			t.Fatal(err)
		}
		if err := g.CreateTable(ctx); err != nil {
			t.Fatal(err)
		}
		guards[schema] = g
	}
	if err := guards["bobs"].Raise(ctx, "r", pass(8)); err != nil {
		t.Fatal(err)
	}
	if err := guards["alices"].Raise(ctx, "r", pass(7)); !isStale(err, 7, 8) {
		t.Errorf("alice's: %v", err)
	}
}

// TestPgx checks the guards with a native pgx transaction, without database/sql.
func TestPgx(t *testing.T) {
	on := databases[0]
	ctx := t.Context()
	x := newTexts(t, on, on.open(t))
	conn, err := pgx.Connect(ctx, on.dsn(t))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx)
	if err := (columns{x}).insertRow(ctx, "r"); err != nil {
		t.Fatal(err)
	}
	write := func(p fence.Pass) error {
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			q := sqlfence.RowFunc(func(ctx context.Context, query string, args ...any) sqlfence.Row {
				return tx.QueryRow(ctx, query, args...)
			})
			admission, err := x.guard.AdmitAll(ctx, q, map[string]fence.Pass{"r": p, "s": p})
			if err != nil {
				return err
			}
			if err := (columns{x}).update(ctx, q, "r", p, p.Token.String()); err != nil {
				return err
			}
			if err := x.set(ctx, q, "other", "text"); err != nil {
				return err
			}
			return admission.Confirm(ctx)
		})
	}
	if err := write(pass(8)); err != nil {
		t.Error(err)
	}
	ended, err := conn.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	admission, err := x.guard.Admit(ctx, sqlfence.RowFunc(func(ctx context.Context, query string, args ...any) sqlfence.Row {
		return ended.QueryRow(ctx, query, args...)
	}), "r", pass(8))
	if err := errors.Join(err, ended.Rollback(ctx)); err != nil {
		t.Fatal(err)
	}
	if err := admission.Confirm(ctx); !errors.Is(err, sqlfence.ErrAdmissionLost) || !errors.Is(err, pgx.ErrTxClosed) {
		t.Errorf("Confirm after a rollback: %v", err)
	}
	if err := write(pass(7)); !isStale(err, 7, 8) {
		t.Error(err)
	}
	q := sqlfence.RowFunc(func(ctx context.Context, query string, args ...any) sqlfence.Row {
		return conn.QueryRow(ctx, query, args...)
	})
	if err := (columns{x}).update(ctx, q, "missing", pass(9), "x"); !errors.Is(err, sql.ErrNoRows) {
		t.Error(err)
	}
	if text, err := x.Read(ctx, "r"); err != nil || text != "8" {
		t.Errorf("read %q, %v", text, err)
	}
}

// TestQuotedNames checks that quoted table and column names work as they do in SQL.
func TestQuotedNames(t *testing.T) {
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			ctx := t.Context()
			x := newTexts(t, on, on.open(t))
			quote := `"`
			if on.dialect == sqlfence.MySQL {
				quote = "`"
			}
			name := func(s string) string { return quote + s + quote }
			table := name(fmt.Sprintf("Acc'ounts; -- %s", x.table))
			execute(t, x, "CREATE TABLE "+table+" ("+name("Order")+" INT PRIMARY KEY, balance INT NOT NULL, "+name("The Fence")+" BIGINT NOT NULL DEFAULT 0)", "INSERT INTO "+table+" VALUES (1, 100, 0)")
			c := sqlfence.Column{Dialect: on.dialect, Table: table, Key: name("Order"), Floor: name("The Fence")}
			if err := c.Update(ctx, x.db, "r", pass(8), 1, "balance = 150"); err != nil {
				t.Error(err)
			}
			if err := c.Update(ctx, x.db, "r", pass(7), 1, "balance = 130"); !isStale(err, 7, 8) {
				t.Error(err)
			}
			g, err := sqlfence.New(x.db, on.dialect, name("The Floors of "+x.table))
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(g.CreateTable(ctx), g.Raise(ctx, "r", pass(8))); err != nil {
				t.Error(err)
			}
			for what, err := range map[string]error{"guard": g.Check(ctx), "column": c.Check(ctx, x.db)} {
				if err != nil && strings.Contains(err.Error(), "Floors") || err != nil && strings.Contains(err.Error(), "Fence") {
					t.Errorf("%s: %v", what, err)
				}
			}
		})
	}
}

// TestCheck checks that Check reports each problem, and none for a correctly configured database.
func TestCheck(t *testing.T) {
	dir := t.TempDir()
	durable := map[*database]string{
		databases[0]: durablePostgres.get(t).DSN, databases[1]: durableMySQL.get(t).DSN,
		databases[2]: "file:" + filepath.Join(dir, "db") + "?_pragma=busy_timeout(60000)&_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)",
	}
	onlyMariaDB := []string{"ALTER TABLE %[1]s ADD SYSTEM VERSIONING", "SET GLOBAL innodb_flush_log_at_trx_commit = 3"}
	for _, c := range []struct {
		on   *database
		dsn  string   // appended to the default DSN; for SQLite, replaces its parameters
		make []string // statements; %[1]s is the column's table, %[2]s the guard's
		want []string // in the error
	}{
		{on: databases[0]}, {on: databases[1]}, {on: databases[2]},
		{databases[0], "&synchronous_commit=off", nil, []string{"synchronous_commit is off", "set it to on"}},
		{databases[0], "", []string{"ALTER TABLE %[2]s ALTER COLUMN floor TYPE INT", "ALTER TABLE %[1]s ALTER COLUMN fence TYPE SMALLINT"}, []string{"floor of public.", "is integer", "is smallint", "BIGINT"}},
		{databases[0], "", []string{"ALTER TABLE %[2]s DROP COLUMN floor"}, []string{"no column floor"}},
		{databases[0], "", []string{"ALTER TABLE %[1]s ALTER COLUMN fence DROP NOT NULL"}, []string{"may be NULL"}},
		{databases[0], "", []string{"ALTER TABLE %[1]s DROP CONSTRAINT %[1]s_pkey"}, []string{"no unique key on the column id"}},
		{databases[0], "", []string{"ALTER TABLE %[2]s SET UNLOGGED"}, []string{"SET LOGGED"}},
		{databases[0], "", []string{"DROP TABLE %[1]s", "DROP TABLE %[2]s"}, []string{"there is no table"}},
		{databases[0], "", []string{"ALTER TABLE %[1]s RENAME TO %[1]s_b", "CREATE VIEW %[1]s AS SELECT * FROM %[1]s_b"}, []string{"is a view"}},
		{databases[0], "", []string{"CREATE TRIGGER odd BEFORE UPDATE ON %[2]s FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"}, []string{"trigger odd"}},
		{databases[0], "", []string{"CREATE TRIGGER fine BEFORE UPDATE ON %[1]s FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"}, nil},
		{databases[0], "", []string{"CREATE RULE odd AS ON UPDATE TO %[2]s DO INSTEAD NOTHING"}, []string{"rule odd"}},
		{databases[0], "", []string{"DROP TABLE %[1]s", "CREATE TABLE %[1]s (id INT PRIMARY KEY, fence NUMERIC(20,0) NOT NULL DEFAULT 0)"}, nil},
		{databases[0], "", []string{"DROP TABLE %[1]s", "CREATE TABLE %[1]s (id INT PRIMARY KEY, fence NUMERIC(15,0) NOT NULL DEFAULT 0)"}, []string{"is numeric(15,0)"}},
		{databases[0], "", []string{"CREATE DOMAIN %[1]s_d AS BIGINT", "CREATE DOMAIN %[1]s_e AS %[1]s_d", "ALTER TABLE %[1]s ALTER COLUMN fence TYPE %[1]s_e"}, nil},
		{databases[0], "", []string{"CREATE DOMAIN %[1]s_d AS INT", "ALTER TABLE %[1]s ALTER COLUMN fence DROP DEFAULT, ALTER COLUMN fence TYPE %[1]s_d"}, []string{"is integer"}},
		{databases[0], "", []string{"CREATE RULE odd AS ON UPDATE TO %[1]s DO ALSO DELETE FROM %[2]s"}, []string{"rule odd"}},
		{databases[0], "", []string{"CREATE RULE fine AS ON INSERT TO %[1]s DO ALSO DELETE FROM %[2]s"}, nil},
		{databases[0], "", []string{"CREATE TABLE %[1]s_i () INHERITS (%[1]s)"}, []string{"inherit"}},
		{databases[0], "", []string{"DROP TABLE %[1]s", "CREATE TABLE %[1]s (id INT PRIMARY KEY, fence BIGINT NOT NULL DEFAULT 0) PARTITION BY RANGE (id)",
			"CREATE TABLE %[1]s_p PARTITION OF %[1]s FOR VALUES FROM (0) TO (100)"}, nil},
		{databases[0], "", []string{"DROP TABLE %[1]s", "CREATE TABLE %[1]s (id INT PRIMARY KEY, fence BIGINT NOT NULL DEFAULT 0) PARTITION BY RANGE (id)",
			"CREATE UNLOGGED TABLE %[1]s_p PARTITION OF %[1]s FOR VALUES FROM (0) TO (100)",
			"CREATE FUNCTION %[1]s_f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.fence := 0; RETURN NEW; END $$",
			"CREATE TRIGGER odd BEFORE UPDATE ON %[1]s_p FOR EACH ROW EXECUTE FUNCTION %[1]s_f()"}, []string{"_p SET LOGGED", "trigger odd"}},
		{databases[1], "?autocommit=0", nil, []string{"autocommit is 0", "set it to 1"}},
		{databases[1], "?sql_mode=%27%27", nil, []string{"not strict"}},
		{databases[1], "", []string{"ALTER TABLE %[1]s MODIFY fence INT NOT NULL DEFAULT 0", "ALTER TABLE %[2]s ENGINE=MyISAM"}, []string{"fence of", "is int", "MyISAM", "ENGINE=InnoDB"}},
		{databases[1], "", []string{"ALTER TABLE %[1]s DROP PRIMARY KEY, ADD UNIQUE KEY (id(8))"}, []string{"no unique key on the column id"}},
		{databases[1], "", []string{"CREATE DATABASE IF NOT EXISTS elsewhere", "CREATE TABLE elsewhere.%[2]s (id INT)"}, nil}, // another application's
		{databases[1], "?completion_type=CHAIN", nil, []string{"completion_type is CHAIN", "set it to NO_CHAIN"}},
		{databases[0], "", []string{"ALTER TABLE %[1]s DROP COLUMN fence, ADD COLUMN fence BIGINT NOT NULL GENERATED ALWAYS AS (0) STORED"}, []string{"is generated"}},
		{databases[1], "", []string{"ALTER TABLE %[1]s DROP COLUMN fence, ADD COLUMN fence BIGINT AS (1) STORED"}, []string{"is generated"}},
		{databases[2], "", []string{"DROP TABLE %[1]s", "CREATE TABLE %[1]s (id INTEGER PRIMARY KEY, fence INTEGER NOT NULL AS (0))"}, []string{"is generated"}},
		{databases[1], "", []string{"CREATE TRIGGER %[1]s_t BEFORE UPDATE ON %[1]s FOR EACH ROW SET NEW.fence = 0"}, []string{"sets the column fence"}},
		{databases[1], "", []string{"CREATE TRIGGER %[1]s_t AFTER UPDATE ON %[1]s FOR EACH ROW INSERT INTO %[2]s (id, floor) VALUES (NEW.id, NEW.fence)"}, nil},
		{databases[1], "", []string{"DROP TABLE %[1]s", "DROP TABLE %[2]s"}, []string{"there is no table"}},
		{databases[1], "", []string{"ALTER TABLE %[1]s CHANGE fence Fence BIGINT UNSIGNED NOT NULL DEFAULT 0"}, nil},
		{databases[1], "", []string{"ALTER TABLE %[1]s MODIFY fence DECIMAL(20,0) NOT NULL DEFAULT 0"}, nil},
		{databases[1], "", []string{"ALTER TABLE %[1]s MODIFY fence DECIMAL(20,5) NOT NULL DEFAULT 0"}, []string{"is decimal(20,5)"}},
		{databases[1], "", onlyMariaDB, nil},
		{databases[1], "", []string{"SET GLOBAL innodb_flush_log_at_trx_commit = 2"}, []string{"innodb_flush_log_at_trx_commit is 2"}},
		{databases[1], "", []string{"SET GLOBAL innodb_flush_log_at_trx_commit = 1"}, nil},
		{databases[2], "", []string{"DROP TABLE %[1]s", "CREATE TABLE %[1]s (ID INTEGER PRIMARY KEY, Fence INTEGER NOT NULL DEFAULT 0)"}, nil},
		{databases[2], "?_pragma=synchronous(OFF)", nil, []string{"synchronous is 0"}},
		{databases[2], "?_pragma=journal_mode(MEMORY)", nil, []string{"journal_mode is memory"}},
		{databases[2], "?_pragma=synchronous(FULL)", nil, []string{"synchronous is 2", "EXTRA"}},
		{databases[2], "?_pragma=synchronous(EXTRA)&_pragma=busy_timeout(1000)", nil, nil},
		{databases[2], "?_pragma=busy_timeout(0)", nil, []string{"busy_timeout is 0"}},
		{databases[2], "", []string{"DROP TABLE %[1]s", "CREATE TABLE %[1]s (id BLOB, fence TEXT NOT NULL)"}, []string{"is TEXT", "no unique key on the column id"}},
		{databases[2], "", []string{"CREATE TRIGGER odd AFTER UPDATE ON %[2]s BEGIN SELECT 1; END"}, []string{"trigger odd"}},
		{databases[2], "", []string{"DROP TABLE %[1]s", "DROP TABLE %[2]s"}, []string{"there is no table"}},
	} {
		t.Run(fmt.Sprint(c.on.name, c.dsn, c.make), func(t *testing.T) {
			if !isMariaDB && slices.Equal(c.make, onlyMariaDB) {
				t.Skip("MySQL has neither feature")
			}
			dsn := durable[c.on] + c.dsn
			if c.on.dialect == sqlfence.SQLite && c.dsn != "" {
				dsn = "file:" + filepath.Join(dir, fmt.Sprint("db", tables.Add(1))) + c.dsn
			}
			x := newTexts(t, c.on, openDSN(t, c.on.driver, dsn))
			execute(t, x, c.make...)
			if c.dsn == "?autocommit=0" {
				defer x.db.ExecContext(t.Context(), "COMMIT")
			}
			err := errors.Join(x.guard.Check(t.Context()), x.column.Check(t.Context(), x.db))
			if err == nil != (c.want == nil) {
				t.Fatalf("Check = %v", err)
			}
			for _, want := range c.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%q is not in:\n%v", want, err)
				}
			}
		})
	}
}
