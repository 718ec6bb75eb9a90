package stores

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock/fence/sqlfence"
)

// These tests cover how the functions get along with pools, roles, migrations and restores. They run without a superuser.

// newOwned is newFenced in a database of its own, for an ordinary role. The schema, the database and the role have one name.
// route is the DSN of PostgreSQL or a pooler.
func newOwned(t *testing.T, route string) *fenced {
	t.Helper()
	f := newOwnedDatabase(t, route)
	f.guard = install(t, f.db, f.schema+".distlock_fence")
	f.must(f.connect(""), "CREATE TABLE $s.t (id int, v int); SELECT $s.distlock_protect('$s.t', 'job')")
	return f
}

func newOwnedDatabase(t *testing.T, route string) *fenced {
	t.Helper()
	f := &fenced{T: t, schema: fmt.Sprintf("owner_%d", tables.Add(1))}
	f.asAdmin("CREATE ROLE $s LOGIN CREATEDB")
	f.asAdmin("CREATE DATABASE $s OWNER $s")
	f.dsn = f.addressOf(route, f.schema, f.schema)
	f.db = openDSN(t, "pgx", f.dsn)
	return f
}

func (f *fenced) asAdmin(statement string) {
	f.Helper()
	admin := &fenced{T: f.T, dsn: postgresServer.get(f.T).DSN, schema: f.schema}
	conn := admin.connect("")
	admin.must(conn, statement)
	_ = conn.Close(f.Context())
}

func (f *fenced) addressOf(route, user, database string) string {
	address, err := url.Parse(route)
	if err != nil {
		f.Fatal(err)
	}
	address.User, address.Path = url.User(user), "/"+database
	return address.String()
}

// as returns a copy that logs in as a new role, which has the owner's privileges.
func (f *fenced) as(suffix string) *fenced {
	f.asAdmin("CREATE ROLE $s" + suffix + " LOGIN IN ROLE $s")
	other := *f
	other.dsn = f.addressOf(f.dsn, f.schema+suffix, f.schema)
	return &other
}

// withOptions opens a connection with startup options.
func (f *fenced) withOptions(options string) *pgconn.PgConn {
	return f.connect("1:1:unrelated " + options)
}

// value returns the first value of a query's last result.
func (f *fenced) value(conn *pgconn.PgConn, query string) string {
	f.Helper()
	results, err := conn.Exec(f.Context(), f.expand(query)).ReadAll()
	if err != nil {
		f.Fatalf("%s: %v", query, err)
	}
	return string(results[len(results)-1].Rows[0][0])
}

// awaitWaiters returns once n sessions of the database are waiting for an advisory lock.
func (f *fenced) awaitWaiters(n int) {
	observer := f.connect("")
	const count = "SELECT count(*) FROM pg_locks JOIN pg_database d ON d.oid = database WHERE locktype = 'advisory' AND NOT granted AND datname = '$s'"
	for f.value(observer, count) != fmt.Sprint(n) {
		continue
	}
}

