//go:build full && linux && recipes

package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// taskHarness imports the recipe unchanged, as the module "exports". It is the workers' Celery
// application and, as a script, a web process that prints the result of each request.
const taskHarness = `
import os, signal, sys, time
import distlock, exports

app = exports.app

def pause(event, until):
    record(event)
    while not os.path.exists(until):
        time.sleep(0.05)

def record(event):
    with open("events", "a") as events:
        events.write(event + "\n")

def work(*_):
    pause("start", until="finish")
    record("end")

def request(customer="42"):
    try:
        exports.request_export(customer)
    except distlock.NotAcquiredError:
        return "refused"
    except Exception as error:
        return type(error).__name__
    return "accepted"

def once():
    print(request())

def crash():
    print(request(), flush=True)
    os.kill(os.getpid(), signal.SIGKILL)

def crowd():
    request("7")  # the parent has a client before it forks, as under gunicorn --preload
    gate, opener = os.pipe()
    for _ in range(4):
        if os.fork() == 0:
            os.close(opener)
            os.read(gate, 1)
            os.write(1, (request() + "\n").encode())
            os._exit(0)
    os.close(opener)
    for _ in range(4):
        os.wait()

def slow():
    lock = distlock.Client.lock
    def paused_lock(client, name, **options):
        if name.startswith("queued/"):
            pause("pause", until="resume")
        return lock(client, name, **options)
    distlock.Client.lock = paused_lock
    record(request())

exports.print = work  # the recipe's work is a call to print
if __name__ == "__main__":
    globals()[sys.argv[1]]()
`

// taskScenarios each start with a running lock server, and without a broker or worker.
var taskScenarios = map[string]func(*taskTrial){
	"duplicates":            (*taskTrial).duplicates,
	"simultaneous requests": (*taskTrial).simultaneousRequests,
	"request between steps": (*taskTrial).requestBetweenSteps,
	"killed worker":         (*taskTrial).killedWorker,
	"redelivery":            (*taskTrial).redelivery,
	"late redelivery":       (*taskTrial).lateRedelivery,
	"broker outage":         (*taskTrial).brokerOutage,
	"server outage":         (*taskTrial).serverOutage,
	"expectation":           (*taskTrial).expectation,
}

// TestTaskQueue runs "Queue a task only once" from docs/web-services.md with prefork Celery workers
// and Redis. The web processes and the workers have only the permissions that the page names.
func TestTaskQueue(t *testing.T) {
	testdata, tools := installTools(t)
	program, policy := taskRecipe(t)
	for name, scenario := range taskScenarios {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(newTaskTrial(t, testdata, tools, program, policy))
		})
	}
}

// taskRecipe returns the section's program, and a policy built from its sentences on permissions.
func taskRecipe(t *testing.T) (program, policy string) {
	page := read(t, "docs", "web-services.md")
	section := regexp.MustCompile("(?s)## Queue a task only once\n.*?```python\n(.*?)```.*?web process needs ([^.]+)\\.\\sWorkers need ([^.]+)")
	found := section.FindStringSubmatch(page)
	if found == nil {
		t.Fatal("docs/web-services.md lacks the recipe's program or its permissions")
	}
	policy = "roles:\n"
	for i, role := range []string{"web", "worker"} {
		policy += fmt.Sprintf("  %s:\n    rules:\n", role)
		var verb string
		for _, quoted := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(found[2+i], -1) {
			if word := quoted[1]; strings.HasSuffix(word, "/") {
				policy += fmt.Sprintf("      - {prefix: %q, allow: [%s]}\n", word, verb)
			} else {
				verb = word
			}
		}
	}
	policy += "bindings:\n"
	for _, role := range taskRoles {
		policy += fmt.Sprintf("  - {role: %s, principals: [\"token:%[1]s\"]}\n", role)
	}
	return found[1], policy
}

// taskRoles each have a bearer token of the same name. Only the test itself acts as the operator.
var taskRoles = []string{"web", "worker", "operator"}

// taskTrial is a trial whose lock server has a policy and an expectation.
type taskTrial struct {
	*trial
	address string // the loopback address of the lock server and the broker
	server  *job
}

const brokerPort = "16379"

