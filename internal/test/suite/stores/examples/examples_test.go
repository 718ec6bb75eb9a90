//go:build examples

// Package examples runs the programs in docs/examples with the commands in their README, and the
// guarded writes in the manual, against real servers:
//
//	make examples workers
package examples

import (
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/filefence"
	"github.com/distlock/distlock/fence/sqlfence"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/suite/stores/exampletest"
)

// newest is a pass that makes every real grant stale.
var newest = fence.Pass{Token: fence.MaxToken, Floor: fence.MaxToken}

func TestServiceFinishesUploadAfterSIGTERM(t *testing.T) {
	t.Parallel()
	srv, dir := startLockServer(t), t.TempDir()
	service := srv.start(fmt.Sprintf("go build -C docs/examples/service -o %[1]s; cd %[1]s; mkfifo rest; exec ./service -listen 127.0.0.1:0", dir))
	address := service.await(`listening on (\S+)`)[1]
	upload := srv.start(fmt.Sprintf("(echo apples; cat %s/rest) | curl -sST- %s/catalogs/fruit", dir, address))
	service.await("replacing catalogs/fruit")

	check(t, service.cmd.Process.Signal(syscall.SIGTERM))
	service.await("shutting down")
	check(t, os.WriteFile(filepath.Join(dir, "rest"), []byte("pears\n"), 0))
	upload.await("^stored$")
	service.exits(0)
}

func TestServiceRejectsStalledUpload(t *testing.T) {
	t.Parallel()
	for name, database := range map[string]func(*testing.T) string{
		"SQLite":     func(t *testing.T) string { return filepath.Join(t.TempDir(), "catalogs.db") },
		"PostgreSQL": startPostgres,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := startProduction(t, "catalogs/")
			service := srv.start(fmt.Sprintf("%s -listen 127.0.0.1:0 -database '%s'", command(t, "examples/service"), database(t)))
			address := service.await(`listening on http://(\S+)`)[1]

			// Each upload reads from a FIFO, and so continues when the test writes to it.
			// The second keeps the README's sleep, which makes its wait outlast the first one's hold.
			dir := t.TempDir()
			second, late := filepath.Join(dir, "second"), filepath.Join(dir, "late")
			srv.start("mkfifo " + second + " " + late).exits(0)
			script := strings.NewReplacer("localhost:8080", address, "sleep 10;", "cat "+late+";", "sleep 1;", "cat "+second+"; sleep 1;")
			uploads := srv.start(script.Replace(command(t, "curl")))
			service.await("replacing catalogs/fruit")
			check(t, os.WriteFile(second, nil, 0))
			uploads.await("^stored$")
			check(t, os.WriteFile(late, nil, 0))

			want := regexp.MustCompile(`^stored\nrejected: .* is stale.*\nplums\n$`)
			if got := uploads.exits(0); !want.MatchString(got) {
				t.Errorf("the uploads printed %q, want %q", got, want)
			}
		})
	}
}

func TestOutboxPassesTenantsOn(t *testing.T) {
	t.Parallel()
	srv, env := startProduction(t, "outbox/"), "export DATABASE_URL='"+startPostgres(t)+"'; "
	srv.start(env + command(t, "schema.sql")).exits(0)
	srv.checkLosses(exampletest.Example{
		Command: env + command(t, "examples/outbox ."), Dir: repository,
		Lock: "outbox/items/ada", Working: "starting ada", Stopped: "stopped ada",
	})
	first := srv.start(env + command(t, "examples/outbox ."))
	pid, err := strconv.Atoi(first.await(`worker (\d+) is joining`)[1])
	check(t, err)
	second := srv.start(env + command(t, "examples/outbox ."))
	srv.start(env + command(t, "INSERT INTO outbox"))
	first.await("published message")
	second.await("published message")

	check(t, syscall.Kill(pid, syscall.SIGTERM))
	first.exits(0)
	for _, tenant := range []string{"ada", "bob", "cyd", "dee", "eve", "flo"} {
		second.await(`published message \d+ of ` + tenant)
	}
	stray := srv.start(env + `psql "$DATABASE_URL" -c "INSERT INTO outbox (tenant, body) VALUES ('ada', ''); DELETE FROM outbox"`)
	if got := stray.exits(1); !strings.Contains(got, "outbox/items/") {
		t.Errorf("a delete without a pass printed %q, want the name of a tenant's lock", got)
	}
}

