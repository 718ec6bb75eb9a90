package stores

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

// TestInterferingTriggers checks that a write is not acknowledged if a trigger dropped it or prevented its
// floor from being stored.
func TestInterferingTriggers(t *testing.T) {
	function := func(body string) string {
		return "CREATE FUNCTION %[1]s_f() RETURNS trigger LANGUAGE plpgsql AS $$ " + body + " $$"
	}
	const (
		kept    = "prevented floor"
		dropped = "dropped the write"
		attach  = "CREATE TRIGGER t BEFORE UPDATE ON %[1]s_a FOR EACH ROW EXECUTE FUNCTION %[1]s_f()"
	)
	for _, c := range []struct {
		name string
		on   *database
		make []string
		// set is written with token 9 over floor 5. If want is "", it is written a second time.
		set, want string
	}{
		{"old values", databases[0], []string{function("BEGIN RETURN OLD; END"), attach}, "balance = 1", kept},
		{"all but the balance", databases[0], []string{function("DECLARE b INT := NEW.balance; BEGIN NEW := OLD; NEW.balance := b; RETURN NEW; END"), attach}, "balance = 1", kept},
		{"old values, then nothing new", databases[0], []string{function("BEGIN RETURN OLD; END"), attach,
			"CREATE TRIGGER u BEFORE UPDATE ON %[1]s_a FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"}, "balance = 1", dropped},
		{"dropped", databases[0], []string{function("BEGIN RETURN NULL; END"), attach}, "balance = 1", dropped},
		{"dropped at an equal floor", databases[0], []string{function("BEGIN IF NEW.balance < 0 THEN RETURN NULL; END IF; RETURN NEW; END"), attach,
			"UPDATE %[1]s_a SET fence = 9"}, "balance = -1", dropped},
		{"nothing new", databases[0], []string{"CREATE TRIGGER u BEFORE UPDATE ON %[1]s_a FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"}, "balance = 100", ""},
		{"a decimal type", databases[0], []string{"ALTER TABLE %[1]s_a ALTER COLUMN fence TYPE NUMERIC(30, 2)"}, "balance = 1", ""},
		{"a decimal type", databases[1], []string{"ALTER TABLE %[1]s_a MODIFY fence DECIMAL(20, 2) NOT NULL"}, "balance = 1", ""},
		{"unsigned", databases[1], []string{"ALTER TABLE %[1]s_a MODIFY fence BIGINT UNSIGNED NOT NULL"}, "balance = 1", ""},
		{"set to 0", databases[1], []string{"CREATE TRIGGER %[1]s_t BEFORE UPDATE ON %[1]s_a FOR EACH ROW SET NEW.fence = 0"}, "balance = 1", kept},
		{"the old floor", databases[1], []string{"CREATE TRIGGER %[1]s_t BEFORE UPDATE ON %[1]s_a FOR EACH ROW SET NEW.fence = OLD.fence"}, "balance = 1", kept},
		{"a harmless trigger", databases[1], []string{"CREATE TRIGGER %[1]s_t BEFORE UPDATE ON %[1]s_a FOR EACH ROW SET NEW.balance = NEW.balance + 1"}, "balance = 1", ""},
		{"replaced", databases[2], []string{"CREATE TRIGGER %[1]s_t AFTER UPDATE ON %[1]s_a WHEN NEW.balance > 100 BEGIN REPLACE INTO %[1]s_a (id, balance) VALUES (NEW.id, 100); END"}, "balance = 500", kept},
		{"deleted", databases[2], []string{"CREATE TRIGGER %[1]s_t AFTER UPDATE ON %[1]s_a BEGIN DELETE FROM %[1]s_a; END"}, "balance = 500", "must not delete the row"},
		{"a changed key", databases[2], nil, "id = 2", "must not change column id"},
		{"ignored", databases[2], []string{"CREATE TRIGGER %[1]s_t BEFORE UPDATE ON %[1]s_a BEGIN SELECT RAISE(IGNORE); END"}, "balance = 1", "a trigger skipped the update"},
	} {
		t.Run(c.on.name+"/"+c.name, func(t *testing.T) {
			ctx := t.Context()
			x := newTexts(t, c.on, c.on.open(t))
			execute(t, x, "CREATE TABLE %[1]s_a (id INT PRIMARY KEY, balance INT NOT NULL, fence BIGINT NOT NULL DEFAULT 0)", "INSERT INTO %[1]s_a VALUES (1, 100, 5)")
			execute(t, x, c.make...)
			column := sqlfence.Column{Dialect: c.on.dialect, Table: x.table + "_a", Key: "id"}
			for range 2 {
				err := column.Update(ctx, x.db, "r", pass(9), 1, c.set)
				if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
					t.Fatalf("Update = %v, want %q", err, c.want)
				}
				if err != nil {
					return
				}
			}
			if err := column.Update(ctx, x.db, "r", pass(8), 1, "balance = 0"); !isStale(err, 8, 9) {
				t.Errorf("stale: %v", err)
			}
		})
	}
	for on, make := range map[*database][]string{
		databases[0]: {function("BEGIN NEW.floor := 0; RETURN NEW; END"), "CREATE TRIGGER t BEFORE INSERT OR UPDATE ON %[2]s FOR EACH ROW EXECUTE FUNCTION %[1]s_f()"},
		databases[1]: {"CREATE TRIGGER %[1]s_t BEFORE INSERT ON %[2]s FOR EACH ROW SET NEW.floor = 0"},
	} {
		t.Run(on.name+"/guard", func(t *testing.T) {
			x := newTexts(t, on, on.open(t))
			execute(t, x, make...)
			if err := x.guard.Raise(t.Context(), "r", pass(9)); err == nil || !strings.Contains(err.Error(), kept) {
				t.Error(err)
			}
		})
	}
}