func newTaskTrial(t *testing.T, testdata, tools, program, policy string) *taskTrial {
	session := newSession(t)
	x := &taskTrial{trial: &trial{t: t, dir: session.dir}, address: session.address}
	x.env = append(session.env, "tools="+tools, "PYTHONPATH="+filepath.Join(repository, "client", "python", "src"),
		"CELERY_BROKER_URL=redis://"+x.address+":"+brokerPort)
	t.Cleanup(func() {
		for _, pid := range x.processes() {
			syscall.Kill(pid, syscall.SIGKILL)
		}
		if t.Failed() {
			t.Logf("events: %q\noutput:\n%s", x.events(), x.read("output"))
		}
	})
	helpers, err := os.ReadFile(filepath.Join(testdata, "project", "helpers.sh"))
	if err != nil {
		t.Fatal(err)
	}
	x.write("helpers.sh", string(helpers))
	x.write("exports.py", program)
	x.write("harness.py", taskHarness)
	x.write("policy.yaml", policy)
	x.write("expectations.yaml", "- {lock: export/42, succeeds-every: 5s}\n")
	for _, role := range taskRoles {
		x.mustRun(fmt.Sprintf("distlock token new %s --tokens tokens --out %[1]s.token", role))
	}
	x.startServer()
	return x
}

func (x *taskTrial) duplicates() {
	x.startBroker()
	if got, _ := x.run(as("web", "python harness.py crash")); got != "accepted" {
		x.t.Fatalf("first request = %q, want accepted", got)
	}
	x.wantRequest("after the web process was killed", "refused")
	x.wantRequest("after the web process exited", "refused")
	x.startWorker()
	x.awaitEvents("start")
	x.wantRequest("while the task is running", "refused")
	x.write("finish", "")
	x.awaitSuccesses(1)
	x.wantRequest("after the task", "accepted")
	x.awaitEvents("start", "end", "start", "end")
}

func (x *taskTrial) simultaneousRequests() {
	x.startBroker()
	got := strings.Fields(x.mustRun(as("web", "python harness.py crowd")))
	slices.Sort(got)
	if want := []string{"accepted", "refused", "refused", "refused"}; !slices.Equal(got, want) {
		x.t.Errorf("requests = %q, want %q", got, want)
	}
	if got := x.redis("llen celery"); got != "2" {
		x.t.Errorf("queued messages = %s, want 2: one for each customer", got)
	}
}

// requestBetweenSteps delivers the task after a request has found that it is not running, but
// before the request has checked whether it is queued.
func (x *taskTrial) requestBetweenSteps() {
	x.startBroker()
	x.wantRequest("at first", "accepted")
	x.start(as("web", "python harness.py slow"))
	x.awaitEvents("pause")
	x.startWorker()
	x.awaitRetry("pause")
	x.write("resume", "")
	x.await("the request and the task", func() bool { return len(x.events()) >= 3 })
	if got := x.events(); !slices.Contains(got, "refused") || !slices.Contains(got, "start") {
		x.t.Errorf("events = %q, want a refusal and a start", got)
	}
}

func (x *taskTrial) killedWorker() {
	x.startBroker()
	x.wantRequest("at first", "accepted")
	worker := x.startWorker()
	x.awaitEvents("start")
	syscall.Kill(-worker.pid, syscall.SIGKILL)
	x.wantRequest("before the lease has expired", "refused")
	x.await("the lease to expire", func() bool {
		return strings.HasPrefix(x.mustRun(as("operator", "distlock lock get export/42")), "export/42: free")
	})
	x.wantRequest("after the lease has expired", "accepted")
	x.startWorker()
	x.awaitEvents("start", "start")
}

func (x *taskTrial) redelivery() {
	x.startBroker()
	x.wantRequest("at first", "accepted")
	x.redis("copy celery duplicate")
	x.redis("rpoplpush duplicate celery")
	x.startWorker()
	x.awaitEvents("start")
	x.awaitRetry("start")
	x.write("finish", "")
	x.awaitEvents("start", "end", "start", "end")
	x.awaitSuccesses(2)
}

// lateRedelivery checks that an old message does not open the lock of a newer one.
func (x *taskTrial) lateRedelivery() {
	x.startBroker()
	x.write("finish", "")
	x.wantRequest("at first", "accepted")
	x.redis("copy celery old")
	worker := x.startWorker()
	x.awaitSuccesses(1)
	syscall.Kill(worker.pid, syscall.SIGTERM)
	x.await("the worker to exit", worker.exited.Load)
	x.wantRequest("after the task", "accepted")
	x.redis("rename celery new")
	x.redis("rename old celery")
	x.startWorker()
	x.awaitSuccesses(2)
	x.wantRequest("while the newer message is queued", "refused")
}

func (x *taskTrial) brokerOutage() {
	x.wantRequest("without a broker", "OperationalError")
	x.startBroker()
	x.wantRequest("once the broker is up", "accepted")
}