func TestJobResumesFromCheckpoint(t *testing.T) {
	t.Parallel()
	srv, dir := startLockServer(t), t.TempDir()
	job := func(batches int) *process {
		return srv.start(fmt.Sprintf("%s -dir %s -batches %d", command(t, "examples/job"), dir, batches))
	}
	const endless = 1e9
	guard, err := filefence.New(dir)
	check(t, err)

	// The first instance loses its lock and stops, and the second takes over.
	first := job(endless)
	first.await("saved batch 2")
	second := job(endless)
	second.await("waiting for the lock")
	check(t, srv.locks.Admin().Break(t.Context(), "sum", client.BreakRequest{By: "operator"}))
	saved := lastBatch(t, first.exits(1))
	if got := second.await(`starting after batch (\d+)`)[1]; got != strconv.Itoa(saved) {
		t.Errorf("the second instance started after batch %s, want %d", got, saved)
	}

	// Without a successor, only the lost lock can stop the second instance.
	second.await("saved batch")
	check(t, srv.locks.Admin().Break(t.Context(), "sum", client.BreakRequest{By: "operator"}))
	second.await("stopped: .*operator")
	n := lastBatch(t, second.exits(1)) + 1
	third := job(n)
	third.await(fmt.Sprintf("done: the sum is %d$", n*(n+1)/2))
	third.exits(0)

	// An instance raises the floor before it reads, even if it has nothing to write.
	old, err := srv.locks.Acquire(t.Context(), "sum")
	check(t, err)
	check(t, old.Release(t.Context()))
	job(n).exits(0)
	if err := guard.Raise(t.Context(), "sum", old.Pass()); !errors.As(err, new(*fence.StaleError)) {
		t.Errorf("an older pass got %v, want a stale error", err)
	}

	// The guard stops an instance that believes that it still holds the lock.
	unaware := job(endless)
	unaware.await("saved batch")
	check(t, guard.Raise(t.Context(), "sum", newest))
	unaware.await("stopped: .* is stale")
	unaware.exits(1)
}

// endlessJobWithMaxDoubt returns the README's command for outages, with its checkpoint in dir.
func endlessJobWithMaxDoubt(t *testing.T, dir string) string {
	return fmt.Sprintf("%s -dir %s -batches 1000000000", command(t, "-max-doubt"), dir)
}

func TestJobKeepsWritingDuringOutage(t *testing.T) {
	t.Parallel()
	port, release, err := porttest.Reserve()
	check(t, err)
	defer release()
	cfg := server.Config{DataDir: t.TempDir()}
	cfg.Port, err = strconv.Atoi(port)
	check(t, err)
	srv := startLockServerWith(t, cfg)
	job := srv.start(endlessJobWithMaxDoubt(t, t.TempDir()))
	token := job.await(`saved batch \d+ with token (\d+)$`)[1]

	// A batch takes at least 300ms, so the outage lasts longer than the TTL of 3s.
	srv.stop()
	job.await(`(saved batch \d+ with token ` + token + ` \(lock in doubt\)\n.*){12}`)

	srv = startLockServerWith(t, cfg)
	job.await(`in doubt\)\n.*saved batch \d+ with token ` + token + `$`)
	info, err := srv.locks.Get(t.Context(), "sum")
	check(t, err)
	if len(info.Holders) != 1 || fmt.Sprint(info.Holders[0].Token) != token {
		t.Errorf("holders after the outage = %+v, want one with token %s", info.Holders, token)
	}
}

func TestGuardStopsJobThatIsCutOff(t *testing.T) {
	t.Parallel()
	srv, job := startLockServer(t), endlessJobWithMaxDoubt(t, t.TempDir())
	network := nettest.New(t, srv.Addr().String())
	holder := srv.start("DISTLOCK_ENDPOINTS=" + network.Address(srv.Addr().String()) + " " + job)
	holder.await("saved batch")

	// The holder never reaches the server again, so only the guard can stop it.
	network.Cut()
	holder.await("lock in doubt")
	successor := srv.start(job)
	successor.await("saved batch")
	holder.await("stopped: .* is stale")
	saved := lastBatch(t, holder.exits(1))
	if got := successor.await(`starting after batch (\d+)`)[1]; got != strconv.Itoa(saved) {
		t.Errorf("the successor started after batch %s, want the holder's last batch %d", got, saved)
	}
}

// lastBatch returns the last batch that a job reported as saved.
func lastBatch(t *testing.T, output string) int {
	saved := regexp.MustCompile(`saved batch (\d+)`).FindAllStringSubmatch(output, -1)
	batch, err := strconv.Atoi(saved[len(saved)-1][1])
	check(t, err)
	return batch
}

// TestWorkers runs the checks that need pip and npm, or are too slow for make examples.
func TestWorkers(t *testing.T) {
	if !t.Run("LoseNoUpdate", testWorkersLoseNoUpdate) { // it also installs the clients
		return
	}
	t.Run("Losses", testWorkersStopWithoutTheirLock)
	t.Run("Pages", testPagesStopWithoutTheirLock)
	t.Run("Refusals", testTypeScriptReportsRefusals)
	t.Run("Failover", testDatabaseFailover)
	t.Run("Divide", testDividePageStopsWithoutItsLock)
	t.Run("Recipes", testRecipesRunInProduction)
	t.Run("PrunePostgres", testPrunePostgres)
	t.Run("PruneRedis", testPruneRedis)
}