// TestCommentDoesNotHideTheCondition checks that set can end in a comment.
func TestCommentDoesNotHideTheCondition(t *testing.T) {
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			ctx := t.Context()
			x := newTexts(t, on, on.open(t))
			execute(t, x, "CREATE TABLE %[1]s_a (id INT PRIMARY KEY, balance INT NOT NULL, fence BIGINT NOT NULL DEFAULT 0)", "INSERT INTO %[1]s_a VALUES (1, 100, 0), (2, 100, 0)")
			column := sqlfence.Column{Dialect: on.dialect, Table: x.table + "_a", Key: "id"}
			err := column.Update(ctx, x.db, "r", pass(9), 1, "balance = 5 -- pays")
			var other int
			if err := errors.Join(err, x.db.QueryRowContext(ctx, "SELECT balance FROM "+x.table+"_a WHERE id = 2").Scan(&other)); err != nil || other != 100 {
				t.Errorf("the other balance is %d, %v", other, err)
			}
		})
	}
}

// TestSetCannotEndTheStatement uses connections that run several statements at once.
func TestSetCannotEndTheStatement(t *testing.T) {
	options := map[sqlfence.Dialect]string{
		sqlfence.PostgreSQL: "&default_query_exec_mode=simple_protocol",
		sqlfence.MySQL:      "&multiStatements=true&interpolateParams=true",
	}
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			ctx, dsn := t.Context(), on.dsn(t)+options[on.dialect]
			if !strings.Contains(dsn, "?") {
				dsn = strings.Replace(dsn, "&", "?", 1)
			}
			x := newTexts(t, on, openDSN(t, on.driver, dsn))
			execute(t, x, "CREATE TABLE %[1]s_a (id INT PRIMARY KEY, note TEXT, fence BIGINT NOT NULL DEFAULT 0)",
				"INSERT INTO %[1]s_a VALUES (1, NULL, 9), (2, NULL, 9)")
			column := sqlfence.Column{Dialect: on.dialect, Table: x.table + "_a", Key: "id"}
			if err := column.Update(ctx, x.db, "r", pass(9), 1, "note = 'a;b' /* ; */ -- ;"); err != nil {
				t.Errorf("with semicolons in a string and in comments: %v", err)
			}
			for _, set := range []string{"note = 'stale';", "note = 'stale'; -- done", "note = 'stale'\x00", "note = 'stale' /* to the end"} {
				err := column.Update(ctx, x.db, "r", pass(1), 1, set)
				var changed int
				if err := x.db.QueryRowContext(ctx, "SELECT COUNT(*) FROM "+x.table+"_a WHERE note = 'stale'").Scan(&changed); err != nil {
					t.Fatal(err)
				}
				if err == nil || changed != 0 {
					t.Fatalf("Update with %q = %v and changed %d rows, want an error and no change", set, err, changed)
				}
			}
		})
	}
}

