package orms

import (
	"strings"
	"testing"
)

// verbose makes psql print SQLSTATEs.
var verbose = strings.NewReplacer("psql ", "psql -v VERBOSITY=verbose ")

const (
	insert = `psql -v VERBOSITY=verbose -c 'INSERT INTO payments (amount) VALUES (50)'`
	fenced = "distlock run billing -- ./with-pass "
)

func TestUnchangedPrograms(t *testing.T) {
	t.Parallel()
	for command := range strings.Lines(verbose.Replace(blocks["run"])) {
		_, program, _ := strings.Cut(command, "./with-pass ")
		t.Run(strings.Fields(program)[0], func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			f.succeeds(command)
			f.fails(program, "DL003")

			// The program's connection starts with the options of a holder that has since been replaced.
			old := f.succeeds(fenced + "printenv PGOPTIONS")
			f.succeeds(fenced + "true")
			f.fails("PGOPTIONS='"+old+"' "+program, "DL001")
			f.expect(countPayments, 1)
		})
	}
}

func TestStaleHolderDoesNotStartItsProgram(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.exec("SELECT distlock.distlock_admit('billing', $1, $1)", int64(1<<53-1))
	f.fails(fenced+"true", "is stale")
}

func TestScriptQuotesNamesAndKeepsOptions(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.env = append(f.env, `PGOPTIONS=-c work_mem=7MB -c distlock.pass=1:1:outer`)
	names := []string{"two  words ", `it's "quoted"`, `back\slash \n\`, "a:b=c,d-e", "$HOME `id` %s & *;", ":name", "zürich/請求\u00a0\u2003à"}
	for _, name := range names {
		f.exec("SELECT distlock.distlock_protect('payments', $1)", name)
		f.env = append(f.env, "NAME="+name)
		got := f.succeeds(`distlock run "$NAME" -- ./with-pass ` + insert + ` -qAt -c 'SHOW work_mem'`)
		if got != "7MB" {
			t.Errorf("with the lock %q, work_mem = %q, want 7MB from the existing options", name, got)
		}
	}
	f.expect(countPayments, len(names))
	f.expect("SELECT count(*) FROM distlock.distlock_fence", len(names))
}

func TestProgramWithOwnOptionsHasNoPass(t *testing.T) {
	t.Parallel()
	newFixture(t).fails("OWN_OPTIONS='-c work_mem=8MB' "+fenced+"python manage.py send_invoices", "DL003")
}

func TestPoolerRefusesOrDropsThePass(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.usePooler()
	f.fails(fenced+insert, "unsupported startup parameter")
	f.usePooler("ignore_startup_parameters = options")
	f.fails(fenced+insert, "DL003")
	f.expect(countPayments, 0)
}

func TestWriterNeedsOnlyTheDocumentedPrivileges(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	writer := f.name + "_writer"
	_, err := f.open(postgres.DSN).Exec("CREATE ROLE " + writer + " LOGIN")
	check(t, err)
	f.exec("GRANT ALL ON payments, payments_id_seq TO " + writer)
	f.env = append(f.env, "PGUSER="+writer)
	f.fails(fenced+insert, "does not exist") // the search path skips a schema that the role may not use
	f.exec("GRANT USAGE ON SCHEMA distlock TO " + writer)
	f.fails(fenced+insert, "permission denied for table distlock_fence")
	f.exec("GRANT SELECT, INSERT, UPDATE ON distlock.distlock_fence TO " + writer)
	f.succeeds(fenced + insert)
}

func TestScriptFindsAnotherSchemaInTheSearchPath(t *testing.T) {
	t.Parallel()
	f := newEmptyFixture(t)
	f.succeeds(strings.Replace(blocks["install"], "--schema distlock", "--schema app", 1))
	f.exec(createPayments)
	f.env = append(f.env, "PGOPTIONS=-c search_path=app,public")
	f.succeeds(`psql -c "SELECT distlock_protect('payments', 'billing')"`)
	f.succeeds(fenced + insert)
	f.expect("SELECT count(*) FROM app.distlock_fence", 1)
}

func TestScriptFindsAnInstallationInPublic(t *testing.T) {
	t.Parallel()
	f := newEmptyFixture(t)
	f.succeeds(strings.Replace(blocks["install"], " --schema distlock", "", 1))
	f.exec(createPayments + "SELECT distlock_protect('payments', 'billing')")
	f.fails(insert, "DL003")
	f.succeeds(fenced + insert)
	f.expect("SELECT count(*) FROM public.distlock_fence", 1)
	f.expect(countPayments, 1)
}

func TestScriptPresentsSeveralPasses(t *testing.T) {
	t.Parallel()
	const (
		insertOrder = `psql -v VERBOSITY=verbose -c 'INSERT INTO orders VALUES (1)'`
		insertBoth  = `psql -v VERBOSITY=verbose -c 'INSERT INTO payments (amount) VALUES (50); INSERT INTO orders VALUES (1)'`
		shipping    = "distlock run shipping -- ./with-pass "
	)
	for name, both := range map[string]string{"two locks": "distlock run billing shipping -- ./with-pass ", "nested runs": fenced + shipping} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			f.exec("CREATE TABLE orders (id int); SELECT distlock.distlock_protect('orders', 'shipping')")
			f.succeeds(both + insertBoth)
			f.fails(fenced+insertBoth, "DL003")
			f.fails(shipping+insertBoth, "DL003")

			// A new holder of one lock makes only that lock's pass stale.
			old := "PGOPTIONS='" + f.succeeds(both+"printenv PGOPTIONS") + "' "
			f.succeeds(fenced + "true")
			f.fails(old+insert, "DL001")
			f.succeeds(old + insertOrder)
			f.succeeds(shipping + "true")
			f.fails(old+insertOrder, "DL001")
			f.expect(countPayments, 1)
			f.expect("SELECT count(*) FROM orders", 2)
		})
	}
}

func TestOwnerNeedsNoPassForDDL(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.fails(insert, "DL003")
	f.exec("ALTER TABLE payments DISABLE TRIGGER USER")
	f.succeeds(insert)
	f.exec("ALTER TABLE payments ENABLE TRIGGER USER; DROP TABLE payments")
}

func TestUnchangedProgramWritesOnlyItsTenantsRows(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.exec("CREATE TABLE orders (tenant_id int NOT NULL);" + blocks["protect-rows"])
	const asTenant = "distlock run tenant/42 -- ./with-pass psql -c "
	f.succeeds(asTenant + "'INSERT INTO orders VALUES (42)'")
	f.fails(asTenant+"'UPDATE orders SET tenant_id = 43'", `requires a pass for lock "tenant/43"`)
}
