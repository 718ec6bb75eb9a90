package stores

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

// These tests cover distlock_protect_rows.

const (
	admitOne  = "SELECT $s.distlock_admit('t/1', 7, 7); "
	admitBoth = admitOne + "SELECT $s.distlock_admit('t/2', 7, 7); "
	bypass    = "SELECT $s.distlock_bypass(); "
)

// newTenants returns the tables orders and p, each with a row for the tenants 1 and 2. The partition late was attached after
// p was protected, and has another column order. The tables belong to an ordinary role, and all floors are 7.
func newTenants(t *testing.T) (*fenced, *pgconn.PgConn) {
	t.Helper()
	f := &fenced{T: t, dsn: postgresServer.get(t).DSN, schema: fmt.Sprintf("tenants_%d", tables.Add(1))}
	f.asAdmin("CREATE ROLE $s LOGIN; CREATE SCHEMA $s AUTHORIZATION $s; CREATE SCHEMA $s_other AUTHORIZATION $s")
	f.dsn = f.addressOf(f.dsn, f.schema, "postgres")
	f.db = openDSN(t, "pgx", f.dsn)
	f.guard = install(t, f.db, f.schema+".distlock_fence")
	conn := f.connect("")
	f.must(conn, `CREATE TABLE $s.tenants (id int PRIMARY KEY); INSERT INTO $s.tenants VALUES (1), (2), (3), (900);
CREATE TABLE $s.orders (tenant int NOT NULL REFERENCES $s.tenants ON DELETE CASCADE ON UPDATE CASCADE, id int UNIQUE);
CREATE TABLE $s.p (tenant int NOT NULL, id int) PARTITION BY RANGE (id); CREATE TABLE $s.early PARTITION OF $s.p FOR VALUES FROM (0) TO (2);
SELECT $s.distlock_protect_rows('$s.orders', 't/', 'tenant'), $s.distlock_protect_rows('$s.p', 't/', 'tenant');
CREATE TABLE $s.late (id int, tenant int NOT NULL); ALTER TABLE $s.p ATTACH PARTITION $s.late DEFAULT;`+admitBoth+`
INSERT INTO $s.orders VALUES (1, 1), (2, 2); INSERT INTO $s.p TABLE $s.orders`)
	return f, conn
}

// expectUndone is expect in a transaction that it rolls back.
func (f *fenced) expectUndone(conn *pgconn.PgConn, statements, want string) {
	f.Helper()
	f.expect(conn, "BEGIN; "+statements+"; ROLLBACK", want)
}

// expectError checks the SQLSTATE and a part of the message, and rolls back.
func (f *fenced) expectError(conn *pgconn.PgConn, statements, code, message string) {
	f.Helper()
	err := conn.Exec(f.Context(), f.expand("BEGIN; "+statements)).Close()
	f.must(conn, "ROLLBACK")
	e, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || e.Code != code || !strings.Contains(e.Message, f.expand(message)) {
		f.Errorf("%s: %v, want %s with %q", statements, err, code, f.expand(message))
	}
}