// TestCheckColumnNamedEpoch checks that Check reports a trigger that sets the column, but not one that
// merely mentions its name.
func TestCheckColumnNamedEpoch(t *testing.T) {
	x := newTexts(t, databases[0], openDSN(t, "pgx", durablePostgres.get(t).DSN))
	execute(t, x, "ALTER TABLE %[1]s ADD at BIGINT", "ALTER TABLE %[1]s RENAME fence TO epoch",
		"CREATE FUNCTION %[1]s_f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.at = EXTRACT(EPOCH FROM now()); IF NEW.epoch = 5 THEN NEW.text := ''; END IF; RETURN NEW; END $$",
		"CREATE TRIGGER touch BEFORE UPDATE ON %[1]s FOR EACH ROW EXECUTE FUNCTION %[1]s_f()")
	x.column.Floor = "epoch"
	if err := x.column.Check(t.Context(), x.db); err != nil {
		t.Error(err)
	}
	for _, body := range []string{`NEW.epoch := 0;`, `IF true THEN new."epoch" = 0; END IF;`, `SELECT 1, 0 INTO NEW.at, NEW.epoch;`} {
		execute(t, x, "CREATE OR REPLACE FUNCTION %[1]s_f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN "+body+" RETURN NEW; END $$")
		if err := x.column.Check(t.Context(), x.db); err == nil || !strings.Contains(err.Error(), "sets the column epoch") {
			t.Errorf("%s: %v", body, err)
		}
	}
}

// TestCheckAsAnOrdinaryUser checks that Check works for a PostgreSQL user with no access to other schemas.
func TestCheckAsAnOrdinaryUser(t *testing.T) {
	on := databases[0]
	ctx := t.Context()
	x := newTexts(t, on, openDSN(t, on.driver, durablePostgres.get(t).DSN))
	execute(t, x, "CREATE SCHEMA %[1]s_secret", "CREATE TABLE %[1]s_secret.t (x INT)", "CREATE RULE r AS ON INSERT TO %[1]s_secret.t DO ALSO DELETE FROM %[1]s_secret.t",
		"CREATE ROLE %[1]s_app LOGIN", "GRANT SELECT, INSERT, UPDATE ON %[1]s, %[2]s TO %[1]s_app",
		"CREATE ROLE %[1]s_owner LOGIN", "ALTER TABLE %[1]s OWNER TO %[1]s_owner", "ALTER TABLE %[2]s OWNER TO %[1]s_owner")
	for _, user := range []string{"_app", "_owner"} {
		db := openDSN(t, on.driver, durablePostgres.get(t).DSN+"&user="+x.table+user)
		g, err := sqlfence.New(db, on.dialect, x.floors)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(g.Raise(ctx, "r", pass(7)), g.Check(ctx), x.column.Check(ctx, db)); err != nil {
			t.Errorf("%s: %v", user, err)
		}
	}
	execute(t, x, "CREATE RULE odd AS ON UPDATE TO %[2]s DO INSTEAD NOTHING")
	if err := x.guard.Check(ctx); err == nil || !strings.Contains(err.Error(), "rule odd") {
		t.Error(err)
	}
}

// TestCheckNonDurableServer checks the settings that can be changed only at server startup.
func TestCheckNonDurableServer(t *testing.T) {
	x := newTexts(t, databases[1], databases[1].open(t))
	err := x.guard.Check(t.Context())
	for _, want := range []string{"innodb_doublewrite is OFF", "innodb_flush_log_at_trx_commit is 0"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not in:\n%v", want, err)
		}
	}
}

