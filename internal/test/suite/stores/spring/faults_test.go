//go:build java && linux

package spring

import (
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/proctest"
	"github.com/distlock/distlock/internal/test/suite/stores/servers"
)

// pages is the length of a complete run. At one page per second, it lasts for two TTLs.
const pages = 20

// rejectCommits fails the commit, but not the insert, of each page that the table "rejected" lists.
const rejectCommits = `
CREATE TABLE rejected (token bigint, page int);
CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
	IF (NEW.token, NEW.page) IN (SELECT * FROM rejected) THEN RAISE 'commit rejected'; END IF;
	RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER reject AFTER INSERT ON report_pages INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION reject()`

// TestJavaSpringBoot runs two instances of docs/examples/spring, and applies each fault during a task.
// If two runs overlap, the guard rejects the earlier one, so a complete run has not overlapped with its successor.
func TestJavaSpringBoot(t *testing.T) {
	for name, version := range bootVersions {
		jar := buildExample(t, version)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, jar)
			running := d.nextRun(task{}) // it may be about to end, because it began before the second instance
			current := d.nextRun(running)
			for _, fault := range []func(task) task{d.failOver, d.failCommit, d.breakLock, d.pause, d.pauseInTransaction, d.terminate, d.kill} {
				current = fault(current)
			}
			if n := d.count("SELECT count(*) FROM report_pages a JOIN report_pages b ON a.id < b.id AND a.token > b.token"); n != 0 {
				t.Errorf("%d pages were saved after a page of a newer run, want 0", n)
			}
		})
	}
}

func (d *deployment) failOver(current task) task {
	leader := d.cluster.Leader()
	leader.Kill()
	next := d.nextRun(current)
	d.requireComplete("failover", current)
	leader.Start()
	return next
}

// failCommit rejects the commit of the last page. The run is a failure only if that commit happens inside runJob.
func (d *deployment) failCommit(current task) task {
	_, err := d.db.ExecContext(d.t.Context(), "INSERT INTO rejected VALUES ($1, $2)", current.token, pages)
	check(d.t, err)
	next := d.nextRun(current)
	history := d.cluster.Leader().Must("lock", "history", "shedlock/report")
	row := regexp.MustCompile(fmt.Sprintf(`(?m)^\S+ +\S+ +%d .*`, current.token)).FindString(history)
	if !strings.Contains(row, "failed: ") {
		d.t.Fatalf("rejected commit: the history has %q for token %d, want a failure", row, current.token)
	}
	d.t.Logf("rejected commit: %s", row)
	return next
}

func (d *deployment) breakLock(current task) task {
	logged := len(current.on.log())
	d.cluster.Leader().Must("lock", "break", "shedlock/report")
	next := d.nextRun(current)
	d.requireStopped("break", current, logged)
	return next
}

// pause freezes an instance between two pages.
func (d *deployment) pause(current task) task {
	saved := d.saved(current)
	process.Await(d.t, "the next page", func() bool { return d.saved(current) > saved })
	check(d.t, proctest.Stop(current.on.Cmd.Process))
	logged := len(current.on.log())
	next := d.nextRun(current)
	check(d.t, current.on.Cmd.Process.Signal(syscall.SIGCONT))
	d.requireStopped("SIGSTOP", current, logged)
	return next
}

// pauseInTransaction freezes an instance while its transaction has locked the guard's row. The next run needs that row.
func (d *deployment) pauseInTransaction(current task) task {
	blocker, err := d.db.BeginTx(d.t.Context(), nil)
	check(d.t, err)
	_, err = blocker.ExecContext(d.t.Context(), "LOCK TABLE report_pages IN SHARE MODE")
	check(d.t, err)
	process.Await(d.t, "a blocked write", func() bool {
		return d.count("SELECT count(*) FROM pg_locks WHERE relation = 'report_pages'::regclass AND NOT granted") > 0
	})
	check(d.t, proctest.Stop(current.on.Cmd.Process))
	saved := d.saved(current)
	logged := len(current.on.log())
	check(d.t, blocker.Rollback())

	next := d.nextRun(current)
	check(d.t, current.on.Cmd.Process.Signal(syscall.SIGCONT))
	process.Await(d.t, "the failed write", func() bool { return strings.Contains(current.on.log()[logged:], "PSQLException") })
	if got := d.saved(current); got != saved {
		d.t.Fatalf("SIGSTOP in a transaction: token %d saved %d pages, want %d", current.token, got, saved)
	}
	d.t.Logf("SIGSTOP in a transaction: token %d ended after page %d, and token %d took over", current.token, saved, next.token)
	return next
}

func (d *deployment) terminate(current task) task {
	check(d.t, current.on.Cmd.Process.Signal(syscall.SIGTERM))
	current.on.Cmd.Wait()
	d.requireComplete("SIGTERM", current)
	held := d.cluster.Leader().Must("lock", "ls", "--output", "json")
	if strings.Contains(held, fmt.Sprintf(`"token":%d,`, current.token)) {
		d.t.Errorf("the instance exited without releasing token %d: %s", current.token, held)
	}
	d.startInstance()
	return d.nextRun(d.nextRun(current)) // the first of these runs may be about to end
}