func TestStatementsThatChangeNoRowNeedNoPass(t *testing.T) {
	t.Parallel()
	f := newOwned(t, postgresServer.get(t).DSN)
	conn := f.connect("")
	f.must(conn, `CREATE TABLE $s.users (id int PRIMARY KEY); CREATE TABLE $s.orders (id int REFERENCES $s.users ON DELETE CASCADE);
CREATE TABLE $s.p (id int) PARTITION BY LIST (id); CREATE TABLE $s.p1 PARTITION OF $s.p FOR VALUES IN (1); CREATE TABLE $s.p2 (id int);
INSERT INTO $s.users VALUES (1), (2); INSERT INTO $s.orders VALUES (1); INSERT INTO $s.p VALUES (1); INSERT INTO $s.p2 VALUES (2);
SELECT $s.distlock_protect('$s.orders', 'job'), $s.distlock_protect('$s.p', 'job'), $s.distlock_protect('$s.p2', 'old');
ALTER TABLE $s.p ATTACH PARTITION $s.p2 FOR VALUES IN (2); SELECT $s.distlock_protect('$s.p', 'job')`)
	for _, row := range [][2]string{
		{"UPDATE $s.t SET v = 0 WHERE v IS NULL", "ok"},
		{"DELETE FROM $s.users WHERE id = 2", "ok"},
		{"DELETE FROM $s.users WHERE id = 1", "DL003"},
		{"UPDATE $s.p SET id = 1 WHERE id = 3", "ok"},
		{"UPDATE $s.p SET id = 2 WHERE id = 1", "DL003"},
		{"DELETE FROM $s.p WHERE id = 2", "DL003"},
		{"DELETE FROM $s.p1", "DL003"},
		{"MERGE INTO $s.orders USING (VALUES (1)) v ON true WHEN MATCHED THEN DELETE", "DL003"},
		{"BEGIN; DELETE FROM $s.t; " + admit7 + "; UPDATE $s.p SET id = id; COMMIT", "ok"},
		{"CREATE TABLE $s.heir () INHERITS ($s.t); INSERT INTO $s.heir VALUES (1); DELETE FROM $s.t", "DL003"},
		{"BEGIN; SAVEPOINT s; DELETE FROM $s.orders WHERE false; UPDATE $s.orders SET id = 1", "DL003"},
		{"CREATE FUNCTION $s.reset() RETURNS void LANGUAGE sql AS 'RESET ALL'; DELETE FROM $s.orders RETURNING $s.reset()", "DL003"},
		{"CREATE FUNCTION $s.again() RETURNS void LANGUAGE sql AS 'DELETE FROM $s.orders WHERE false'; DELETE FROM $s.orders RETURNING $s.again()", "DL003"},
		{`SELECT $s.distlock_protect('$s.orders', 'job', each_row => true);
CREATE TABLE $s.parent (id int); ALTER TABLE $s.orders INHERIT $s.parent; DELETE FROM $s.parent`, "DL003"},
		{"SET check_function_bodies = off; SET row_security = off; INSERT INTO $s.p VALUES (1)", "DL003"}, // as after loading a dump
		{"WITH d AS (DELETE FROM $s.orders RETURNING 1) UPDATE $s.orders SET id = 1 WHERE (SELECT count(*) FROM d) = 0", "DL003"},
		{"ALTER TABLE $s.orders DISABLE TRIGGER USER; ALTER TABLE $s.orders ENABLE TRIGGER distlock_statement; DELETE FROM $s.orders", "DL003"},
		{"SELECT $s.distlock_unprotect('$s.p'); SELECT 1 / (count(*) = 0)::int FROM pg_trigger WHERE tgrelid = '$s.p2'::regclass", "ok"},
	} {
		if strings.HasPrefix(row[0], "MERGE") && !f.isAtLeast(conn, 15) {
			continue
		}
		f.expect(conn, row[0], row[1])
	}

	// Without statistics, a statement that changes rows would look like one that does not.
	superuser := &fenced{T: t, schema: f.schema, dsn: f.addressOf(f.dsn, "test", f.schema)}
	f.expect(superuser.connect(""), "SET track_counts = off; DELETE FROM $s.orders", "DL003")
	f.expect(superuser.connect(""), `CREATE FOREIGN DATA WRAPPER w; CREATE SERVER s FOREIGN DATA WRAPPER w;
CREATE FOREIGN TABLE $s.remote () INHERITS ($s.t) SERVER s; DELETE FROM ONLY $s.t`, "DL003")
}