// TestColumnIsNotBlockedByForeignKey checks that an uncommitted row that references the guarded row does
// not block the holder.
func TestColumnIsNotBlockedByForeignKey(t *testing.T) {
	on := databases[0]
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	x := newTexts(t, on, openDSN(t, on.driver, on.dsn(t)+"&lock_timeout=10000"))
	execute(t, x, "CREATE TABLE %[1]s_e (account BYTEA REFERENCES %[1]s)", "INSERT INTO %[1]s (id) VALUES ('\\x01')")
	other, err := x.db.BeginTx(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Rollback()
	if _, err := other.ExecContext(ctx, fmt.Sprintf("INSERT INTO %s_e VALUES ('\\x01')", x.table)); err != nil {
		t.Fatal(err)
	}
	if err := x.column.Raise(ctx, x.db, "r", pass(7), []byte{1}); err != nil {
		t.Error(err)
	}
}

// TestColumnReadsOtherRows has an update sum other rows while the previous holder inserts one. After a
// Raise, the sum must include that row at every isolation level.
func TestColumnReadsOtherRows(t *testing.T) {
	for on, query := range waiting {
		for _, level := range levels[on] {
			t.Run(on.name+"/"+level, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				x := newTexts(t, on, openDSN(t, on.driver, on.dsn(t)+level))
				execute(t, x, "CREATE TABLE %[1]s_i (amount INT)", "INSERT INTO %[1]s_i VALUES (10)",
					"CREATE TABLE %[1]s_o (id INT PRIMARY KEY, total INT NOT NULL DEFAULT 0, fence BIGINT NOT NULL DEFAULT 0)", "INSERT INTO %[1]s_o (id) VALUES (1)")
				column := sqlfence.Column{Dialect: on.dialect, Table: x.table + "_o", Key: "id"}
				sum := func(q sqlfence.Querier, p fence.Pass) error {
					return column.Update(ctx, q, "r", p, 1, "total = (SELECT SUM(amount) FROM "+x.table+"_i)")
				}
				alice, err := x.db.BeginTx(ctx, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer alice.Rollback()
				if _, err := alice.ExecContext(ctx, "INSERT INTO "+x.table+"_i VALUES (5)"); err != nil {
					t.Fatal(err)
				}
				if err := sum(alice, pass(7)); err != nil {
					t.Fatal(err)
				}
				bob := make(chan error, 1)
				go func() {
					bob <- errors.Join(column.Raise(ctx, x.db, "r", pass(8), 1), sum(x.db, pass(8)))
				}()
				admin := on.open(t)
				for n := 0; n == 0 && ctx.Err() == nil; {
					if err := admin.QueryRowContext(ctx, fmt.Sprintf(query, x.table+"_o")).Scan(&n); err != nil {
						t.Fatal(err)
					}
				}
				if err := errors.Join(alice.Commit(), <-bob); err != nil {
					t.Error(err)
				}
				var total int
				if err := x.db.QueryRowContext(ctx, "SELECT total FROM "+x.table+"_o").Scan(&total); err != nil || total != 15 {
					t.Errorf("the total is %d, %v; want 15", total, err)
				}
			})
		}
	}
}

// TestAdmitTwice checks that a transaction can be admitted to a resource several times, and that each
// admission can be confirmed.
func TestAdmitTwice(t *testing.T) {
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			ctx := t.Context()
			x := newTexts(t, on, on.open(t))
			admit := func(tx *sql.Tx, p fence.Pass) *sqlfence.Admission {
				t.Helper()
				a, err := x.guard.Admit(ctx, tx, "r", p)
				if err != nil {
					t.Fatal(err)
				}
				return a
			}
			// Inside Write.
			if err := x.guard.Write(ctx, "r", pass(7), func(tx *sql.Tx) error { return admit(tx, pass(7)).Confirm(ctx) }); err != nil {
				t.Error("in Write:", err)
			}
			if err := x.guard.Write(ctx, "r", pass(7), func(tx *sql.Tx) error { admit(tx, pass(7)); return nil }); err != nil {
				t.Error("in Write, unconfirmed:", err)
			}
			in := func(do func(tx *sql.Tx)) {
				t.Helper()
				tx, err := x.db.BeginTx(ctx, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer tx.Rollback()
				do(tx)
			}
			// Two passes, confirmed in either order.
			in(func(tx *sql.Tx) {
				a, b := admit(tx, pass(7)), admit(tx, fence.Pass{Token: 9, Floor: 7})
				if err := errors.Join(a.Confirm(ctx), b.Confirm(ctx)); err != nil {
					t.Error("first, second:", err)
				}
			})
			in(func(tx *sql.Tx) {
				a, b := admit(tx, pass(7)), admit(tx, fence.Pass{Token: 9, Floor: 7})
				if err := errors.Join(b.Confirm(ctx), a.Confirm(ctx)); err != nil {
					t.Error("second, first:", err)
				}
			})
			// The second is undone, and the first is not.
			in(func(tx *sql.Tx) {
				a := admit(tx, pass(8))
				if _, err := tx.ExecContext(ctx, "SAVEPOINT between_them"); err != nil {
					t.Fatal(err)
				}
				b := admit(tx, pass(9))
				if _, err := tx.ExecContext(ctx, "ROLLBACK TO SAVEPOINT between_them"); err != nil {
					t.Fatal(err)
				}
				if err := b.Confirm(ctx); !errors.Is(err, sqlfence.ErrAdmissionLost) {
					t.Errorf("the second, undone: %v", err)
				}
				if err := a.Confirm(ctx); err != nil {
					t.Error("the first:", err)
				}
			})
		})
	}
}

