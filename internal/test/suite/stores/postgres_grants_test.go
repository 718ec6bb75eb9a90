package stores

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/distlock/distlock/fence/sqlfence"
)

// releasedFunctions returns the statement with which a release installs the functions in the schema $s.
func releasedFunctions(t *testing.T, release string) string {
	t.Helper()
	text, err := exec.Command("git", "show", release+":fence/sqlfence/postgresql_functions.sql").Output()
	if err != nil {
		t.Skipf("the git history is missing: %v", err)
	}
	return strings.NewReplacer("{schema}", "$s", "{table}", "$s.distlock_fence").Replace(string(text))
}

// asStranger returns a copy that logs in as a new role without privileges.
func (f *fenced) asStranger(suffix string) *fenced {
	f.asAdmin("CREATE ROLE $s" + suffix + " LOGIN")
	other := *f
	other.dsn = f.addressOf(f.dsn, f.schema+suffix, f.schema)
	other.db = openDSN(f.T, "pgx", other.dsn)
	return &other
}

// executable returns the functions of the schema that a role may execute.
func (f *fenced) executable(role string) (names string) {
	f.Helper()
	const query = `SELECT coalesce(string_agg(proname, ' ' ORDER BY proname), '') FROM pg_proc
		WHERE pronamespace = '$s'::regnamespace AND has_function_privilege($1, oid, 'EXECUTE')`
	if err := f.db.QueryRowContext(f.Context(), f.expand(query), f.expand(role)).Scan(&names); err != nil {
		f.Fatal(err)
	}
	return names
}

// TestUpgradeKeepsPrivileges upgrades databases in which only certain roles may execute the first version's functions.
func TestUpgradeKeepsPrivileges(t *testing.T) {
	t.Parallel()
	const closeNew = "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC"
	for name, steps := range map[string][]string{
		"new functions are closed": {closeNew},
		"new functions are open":   nil,
		"75a8ad42 has broken it":   {closeNew, releasedFunctions(t, "75a8ad42")},
	} {
		t.Run(name, func(t *testing.T) {
			f := newOwnedDatabase(t, postgresServer.get(t).DSN)
			writer, migrator, owner := f.asStranger("_writer"), f.asStranger("_migrator"), f.connect("")
			f.asStranger("_reader")
			f.must(owner, releasedFunctions(t, "c457b218"))
			f.must(owner, `CREATE TABLE $s.t (id int NOT NULL, v int); SELECT $s.distlock_protect('$s.t', 'job');
				REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA $s FROM PUBLIC; GRANT USAGE ON SCHEMA $s TO PUBLIC;
				GRANT ALL ON $s.t, $s.distlock_fence TO $s_writer; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA $s TO $s_writer;
				REVOKE EXECUTE ON FUNCTION $s.distlock_protect, $s.distlock_unprotect, $s.distlock_family FROM $s_writer;
				GRANT TRIGGER ON $s.t TO $s_migrator; GRANT EXECUTE ON FUNCTION $s.distlock_protect, $s.distlock_family, $s.distlock_require TO $s_migrator`)
			for _, step := range steps {
				f.must(owner, step)
			}
			install(t, f.db, f.schema+".distlock_fence")

			migrator.must(migrator.connect(""), "SELECT $s.distlock_protect('$s.t', 'job')")
			writer.checkEveryWayToWrite()
			f.must(owner, "SELECT $s.distlock_protect_rows('$s.t', 't/', 'id')")
			writer.expect(writer.connect(""), "SELECT $s.distlock_admit('job', 20, 20), $s.distlock_admit('t/0', 1, 1); "+insert, "ok")
			if got := f.executable("$s_reader"); got != "" {
				t.Errorf("a role that could not write may now execute %s", got)
			}
			if got := f.executable("$s_writer"); strings.Contains(got, "protect") || strings.Contains(got, "bypass") {
				t.Errorf("the writer may now execute %s", got)
			}
		})
	}
}

func (f *fenced) checkEveryWayToWrite() {
	f.Helper()
	conn := f.connect("")
	f.expect(conn, admit7+"; "+insert, "ok")
	f.expect(conn, "DELETE FROM $s.t", "DL003")
	f.expect(f.connect("7:7:job"), insert, "ok")
	f.expect(conn, "SELECT $s.distlock_options('job', 8, '8')", "ok")
	f.must(f.connect(""), "BEGIN; SELECT $s.distlock_admit('job', 8, 8)") // a frozen holder, which the next one must end
	f.expect(conn, "SELECT $s.distlock_admit('job', 10, 10); "+insert, "ok")
	var err error
	if f.guard, err = sqlfence.New(f.db, sqlfence.PostgreSQL, f.schema+".distlock_fence"); err == nil {
		err = f.write(f.Context(), "job", pass(11))
	}
	if err != nil {
		f.Errorf("write with a guard: %v", err)
	}
}

// TestUpgradeProtectsNewPartitions follows the manual's upgrade, from functions that covered only existing partitions.
func TestUpgradeProtectsNewPartitions(t *testing.T) {
	t.Parallel()
	f := newOwnedDatabase(t, postgresServer.get(t).DSN)
	conn, old := f.connect(""), releasedFunctions(t, "f646a4f7")
	f.must(conn, old+`CREATE TABLE $s.t (id int, v int) PARTITION BY LIST (id); CREATE TABLE $s.t0 PARTITION OF $s.t FOR VALUES IN (0);
		SELECT $s.distlock_protect('$s.t', 'job'); CREATE TABLE $s.t1 PARTITION OF $s.t FOR VALUES IN (1);`+admit7)
	install(t, f.db, f.schema+".distlock_fence")
	f.expect(conn, insert, "DL003")
	f.expect(f.connect("6:6:job"), insert, "DL001")
	f.expect(conn, admit7+"; "+insert, "ok")

	f.must(conn, old) // an old migration must not undo the upgrade
	f.must(conn, "SELECT $s.distlock_protect('$s.t', 'job'); CREATE TABLE $s.t2 PARTITION OF $s.t FOR VALUES IN (2)")
	f.expect(conn, "INSERT INTO $s.t1 VALUES (1)", "DL003")
	f.expect(conn, "INSERT INTO $s.t2 VALUES (2)", "DL003")
	f.checkEveryWayToWrite()
}