func TestOnlyOwnersBypassTheFence(t *testing.T) {
	t.Parallel()
	f := newOwned(t, postgresServer.get(t).DSN)
	owner := f.connect("")
	f.expect(owner, "BEGIN; SELECT $s.distlock_bypass(); "+insert+"; UPDATE $s.t SET v = 1; TRUNCATE $s.t; COMMIT", "ok")
	f.expect(owner, insert, "DL003")
	f.expect(owner, "SET distlock.bypass = on; "+insert, "DL003") // a pool would keep that for other clients
	f.expect(f.withOptions("-c distlock.bypass=on"), insert, "ok")

	writer := f.as("_writer")
	f.asAdmin("REVOKE $s FROM $s_writer")
	f.must(owner, "GRANT USAGE ON SCHEMA $s TO $s_writer; GRANT ALL ON $s.t TO $s_writer")
	f.expect(writer.connect(""), "BEGIN; SELECT $s.distlock_bypass(); "+insert, "DL003")
}

func TestConnectionPresentsSeveralPasses(t *testing.T) {
	t.Parallel()
	f := newOwned(t, postgresServer.get(t).DSN)
	conn := f.connect("")
	f.must(conn, "CREATE TABLE $s.u (id int); CREATE TABLE $s.w (id int); SELECT $s.distlock_protect('$s.u', 'a b:c'), $s.distlock_protect('$s.w', 'third')")
	program := f.withOptions(f.value(conn, `SELECT $s.distlock_options(E'a b:c\njob', 7, E'6\n7')`))
	f.expect(conn, "SELECT $s.distlock_admit('job', 6, 6)", "DL001")
	f.expect(program, insert+"; INSERT INTO $s.u VALUES (1)", "ok")
	f.expect(program, "INSERT INTO $s.w VALUES (1)", "DL003")
	f.must(conn, "SELECT $s.distlock_admit('job', 8, 8)")
	f.expect(program, insert, "DL001")
	f.expect(program, "INSERT INTO $s.u VALUES (1)", "ok")
	f.expect(conn, `SELECT $s.distlock_options(E'a\nb', 7, '7')`, "DL002")
}

// TestWorkersShareAfterTheFirstTransaction queues a holder's workers behind the one that raises the floor.
func TestWorkersShareAfterTheFirstTransaction(t *testing.T) { eachRoute(t, testWorkersShare) }

func testWorkersShare(t *testing.T, dsn string) {
	f := newOwned(t, dsn)
	first := f.connect("")
	f.must(first, "BEGIN; "+admit7)
	var workers sync.WaitGroup
	for range 4 {
		conn := f.connect("")
		workers.Go(func() { f.expect(conn, "BEGIN; SET LOCAL lock_timeout = '1min'; "+admit7+"; "+insert, "ok") }) // they never commit
	}
	f.awaitWaiters(4)
	f.must(first, "COMMIT")
	workers.Wait()
}

// TestQueuedRaiseJoinsSharers covers a worker that still waits for the exclusive lock when the floor has been raised.
func TestQueuedRaiseJoinsSharers(t *testing.T) {
	t.Parallel()
	f := newOwned(t, postgresServer.get(t).DSN)
	first, sharer, worker := f.connect(""), f.connect(""), f.connect("")
	f.must(first, "SELECT $s.distlock_admit('job', 7, 6)")
	f.must(first, "BEGIN; "+admit7)
	var waiters sync.WaitGroup
	waiters.Go(func() { f.expect(sharer, "BEGIN; SELECT $s.distlock_admit('job', 7, 6)", "ok") }) // it never commits
	f.awaitWaiters(1)
	waiters.Go(func() { f.expect(worker, "SET lock_timeout = '20s'; "+admit7, "ok") })
	f.awaitWaiters(2)
	f.must(first, "COMMIT")
	waiters.Wait()
}