// TestAdmitNeedsATransaction checks that Admit rejects a connection pool.
func TestAdmitNeedsATransaction(t *testing.T) {
	for _, on := range databases {
		x := newTexts(t, on, on.open(t))
		if _, err := x.guard.Admit(t.Context(), x.db, "r", pass(7)); err == nil || !strings.Contains(err.Error(), "not known to be a transaction") {
			t.Errorf("%s: %v", on.name, err)
		}
	}
}

// TestAdmitOutsideATransaction checks that no write is confirmed if the transaction ended before Admit or
// never began. Each statement would autocommit, possibly after a later holder's write.
func TestAdmitOutsideATransaction(t *testing.T) {
	type transaction interface {
		sqlfence.Querier
		QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	}
	for _, on := range databases {
		for _, how := range []string{"ended", "not begun"} {
			t.Run(on.name+"/"+how, func(t *testing.T) {
				ctx := t.Context()
				x := newTexts(t, on, on.open(t))
				var tx transaction
				if how == "ended" {
					ended, err := x.db.BeginTx(ctx, nil)
					if err != nil {
						t.Fatal(err)
					}
					defer ended.Rollback()
					if _, err := ended.ExecContext(ctx, "ROLLBACK"); err != nil {
						t.Fatal(err)
					}
					tx = ended
				} else {
					conn, err := x.db.Conn(ctx)
					if err != nil {
						t.Fatal(err)
					}
					defer conn.Close()
					tx = conn
				}
				admission, err := x.guard.Admit(ctx, tx, "r", pass(7))
				// Checking a *sql.Tx would cost every write a round trip. MariaDB and SQLite notice without one.
				trustsTx := how == "ended" && (on.name == "PostgreSQL" || on.name == "MySQL")
				switch {
				case !trustsTx:
					if err == nil || !strings.Contains(err.Error(), "no transaction is open") {
						t.Errorf("Admit = %v", err)
					}
				case err != nil:
					t.Fatalf("Admit = %v", err)
				case on.name == "PostgreSQL": // MySQL confirms until another pass is admitted, because no write was late until then
					if err := admission.Confirm(ctx); !errors.Is(err, sqlfence.ErrAdmissionLost) {
						t.Errorf("Confirm = %v, want ErrAdmissionLost", err)
					}
				}
				// No transaction is left open.
				if err := (rows{x}).Write(ctx, "r", pass(8), "bob's"); err != nil {
					t.Error(err)
				}
				if !trustsTx {
					return
				}
				if err := admission.Confirm(ctx); !errors.Is(err, sqlfence.ErrAdmissionLost) {
					t.Errorf("Confirm after a later holder's write = %v, want ErrAdmissionLost", err)
				}
			})
		}
	}
}