func TestRowsNeedTheirOwnLock(t *testing.T) {
	t.Parallel()
	f, conn := newTenants(t)
	f.must(conn, "CREATE VIEW $s.view AS TABLE $s.orders")
	stale, live := f.connect("6:6:t/1"), f.connect("7:7:t/1")
	for _, statement := range []string{
		"INSERT INTO $s.orders VALUES (1, 9)",
		"UPDATE $s.orders SET id = 9 WHERE id = 1",
		"DELETE FROM $s.orders WHERE id = 1",
		"INSERT INTO $s.orders VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET id = 9",
		"MERGE INTO $s.orders USING (VALUES (1)) v (n) ON id = n WHEN MATCHED THEN DELETE",
		"UPDATE $s.view SET id = 9 WHERE id = 1",
		"DELETE FROM $s.tenants WHERE id = 1",
		"UPDATE $s.p SET id = 9 WHERE id = 1",
		"DELETE FROM $s.early",
		"INSERT INTO $s.p VALUES (1, 9)",
		"INSERT INTO $s.late (tenant, id) VALUES (1, 9)",
	} {
		if strings.HasPrefix(statement, "MERGE") && !f.isAtLeast(conn, 15) {
			continue
		}
		f.expectError(conn, statement, "DL003", `requires a pass for lock "t/1"`)
		f.expectUndone(conn, "SELECT $s.distlock_admit('t/2', 7, 7); "+statement, "DL003")
		f.expectUndone(conn, admitOne+statement, "ok")
		f.expectUndone(conn, bypass+statement, "ok")
		f.expectUndone(stale, statement, "DL001")
		f.expectUndone(live, statement, "ok")
	}

	bothOptions := f.withOptions(f.value(conn, `SELECT $s.distlock_options(E't/1\nt/2', 7, E'7\n7')`))
	for _, statement := range []string{
		"UPDATE $s.orders SET id = -id",
		"UPDATE $s.orders SET tenant = 2 WHERE id = 1",
		"UPDATE $s.orders SET tenant = 1 WHERE id = 2",
		"INSERT INTO $s.orders VALUES (1, 2) ON CONFLICT (id) DO UPDATE SET tenant = 1",
		"UPDATE $s.p SET tenant = 2, id = 9 WHERE id = 1",
		"UPDATE $s.p SET tenant = 1, id = 0 WHERE id = 2",
		`CREATE FUNCTION $s.reassign() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.tenant := 2; RETURN NEW; END';
CREATE TRIGGER z BEFORE INSERT ON $s.orders FOR EACH ROW EXECUTE FUNCTION $s.reassign(); INSERT INTO $s.orders VALUES (1, 9)`,
	} {
		f.expectError(conn, admitOne+statement, "DL003", `requires a pass for lock "t/2"`)
		f.expectUndone(conn, admitBoth+statement, "ok")
		f.expectUndone(bothOptions, statement, "ok")
	}

	f.expectError(conn, admitOne+"UPDATE $s.tenants SET id = 4 WHERE id = 1", "DL003", `writing to $s.orders requires a pass for lock "t/4"`)
	f.expect(conn, "DELETE FROM $s.tenants WHERE id = 3", "ok")
	f.expect(conn, "SET LOCAL distlock.pass = '7:7:t/1'; DELETE FROM $s.early", "DL003") // only a startup option counts
	for _, statement := range []string{"COPY $s.orders FROM STDIN", "COPY $s.p FROM STDIN"} {
		f.expect(live, statement, "DL003")
		f.expect(f.connect("7:7:t/900"), statement, "ok")
	}
	for _, table := range []string{"orders", "p", "early", "tenants CASCADE"} {
		f.expectError(conn, admitBoth+"TRUNCATE $s."+table, "DL003", "use DELETE")
		f.expectUndone(conn, bypass+"TRUNCATE $s."+table, "ok")
	}
}

func TestGuardAdmitsSeveralTenants(t *testing.T) {
	t.Parallel()
	f, _ := newTenants(t)
	update := func(tx *sql.Tx) error {
		_, err := tx.ExecContext(t.Context(), f.expand("UPDATE $s.orders SET id = -id"))
		return err
	}
	if err := f.guard.Write(t.Context(), "t/1", pass(7), update); !errors.Is(err, sqlfence.ErrNoPass) {
		t.Errorf("write with one of two passes: %v, want ErrNoPass", err)
	}
	if err := f.guard.WriteAll(t.Context(), map[string]fence.Pass{"t/1": pass(7), "t/2": pass(8)}, update); err != nil {
		t.Errorf("write with both passes: %v", err)
	}
}

func TestConnectionPassEndsFrozenHolderOfItsRows(t *testing.T) {
	t.Parallel()
	f, frozen := newTenants(t)
	const update = "SET lock_timeout = '20s'; UPDATE $s.orders SET id = id WHERE tenant = "
	f.must(frozen, "BEGIN; "+admitOne+update+"1")
	f.expect(f.connect("8:8:t/2"), update+"2", "ok")
	f.expect(frozen, "SELECT 1", "ok") // another tenant's holder has not ended it
	f.expect(f.connect("8:8:t/1"), update+"1", "ok")

	// A pass for an unrelated lock is not checked.
	f.must(f.connect(""), admit7)
	f.expect(f.connect("6:6:job"), "SELECT $s.distlock_admit('t/1', 8, 8); "+update+"1", "ok")
}