func testWorkersLoseNoUpdate(t *testing.T) {
	srv, url := startProduction(t, "counters/"), startPostgres(t)
	db, err := sql.Open("pgx", url)
	check(t, err)
	defer db.Close()
	checkCounter := func() {
		t.Helper()
		var value int
		check(t, db.QueryRow("SELECT value FROM counters WHERE id = 1").Scan(&value))
		if value != 40 {
			t.Errorf("the counter is %d, want 20 increments from each worker", value)
		}
	}

	// Hold the lock until both workers have started, so that they compete.
	gate, err := srv.locks.Acquire(t.Context(), "counters/1")
	check(t, err)
	workers := srv.start(strings.Replace(command(t, "workers/run.sh"), "postgres://user@localhost/database", "'"+url+"'", 1))
	workers.await("python is waiting")
	workers.await("typescript is waiting")
	check(t, gate.Release(t.Context()))
	workers.exits(0)
	checkCounter()

	// Simulate a newer holder between a worker's read and its write: reading the counter now raises
	// the floor. It does so only if the worker has stored a floor before reading, as it must.
	_, err = db.Exec(`
		CREATE FUNCTION overtake() RETURNS boolean LANGUAGE sql AS 'UPDATE distlock.distlock_fence SET floor = floor + 1000; SELECT true';
		ALTER TABLE counters RENAME TO stored;
		CREATE VIEW counters AS SELECT * FROM stored WHERE overtake()`)
	check(t, err)
	for _, worker := range []string{".venv/bin/python worker.py", "node build/worker.mjs"} {
		_, err := db.Exec("DELETE FROM distlock.distlock_fence")
		check(t, err)
		stale := srv.start(fmt.Sprintf("cd docs/examples/workers; DATABASE_URL='%s' %s", url, worker))
		stale.await("stopped: .* is stale")
		stale.exits(1)
	}
	checkCounter()
}

// buildProgram builds a program from the manual with the service example's dependencies. It
// returns the program's working directory, and a function that runs it.
func buildProgram(t *testing.T, source string, env ...string) (dir string, run func() *process) {
	srv, dir := startLockServer(t), t.TempDir()
	source = strings.Replace(source, client.DefaultEndpoint, srv.Addr().String(), 1)
	check(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(source+"\n"), 0o600))
	srv.start(fmt.Sprintf(`test -z "$(gofmt -l %[1]s)"; go build -C docs/examples/service -o %[1]s/program %[1]s/main.go`, dir)).exits(0)
	return dir, func() *process { return srv.start("cd " + dir + "; " + strings.Join(env, " ") + " ./program") }
}

// The page marks its program as "golang", so that the manual suite, which has no PostgreSQL driver, does not compile it.
func TestFencingPageGuardsItsWrite(t *testing.T) {
	t.Parallel()
	url := startPostgres(t)
	setup := documented(t, "docs/fencing.md", "sh", "distlock fence sql")
	setup = strings.NewReplacer("distlock fence", "go run ./cmd/distlock fence", "$DATABASE_URL", url).Replace(setup)
	startLockServer(t).start(setup).exits(0)
	source := documented(t, "docs/fencing.md", "golang", "package main")
	dir, run := buildProgram(t, source, "DATABASE_URL='"+url+"'")

	db, err := sql.Open("pgx", url)
	check(t, err)
	defer db.Close()
	guard, err := sqlfence.New(db, sqlfence.PostgreSQL, "distlock.distlock_fence")
	check(t, err)
	startProduction(t, "billing").checkLosses(exampletest.Example{
		Command: "DATABASE_URL='" + url + "' ./program", Dir: dir, Lock: "billing", Success: "paid",
		Overtake: func(next fence.Pass) error { return guard.Raise(t.Context(), "billing", next) },
	})
	run().exits(0)

	check(t, guard.Raise(t.Context(), "billing", newest))
	if _, err := db.Exec("INSERT INTO payments VALUES (1)"); !errors.Is(sqlfence.ErrorFrom(err), sqlfence.ErrNoPass) {
		t.Errorf("unguarded write: %v, want ErrNoPass", err)
	}
	stale := run()
	stale.await("rejected: .* is stale")
	stale.exits(1)

	var payments int
	check(t, db.QueryRow("SELECT COUNT(*) FROM payments").Scan(&payments))
	if payments != 1 {
		t.Errorf("found %d payments, want only the successful run's", payments)
	}
}