// dbWrapper embeds a *sql.DB, as other libraries' types do. It holds on to each statement's connection, so
// that the next statement gets a different one.
type dbWrapper struct {
	*sql.DB
	kept *sql.Conn
}

func (a *dbWrapper) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	conn, err := a.Conn(ctx)
	if err != nil {
		return nil, err
	}
	a.kept = conn
	return conn.ExecContext(ctx, query, args...)
}

// TestWrappedDBUsesOneConnection checks that Column runs both of its MySQL statements on one connection.
func TestWrappedDBUsesOneConnection(t *testing.T) {
	on := databases[1]
	ctx := t.Context()
	x := newTexts(t, on, on.open(t))
	execute(t, x, "CREATE TABLE %[1]s_l (id INT)", "CREATE TRIGGER %[1]s_t AFTER UPDATE ON %[1]s FOR EACH ROW INSERT INTO %[1]s_l VALUES (1)")
	if err := (columns{x}).insertRow(ctx, "r"); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second changes nothing
		db := &dbWrapper{DB: x.db}
		if err := x.column.Raise(ctx, db, "r", pass(7), hash("r")); err != nil {
			t.Error(err)
		}
		if db.kept != nil {
			db.kept.Close()
		}
	}
}

// TestTriggerThatLowersTheFloorAfterwards checks that Check reports such a trigger however it is written,
// because a PostgreSQL write cannot detect it. A trigger that copies the row is fine.
func TestTriggerThatLowersTheFloorAfterwards(t *testing.T) {
	x := newTexts(t, databases[0], openDSN(t, "pgx", durablePostgres.get(t).DSN))
	execute(t, x, "CREATE TABLE %[1]s_copy (id BYTEA PRIMARY KEY, fence BIGINT)")
	for body, bad := range map[string]bool{
		"UPDATE %[1]s SET\n -- begins anew\n fence = 0 WHERE id = NEW.id;":        true,
		"UPDATE %[1]s SET (text, fence) = (NEW.text, 0) WHERE id = NEW.id;":       true,
		"UPDATE %[1]s_copy SET id = NEW.id, fence = NEW.fence WHERE id = NEW.id;": false,
	} {
		execute(t, x, "CREATE OR REPLACE FUNCTION %[1]s_f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN "+body+" RETURN NULL; END $$",
			"CREATE OR REPLACE TRIGGER odd AFTER UPDATE ON %[1]s FOR EACH ROW EXECUTE FUNCTION %[1]s_f()")
		if err := x.column.Check(t.Context(), x.db); (err != nil) != bad || bad && !strings.Contains(err.Error(), "trigger odd") {
			t.Errorf("%s: %v", body, err)
		}
	}
}

// TestCreateTableIsIdempotent checks that CreateTable succeeds for programs that start concurrently, and
// for a user who may only use the table.
func TestCreateTableIsIdempotent(t *testing.T) {
	for _, on := range databases {
		t.Run(on.name, func(t *testing.T) {
			ctx := t.Context()
			dsn := on.dsn(t)
			x := newTexts(t, on, openDSN(t, on.driver, dsn))
			for round := range 10 {
				var all sync.WaitGroup
				for range 4 {
					g, err := sqlfence.New(openDSN(t, on.driver, dsn), on.dialect, fmt.Sprintf("%s_fresh%d", x.table, round))
					if err != nil {
						t.Fatal(err)
					}
					all.Go(func() {
						if err := g.CreateTable(ctx); err != nil {
							t.Error(err)
						}
					})
				}
				all.Wait()
			}
		})
	}
	on := databases[0]
	x := newTexts(t, on, on.open(t))
	execute(t, x, "CREATE ROLE %[1]s_app LOGIN", "GRANT SELECT, INSERT, UPDATE ON %[2]s TO %[1]s_app")
	g, err := sqlfence.New(openDSN(t, on.driver, on.dsn(t)+"&user="+x.table+"_app"), on.dialect, x.floors)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.CreateTable(t.Context()); err != nil {
		t.Error("an ordinary user:", err)
	}
}