func TestOutboxExemptsOnlyInsert(t *testing.T) {
	t.Parallel()
	f, conn := newTenants(t)
	for _, table := range []string{"$s.orders", "$s.p"} {
		protect := "SELECT $s.distlock_protect_rows('" + table + "', 't/', 'tenant'"
		f.must(conn, protect+", exempt_insert => true)")
		f.expectUndone(conn, "INSERT INTO "+table+" VALUES (1, 9)", "ok")
		f.expectUndone(f.connect("6:6:t/1"), "INSERT INTO "+table+" VALUES (1, 9)", "ok")
		f.expectUndone(conn, "DELETE FROM "+table, "DL003")
		f.expectUndone(conn, "TRUNCATE "+table, "DL003")
		move := "UPDATE " + table + " SET tenant = 2, id = 9 WHERE id = 1"
		f.expectUndone(conn, admitOne+move, "DL003")
		f.expectUndone(conn, admitBoth+move+"; SELECT 1 / count(*) FROM "+table+" WHERE id = 9", "ok")
		f.expectUndone(conn, protect+"); INSERT INTO "+table+" VALUES (1, 9)", "DL003")
	}
	f.expectUndone(conn, "INSERT INTO $s.orders VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET id = 9", "DL003")
	f.expectUndone(conn, bypass+"UPDATE $s.p SET id = id + 10; SELECT 1 / (min(id) = 11)::int FROM $s.p", "ok")
	f.expectUndone(conn, "SELECT $s.distlock_protect_rows('$s.p', 'new/', 'tenant'), $s.distlock_admit('new/1', 1, 1); UPDATE $s.early SET id = 0", "ok")
	f.expectUndone(conn, `ALTER TABLE $s.p ADD shard int NOT NULL GENERATED ALWAYS AS (tenant) STORED;
SELECT $s.distlock_protect_rows('$s.p', 't/', 'shard', exempt_insert => true);`+admitOne+"UPDATE $s.early SET id = 0", "ok")
}