func (d *deployment) kill(current task) task {
	current.on.Kill()
	saved := d.saved(current)
	if saved == pages {
		d.t.Fatal("the run ended before kill -9")
	}
	next := d.nextRun(current)
	d.t.Logf("kill -9: token %d ended after page %d, and token %d took over", current.token, saved, next.token)
	return next
}

func (d *deployment) requireComplete(fault string, r task) {
	if saved := d.saved(r); saved != pages {
		d.t.Fatalf("%s: token %d saved %d pages, want %d", fault, r.token, saved, pages)
	}
	d.t.Logf("%s: token %d saved all %d pages", fault, r.token, pages)
}

// requireStopped checks that a run which lost its lock was interrupted, noticed the loss, or was rejected by the guard.
// logged is the length of its log before the fault.
func (d *deployment) requireStopped(fault string, r task, logged int) {
	outcome := regexp.MustCompile(fmt.Sprintf(`InterruptedException|taken over: .* lost: .*|token %d (is stale.*|saved page %d)`, r.token, pages))
	process.Await(d.t, "the end of the run", func() bool { return outcome.MatchString(r.on.log()[logged:]) })
	line := outcome.FindString(r.on.log()[logged:])
	if strings.Contains(line, "saved page") {
		d.t.Fatalf("%s: the run ended with %q, want an interrupt, a loss or a rejected write", fault, line)
	}
	d.t.Logf("%s: stopped after page %d: %s", fault, d.saved(r), line)
}

// deployment is a cluster, a database and the application's instances.
type deployment struct {
	t         *testing.T
	cluster   *process.Group
	db        *sql.DB
	command   []string
	env       []string
	instances []*instance
}

type instance struct {
	*process.Child
	logFile string
}

// task is one run of the job.
type task struct {
	on    *instance
	token uint64
}

func deploy(t *testing.T, jar string) *deployment {
	d := &deployment{t: t, cluster: process.NewGroup(t, nil)}
	var urls []string
	for _, m := range d.cluster.Members {
		m.HTTP = process.FreeAddress(t)
		m.Args = slices.Concat(m.Args, []string{"--http-address", m.HTTP})
		urls = append(urls, "http://"+m.HTTP)
	}
	d.cluster.Start()
	d.command = []string{"-jar", jar, "--distlock.ttl=10s", "--distlock.endpoints=" + strings.Join(urls, ",")}

	postgres, err := servers.Postgres(false)
	check(t, err)
	t.Cleanup(func() { postgres.Stop() })
	d.db, err = sql.Open("pgx", postgres.DSN)
	check(t, err)
	t.Cleanup(func() { d.db.Close() })
	d.env = []string{"JDBC_URL=" + jdbcURL(t, postgres.DSN)}

	d.startInstance()
	_, err = d.db.ExecContext(t.Context(), rejectCommits)
	check(t, err)
	d.startInstance()
	return d
}

func jdbcURL(t *testing.T, dsn string) string {
	c, err := pgx.ParseConfig(dsn)
	check(t, err)
	return fmt.Sprintf("jdbc:postgresql://%s:%d/%s?%s", c.Host, c.Port, c.Database, url.Values{"user": {c.User}, "password": {c.Password}}.Encode())
}

func (d *deployment) startInstance() {
	log, err := os.Create(filepath.Join(d.t.TempDir(), "log"))
	check(d.t, err)
	defer log.Close()
	cmd := exec.Command("java", d.command...)
	cmd.Env, cmd.Stdout = append(cmd.Environ(), d.env...), log
	i := &instance{Child: process.StartChild(d.t, cmd), logFile: log.Name()}
	d.instances = append(d.instances, i)
	d.t.Cleanup(func() {
		if d.t.Failed() {
			d.t.Logf("log of process %d:\n%s", cmd.Process.Pid, i.log())
		}
	})
	process.Await(d.t, "the application's start", func() bool {
		if !process.Alive(cmd.Process.Pid) {
			d.t.Fatal("the application exited")
		}
		return strings.Contains(i.log(), "Started Application")
	})
}

func (i *instance) log() string {
	text, _ := os.ReadFile(i.logFile) // the test created the file
	return string(text)
}

var firstPage = regexp.MustCompile(`token (\d+) saved page 1\n`)

// nextRun waits until a run after previous has saved its first page, and returns the newest one.
func (d *deployment) nextRun(previous task) task {
	newest := previous
	process.Await(d.t, "the next run", func() bool {
		for _, i := range d.instances {
			for _, match := range firstPage.FindAllStringSubmatch(i.log(), -1) {
				token, err := strconv.ParseUint(match[1], 10, 64)
				check(d.t, err)
				if token > newest.token {
					newest = task{on: i, token: token}
				}
			}
		}
		return newest != previous
	})
	return newest
}

func (d *deployment) saved(r task) int {
	return d.count("SELECT count(*) FROM report_pages WHERE token = $1", r.token)
}

func (d *deployment) count(query string, args ...any) (n int) {
	check(d.t, d.db.QueryRowContext(d.t.Context(), query, args...).Scan(&n))
	return n
}