// TestTakeoverSparesShortTransactions replaces a stale transaction in its session, as a pooler does, while a successor waits.
func TestTakeoverSparesShortTransactions(t *testing.T) {
	t.Parallel()
	f := newOwned(t, postgresServer.get(t).DSN)
	session, successor := f.connect(""), f.connect("")
	f.must(session, admit7)
	f.must(session, "BEGIN; "+admit7)
	// Each look at the holders finds another transaction in the session.
	f.must(successor, `ALTER FUNCTION $s.distlock_holders RENAME TO holders;
CREATE FUNCTION $s.distlock_holders(key bigint) RETURNS TABLE (transaction text, pid integer, xids xid[], token bigint) LANGUAGE sql
AS 'SELECT gen_random_uuid()::text, pid, xids, token FROM $s.holders(key)'`)
	const admit8 = "SET lock_timeout = '20ms'; SELECT $s.distlock_admit('job', 8, 8)"
	f.expect(successor, admit8, "55P03")
	// The transaction has ended since the last look.
	f.must(successor, `CREATE OR REPLACE FUNCTION $s.distlock_holders(key bigint) RETURNS TABLE (transaction text, pid integer, xids xid[], token bigint)
LANGUAGE sql AS 'SELECT transaction, pid, ARRAY[xid ''3''], token FROM $s.holders(key)'`)
	f.expect(successor, admit8, "55P03")
	f.expect(session, insert+"; COMMIT", "ok")
}

func TestSuccessorEndsFrozenHolderAfterSetRole(t *testing.T) { eachRoute(t, testSetRole) }

func testSetRole(t *testing.T, dsn string) {
	f := newOwned(t, dsn).as("_login")
	f.must(f.connect(""), "BEGIN; SET LOCAL ROLE $s; "+admit7)
	role := f.value(f.connect(""), "BEGIN; SET LOCAL ROLE $s; SELECT $s.distlock_admit('job', 8, 8); SELECT current_user")
	if role != f.schema {
		t.Errorf("the successor's role is %s, want %s", role, f.schema)
	}
}

// TestSuccessorNamesWhatItCannotEnd shortens the functions' waits of ten seconds and one minute.
func TestSuccessorNamesWhatItCannotEnd(t *testing.T) {
	t.Parallel()
	const guard = `SELECT $s.distlock_guard(NULL::$s.distlock_fence, '\x6a6f62', '%d', '7', '1')`
	for name, row := range map[string]struct {
		otherRole            bool
		frozen, wanted, want string
	}{
		"another role":      {true, admit7, "SELECT $s.distlock_admit('job', 8, 8)", "pg_signal_backend"},
		"a semaphore":       {false, fmt.Sprintf(guard, 8), fmt.Sprintf(guard, 9), "idle_in_transaction_session_timeout"},
		"a sharing waiter":  {false, fmt.Sprintf(guard, 8), "SELECT $s.distlock_admit('job', 9, 7)", "idle_in_transaction_session_timeout"},
		"the holder itself": {false, fmt.Sprintf(guard, 8), "SET lock_timeout = '20ms'; " + fmt.Sprintf(guard, 8), "lock timeout"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newOwned(t, postgresServer.get(t).DSN)
			functions, _ := f.guard.Functions()
			f.must(f.connect(""), strings.NewReplacer("'10 seconds'", "'0'", "'1 minute'", "'0'").Replace(functions)+admit7)
			holder := f
			if row.otherRole {
				holder = f.as("_other")
			}
			frozen := holder.connect("")
			f.must(frozen, "BEGIN; "+row.frozen)
			e, ok := errors.AsType[*pgconn.PgError](f.connect("").Exec(t.Context(), f.expand(row.wanted)).Close())
			if !ok || e.Code != "55P03" || !strings.Contains(e.Message, row.want) {
				t.Fatalf("error = %v, want 55P03 with %q", e, row.want)
			}
			if row.want != "lock timeout" && !strings.Contains(e.Message, fmt.Sprintf("pg_terminate_backend(%d)", frozen.PID())) {
				t.Errorf("error = %v, want it to name process %d", e, frozen.PID())
			}
			f.expect(frozen, "COMMIT", "ok")
		})
	}
}