// serverOutage kills the lock server before the task starts, and again while it is running.
func (x *taskTrial) serverOutage() {
	x.startBroker()
	x.wantRequest("at first", "accepted")
	x.killServer()
	x.startWorker()
	x.await("the first retry", func() bool { return strings.Count(x.read("output"), "Retry in") >= 1 })
	x.await("more retries than Celery allows by default", func() bool { return strings.Count(x.read("output"), "Retry in") > 3 })
	x.startServer()
	x.awaitEvents("start")
	x.killServer()
	x.startServer()
	x.wantRequest("after the server has restarted", "refused")
	x.write("finish", "")
	x.awaitSuccesses(1)
	x.wantRequest("after the task", "accepted")
}

func (x *taskTrial) expectation() {
	x.startBroker()
	x.write("finish", "")
	verdict := func() string {
		table, _ := x.run(as("operator", "distlock expectations")) // it exits with 1 if a row is unmet
		return table
	}
	x.await("the expectation to be unmet", func() bool {
		x.wantRequest("without a worker", "accepted")
		x.mustRun(as("operator", "distlock lock break queued/export/42")) // as if ten minutes had passed
		table := verdict()
		if strings.Contains(table, "last succeeded") {
			x.t.Fatalf("a request counted as a success:\n%s", table)
		}
		return strings.Contains(table, "0 of 1 expectation met")
	})
	x.startWorker()
	x.await("the expectation to be met", func() bool {
		x.request()
		table := verdict()
		return strings.Contains(table, "1 of 1 expectation met") && strings.Contains(table, "last succeeded")
	})
}

func (x *taskTrial) startServer() {
	x.server = x.start("distlock serve --data-dir data --policy policy.yaml --tokens tokens --expectations expectations.yaml")
	x.await("the server to start", func() bool {
		_, err := x.run(as("operator", "distlock lock get export/42 --timeout 1s"))
		return err == nil
	})
}

func (x *taskTrial) killServer() {
	syscall.Kill(x.server.pid, syscall.SIGKILL)
	x.await("the server to exit", x.server.exited.Load)
}

func (x *taskTrial) startBroker() {
	x.start("redis-server --save '' --bind " + x.address + " --port " + brokerPort)
	x.await("Redis to start", func() bool { return x.printed("Ready to accept connections") })
}

func (x *taskTrial) startWorker() *job {
	return x.start(as("worker", "celery -A harness worker --pool prefork --concurrency 2 --loglevel info --without-mingle"))
}

// request makes a request in a new web process, and returns the result.
func (x *taskTrial) request() string {
	x.t.Helper()
	return x.mustRun(as("web", "python harness.py once"))
}

func (x *taskTrial) wantRequest(when, want string) {
	x.t.Helper()
	if got := x.request(); got != want {
		x.t.Fatalf("request %s = %q, want %s", when, got, want)
	}
}

func (x *taskTrial) events() []string { return strings.Fields(x.read("events")) }

// awaitEvents waits for as many events as want has, and compares them.
func (x *taskTrial) awaitEvents(want ...string) {
	x.t.Helper()
	x.await(fmt.Sprintf("the events %q", want), func() bool { return len(x.events()) >= len(want) })
	if got := x.events(); !slices.Equal(got, want) {
		x.t.Fatalf("events = %q, want %q", got, want)
	}
}

// awaitRetry waits until a worker has postponed a task, and checks that no further event has occurred.
func (x *taskTrial) awaitRetry(events ...string) {
	x.t.Helper()
	x.await("a retry", func() bool { return x.printed("Retry in") || len(x.events()) > len(events) })
	x.awaitEvents(events...)
}

// awaitSuccesses waits until Celery has logged n successful tasks, which have then released their lock.
func (x *taskTrial) awaitSuccesses(n int) {
	x.t.Helper()
	x.await(fmt.Sprintf("%d successful tasks", n), func() bool { return strings.Count(x.read("output"), "] succeeded in ") >= n })
}

func (x *taskTrial) redis(command string) string {
	x.t.Helper()
	return x.mustRun(fmt.Sprintf("redis-cli -e -h %s -p %s %s", x.address, brokerPort, command))
}

// as returns a command that runs with a role's bearer token.
func as(role, command string) string {
	return "env DISTLOCK_TOKEN_FILE=" + role + ".token " + command
}

// run runs a command for at most a minute, and returns its standard output.
func (x *taskTrial) run(command string) (string, error) {
	cmd := exec.Command("bash", "-c", "exec 2>>output; . ./helpers.sh; exec timeout 1m "+command)
	cmd.Dir, cmd.Env = x.dir, x.env
	out, err := cmd.Output()
	return strings.TrimSpace(string(out)), err
}

func (x *taskTrial) mustRun(command string) string {
	x.t.Helper()
	out, err := x.run(command)
	if err != nil {
		x.t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return out
}

func (x *taskTrial) write(file, text string) {
	if err := os.WriteFile(filepath.Join(x.dir, file), []byte(text), 0o600); err != nil {
		x.t.Fatal(err)
	}
}