func TestKeyColumnHasOneTextPerKey(t *testing.T) {
	t.Parallel()
	f, conn := newTenants(t)
	f.must(conn, "CREATE DOMAIN $s.id AS bigint; CREATE DOMAIN $s.nested AS $s.id; CREATE DOMAIN $s.amount AS numeric")
	protect := func(column string) string {
		return `CREATE TABLE $s.k ("The Key" ` + column + `, payload json); SELECT $s.distlock_protect_rows('$s.k', 'é''%\', 'The Key'); `
	}
	for _, row := range [][3]string{
		{"smallint", "-01", "-1"},
		{"$s.nested", "9007199254740993", "9007199254740993"},
		{`text COLLATE "C"`, "Ü b", "Ü b"},
		{"varchar(9)", "", ""},
		{"uuid", "A0EEBC999C0B4EF8BB6D6BB9BD380A11", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"},
	} {
		create, write := protect(row[0]+" NOT NULL"), `INSERT INTO $s.k VALUES ('`+row[1]+`', '"\u0000"')`
		f.expectUndone(conn, create+write, "DL003")
		f.expectUndone(conn, create+`SELECT $s.distlock_admit('é''%\`+row[2]+"', 1, 1); "+write, "ok")
	}
	problems := map[string]string{
		"int":                "allows NULL",
		"char(5) NOT NULL":   "has the type character",
		"int[] NOT NULL":     "has the type integer[]",
		"$s.amount NOT NULL": "has the type $s.amount",
	}
	if hasICU := f.value(conn, "SELECT EXISTS (SELECT FROM pg_collation WHERE collprovider = 'i')") == "t"; hasICU {
		f.must(conn, `CREATE COLLATION $s.nocase (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE DOMAIN $s.email AS text COLLATE $s.nocase`)
		problems["text COLLATE $s.nocase NOT NULL"] = "has a nondeterministic collation"
		problems["$s.email NOT NULL"] = "has a nondeterministic collation"
	}
	if f.isAtLeast(conn, 18) {
		problems["int NOT NULL GENERATED ALWAYS AS (1) VIRTUAL"] = "is virtual"
	}
	for column, problem := range problems {
		f.expectError(conn, protect(column), "22023", `$s.k, because column "The Key" `+problem)
	}
	f.expectError(conn, "SELECT $s.distlock_protect_rows('$s.orders', 't/', 'missing')", "22023", "does not exist")
	f.expectError(conn, "SELECT $s.distlock_protect_rows('$s.orders', NULL, 'tenant')", "22023", "needs a table, a prefix")
	f.expectError(conn, "SELECT $s.distlock_protect_rows('$s.early', 't/', 'tenant')", "42809", "through its parent")
	f.expectError(conn, "CREATE TABLE $s.child () INHERITS ($s.tenants); SELECT $s.distlock_protect_rows('$s.tenants', 't/', 'id')", "42809", "use partitions")
}

func TestAlteredKeyColumnRefusesWrites(t *testing.T) {
	t.Parallel()
	f, conn := newTenants(t)
	const write = "; " + admitBoth + "UPDATE $s.p SET id = id"
	for change, problem := range map[string]string{
		"RENAME tenant TO renamed":   "does not exist",
		"DROP tenant CASCADE":        "does not exist",
		"ALTER tenant DROP NOT NULL": "allows NULL",
		"ALTER tenant TYPE numeric":  "has the type numeric",
	} {
		f.expectError(conn, "ALTER TABLE $s.p "+change+write, "DL003", `$s.p (lock prefix "t/"), because column tenant `+problem+": undo that change")
		f.expectUndone(conn, bypass+"ALTER TABLE $s.p "+change+write, "ok")
	}
	for change, row := range map[string]string{"RENAME tenant TO renamed": "(9, 1)", "DROP tenant CASCADE": "(9)", "ALTER tenant DROP NOT NULL": "(9, NULL)"} {
		f.expectError(conn, admitBoth+"ALTER TABLE $s.p "+change+"; INSERT INTO $s.late VALUES "+row,
			"DL003", "no value in column tenant: call distlock_protect_rows")
	}
	f.expectUndone(conn, "ALTER TABLE $s.p ALTER tenant TYPE bigint"+write, "ok")
	f.expectUndone(conn, "ALTER TABLE $s.p RENAME tenant TO renamed; SELECT $s.distlock_protect_rows('$s.p', 't/', 'renamed')"+write, "ok")
	f.expectError(conn, "CREATE TABLE $s.child () INHERITS ($s.orders); DELETE FROM $s.orders WHERE id = 9", "DL003", "use partitions")
}

func TestTableAndRowLocksCombine(t *testing.T) {
	t.Parallel()
	f, conn := newTenants(t)
	f.must(conn, `SELECT $s.distlock_protect('$s.orders', 'job'), $s.distlock_protect_rows('$s.p', 'é\000', 'tenant', exempt_insert => true)`)
	f.expectUndone(conn, admitBoth+"DELETE FROM $s.orders", "DL003")
	f.expectUndone(conn, admit7+"; DELETE FROM $s.orders", "DL003")
	f.expectUndone(conn, admitBoth+admit7+"; DELETE FROM $s.orders", "ok")
	f.expectUndone(conn, "TRUNCATE $s.late", "DL003")

	got := f.value(conn, "SELECT string_agg(concat_ws(' ', target, lock, key_column, exempt_insert), ', ') FROM $s.distlock_protected()")
	want := `early é\000 tenant t, late é\000 tenant t, orders job f, orders t/ tenant f, p é\000 tenant t`
	if got != want {
		t.Errorf("protected tables = %s, want %s", got, want)
	}
	f.expect(conn, "SELECT $s.distlock_unprotect('$s.late')", "2BP01") // the parent's protection covers it
	f.must(conn, "SELECT $s.distlock_unprotect('$s.orders'), $s.distlock_unprotect('$s.p')")
	f.expect(conn, "UPDATE $s.orders SET id = id; UPDATE $s.p SET id = id; TRUNCATE $s.orders, $s.p", "ok")
}

func TestTableWithDisabledTriggerIsNotListed(t *testing.T) {
	t.Parallel()
	f, conn := newTenants(t)
	const protect = `SELECT $s.distlock_protect('$s.orders', 'job'), $s.distlock_protect_rows('$s.orders', 't/', 'tenant'),
		$s.distlock_protect('$s.p', 'job'), $s.distlock_protect_rows('$s.p', 't/', 'tenant')`
	const list = "SELECT string_agg(concat(target, ':', lock), ' ') FROM $s.distlock_protected()"
	const all = "early:job early:t/ late:job late:t/ orders:job orders:t/ p:job p:t/"
	f.must(conn, protect)
	for change, omitted := range map[string][]string{
		"orders DISABLE TRIGGER USER":                      {"orders:job", "orders:t/"},
		"orders ENABLE REPLICA TRIGGER distlock_statement": {"orders:job"},
		"orders ENABLE ALWAYS TRIGGER distlock_statement":  nil,
		"orders DISABLE TRIGGER distlock_keyed_statement":  {"orders:t/"},
		"late DISABLE TRIGGER distlock_keyed_row":          {"late:t/", "p:t/"},
		"late DISABLE TRIGGER distlock_statement":          {"late:job", "p:job"},
	} {
		f.must(conn, "ALTER TABLE $s."+change)
		want := slices.DeleteFunc(strings.Fields(all), func(entry string) bool { return slices.Contains(omitted, entry) })
		if got := f.value(conn, list); got != strings.Join(want, " ") {
			t.Errorf("after %s: listed %s, want %s", change, got, want)
		}
		f.must(conn, protect)
		if got := f.value(conn, list); got != all {
			t.Fatalf("after %s and protecting again: listed %s, want %s", change, got, all)
		}
	}
}

func TestRowsTakeTheirFloorsToAnotherSchema(t *testing.T) {
	t.Parallel()
	f, conn := newTenants(t)
	install(t, f.db, f.schema+"_other.floors")
	f.must(conn, admit7+"; SELECT $s_other.distlock_protect_rows('$s.orders', 't/', 'tenant')")
	f.expect(f.connect("6:6:t/2"), "DELETE FROM $s.orders WHERE id = 2", "DL001")
	f.expect(conn, admitOne+"DELETE FROM $s.orders WHERE id = 1", "DL003")
	f.expect(conn, "SELECT $s_other.distlock_admit('job', 1, 1), $s_other.distlock_admit('t/1', 7, 7); DELETE FROM $s.orders WHERE id = 1", "ok")
	if got := f.value(conn, "SELECT string_agg(target::text, ' ') FROM $s.distlock_protected()"); got != "early late p" {
		t.Errorf("tables of the first installation = %s, want early late p", got)
	}
}

func TestRowTriggersIgnoreSearchPathAndReplication(t *testing.T) {
	t.Parallel()
	f, conn := newTenants(t)
	f.must(conn, "SET search_path = $s_other, pg_catalog; "+failingOverloads)
	f.expectUndone(conn, "DELETE FROM $s.p", "DL003")
	f.expectUndone(conn, admitBoth+"DELETE FROM $s.p", "ok")
	f.asAdmin("SET session_replication_role = replica; DELETE FROM $s.p; TRUNCATE $s.p") // as a subscription applies changes
}

// TestExemptionIsCheckedOnce counts calls, because checking each row makes a restore slow.
func TestExemptionIsCheckedOnce(t *testing.T) {
	t.Parallel()
	f, conn := newTenants(t)
	f.asAdmin("CREATE ROLE $s_writer; GRANT $s_writer TO $s; GRANT USAGE ON SCHEMA $s TO $s_writer; GRANT ALL ON $s.late TO $s_writer")
	const restore = "SET LOCAL check_function_bodies = off; SET LOCAL row_security = off; INSERT INTO $s.late SELECT 9, generate_series(1, 50); "
	f.expectUndone(conn, restore+"DELETE FROM $s.late", "DL003")
	f.expectUndone(conn, restore+"INSERT INTO $s.early VALUES (1, 0)", "DL003")
	f.expectUndone(conn, restore+"SET ROLE $s_writer; INSERT INTO $s.late VALUES (9, 1)", "DL003")

	superuser := &fenced{T: t, schema: f.schema, dsn: postgresServer.get(t).DSN}
	for _, protect := range []string{"distlock_protect_rows('$s.p', 't/', 'tenant')", "distlock_protect('$s.p', 'job', each_row => true)"} {
		f.must(conn, "DROP TABLE $s.late; SELECT $s.distlock_unprotect('$s.p'), $s."+protect+`;
CREATE TABLE $s.late (id int, tenant int NOT NULL); ALTER TABLE $s.p ATTACH PARTITION $s.late DEFAULT`)
		calls := f.value(superuser.connect(""), "SET track_functions = pl; "+restore+"SELECT pg_stat_get_xact_function_calls('$s.distlock_check_write'::regproc)")
		if calls != "1" {
			t.Errorf("%s: %s checks for 50 rows, want 1", protect, calls)
		}
	}
}