func TestSuccessorNamesPreparedTransaction(t *testing.T) {
	t.Parallel()
	f := newOwned(t, postgresServer.get(t).DSN)
	conn := f.connect("")
	functions, _ := f.guard.Functions()
	f.must(conn, strings.ReplaceAll(functions, "'10 seconds'", "'0'"))
	f.must(conn, "BEGIN; "+admit7+"; PREPARE TRANSACTION '$s'")
	defer f.must(conn, "ROLLBACK PREPARED '$s'")
	err := f.connect("").Exec(t.Context(), f.expand("SET statement_timeout = '20s'; SELECT $s.distlock_admit('job', 8, 8)")).Close()
	if err == nil || !strings.Contains(err.Error(), "pg_prepared_xacts") {
		t.Errorf("error = %v, want one that names pg_prepared_xacts", err)
	}
}

// TestOnlyRestoresLoadNewPartitions varies each sign of a restore in progress.
func TestOnlyRestoresLoadNewPartitions(t *testing.T) {
	t.Parallel()
	f := newOwned(t, postgresServer.get(t).DSN)
	conn := f.connect("")
	f.must(conn, `CREATE TABLE $s.p (id int) PARTITION BY LIST (id); SELECT $s.distlock_protect('$s.p', 'job', each_row => true);
CREATE TABLE $s.p1 PARTITION OF $s.p FOR VALUES IN (1); CREATE TABLE $s.heir () INHERITS ($s.t)`)
	const bodies, security = "SET LOCAL check_function_bodies = off; ", "SET LOCAL row_security = off; "
	for _, row := range [][2]string{
		{bodies + security + "INSERT INTO $s.p1 VALUES (1)", "ok"},
		{bodies + "INSERT INTO $s.p1 VALUES (1)", "DL003"},
		{security + "INSERT INTO $s.p1 VALUES (1)", "DL003"},
		{bodies + security + "DELETE FROM $s.p1", "DL003"},
		{bodies + security + insert, "DL003"},
	} {
		f.expect(conn, row[0], row[1])
	}
}

// TestRestoreLoadsPartitionsAfterTriggers restores in the worst order that pg_restore --jobs may choose.
func TestRestoreLoadsPartitionsAfterTriggers(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"", "--load-via-partition-root", "--inserts"} {
		f := newOwned(t, postgresServer.get(t).DSN)
		f.must(f.connect(""), `CREATE TABLE $s.p (id int) PARTITION BY LIST (id); CREATE TABLE $s.p1 PARTITION OF $s.p FOR VALUES IN (1);
SELECT $s.distlock_protect('$s.p', 'job', each_row => true); CREATE TABLE $s.p2 PARTITION OF $s.p FOR VALUES IN (2);
CREATE TABLE $s.r (id int NOT NULL) PARTITION BY LIST (id); CREATE TABLE $s.r1 PARTITION OF $s.r FOR VALUES IN (1);
SELECT $s.distlock_protect_rows('$s.r', 't/', 'id'); CREATE TABLE $s.r2 PARTITION OF $s.r FOR VALUES IN (2);`+
			admitBoth+admit7+"; INSERT INTO $s.p VALUES (1), (2); INSERT INTO $s.r TABLE $s.p; "+insert)
		f.must(f.connect(""), "CREATE DATABASE $s_copy")
		restored := &fenced{T: t, schema: f.schema, dsn: f.addressOf(f.dsn, f.schema, f.schema+"_copy")}
		script := exec.CommandContext(t.Context(), "sh", "-ec", `pg_dump -Fc `+flags+` "$FROM" >dump
pg_restore -l dump >all
grep -v 'TABLE DATA .* [pr][12] \|TRIGGER .* [pr]1 ' all >first; grep 'TABLE DATA .* [pr][12] ' all >second; grep 'TRIGGER .* [pr]1 ' all >third
for list in first second third; do pg_restore --exit-on-error -L $list -d "$TO" dump; done
for table in t r1; do if pg_restore --data-only -t $table -d "$TO" dump; then exit 1; fi; done
PGOPTIONS='-c distlock.bypass=on' pg_restore --data-only -t r1 -d "$TO" dump`)
		script.Dir, script.Env = t.TempDir(), append(os.Environ(), "FROM="+f.dsn, "TO="+restored.dsn)
		if out, err := script.CombinedOutput(); err != nil {
			t.Fatalf("restore with flags %q: %v\n%s", flags, err, out)
		}
		conn := restored.connect("")
		f.expect(conn, "SELECT 1 / (count(*) = 2)::int FROM $s.p", "ok")
		f.expect(conn, "SELECT 1 / (count(*) = 3)::int FROM $s.r", "ok")
		f.expect(conn, "INSERT INTO $s.p2 VALUES (2)", "DL003")
		f.expect(conn, "INSERT INTO $s.r2 VALUES (2)", "DL003")
		f.expect(conn, "SELECT $s.distlock_admit('job', 6, 6)", "DL001")
	}
}

func TestTableTakesItsFloorToAnotherSchema(t *testing.T) {
	t.Parallel()
	f := newOwned(t, postgresServer.get(t).DSN)
	conn := f.connect("")
	install(t, f.db, "other.floors")
	f.must(conn, admit7+"; SELECT other.distlock_protect('$s.t', 'job')")
	f.expect(f.connect("6:6:job"), insert, "DL001")
	f.expect(conn, "SELECT other.distlock_admit('job', 7, 7); "+insert, "ok")
}

func TestInstallationReportsLostFloors(t *testing.T) { eachRoute(t, testLostFloors) }

func testLostFloors(t *testing.T, dsn string) {
	f := newOwned(t, dsn)
	conn := f.connect("")
	functions, _ := f.guard.Functions()
	f.must(conn, "DROP TABLE $s.distlock_fence CASCADE")
	f.expect(conn, functions, "DL005")
	f.must(conn, f.guard.Schema()) // as a guard may do at its start
	f.expect(conn, functions, "DL005")
	f.expect(conn, "DROP FUNCTION $s.distlock_version; "+functions+admit7+"; "+insert, "ok")
}

// TestFunctionsUpgradeUnderLoad upgrades the first version while a guard and distlock_admit keep writing.
func TestFunctionsUpgradeUnderLoad(t *testing.T) { eachRoute(t, testUpgrade) }

func testUpgrade(t *testing.T, dsn string) {
	f := newOwnedDatabase(t, dsn)
	conn, table := f.connect(""), f.schema+".distlock_fence"
	f.must(conn, releasedFunctions(t, "c457b218"))
	f.must(conn, "CREATE TABLE $s.t (id int, v int); SELECT $s.distlock_protect('$s.t', 'job')")
	var err error
	if f.guard, err = sqlfence.New(f.db, sqlfence.PostgreSQL, table); err != nil {
		t.Fatal(err)
	}
	var written atomic.Int64
	var stop atomic.Bool
	var writers sync.WaitGroup
	for _, write := range []func() error{
		func() error { return f.write(t.Context(), "job", pass(7)) },
		func() error { _, err := f.db.ExecContext(t.Context(), f.expand(admit7+"; "+insert)); return err },
	} {
		writers.Go(func() {
			for ; !stop.Load(); written.Add(1) {
				if err := write(); err != nil {
					t.Errorf("write during the upgrade: %v", err)
				}
			}
		})
	}
	awaitWrites := func() {
		for want := written.Load() + 20; written.Load() < want; {
			f.must(conn, "SELECT 1")
		}
	}
	awaitWrites()
	install(t, f.db, table)
	awaitWrites()
	f.must(conn, "SELECT $s.distlock_protect('$s.t', 'job')")
	awaitWrites()
	stop.Store(true)
	writers.Wait()
	f.expect(conn, "SELECT $s.distlock_admit('job', 6, 6)", "DL001")
	f.expect(conn, "DELETE FROM $s.t", "DL003")
	f.expect(conn, "DELETE FROM $s.t WHERE false", "ok")
	f.must(conn, "ALTER TABLE $s.t ALTER id SET NOT NULL; SELECT $s.distlock_protect_rows('$s.t', 't/', 'id')")
	f.expect(conn, admit7+"; "+insert, "DL003")
	f.expect(conn, admit7+"; SELECT $s.distlock_admit('t/0', 1, 1); "+insert, "ok")
}
