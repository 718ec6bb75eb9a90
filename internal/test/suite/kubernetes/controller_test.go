//go:build linux

package kubernetes

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

const (
	reconciling = "reconciling shop/settings"
	draining    = "waiting for all workers to finish" // controller-runtime logs this during a shutdown
)

// TestControllerRecipe runs the controller of docs/recipes.md with the real controller-runtime.
func TestControllerRecipe(t *testing.T) {
	t.Parallel()
	program := buildController(t)
	scenario := func(name, shutdownTimeout string, test func(t *testing.T, d *deployment, leader, standby *replica)) {
		t.Run(name, func(t *testing.T) {
			d := newDeployment(t, program, shutdownTimeout)
			leader := d.start("a")
			leader.await(reconciling)
			standby := d.start("b")
			standby.await("starting server.*health probe")
			poll(func() bool { return strings.Contains(d.lock("get"), "value=b") })
			test(t, d, leader, standby)
		})
	}

	scenario("standby serves probes and does not reconcile", "1h", func(t *testing.T, d *deployment, leader, standby *replica) {
		leader.checkProbes()
		standby.checkProbes()
		standby.terminate()
		standby.checkExit(0)
		if strings.Contains(standby.log(), "Starting EventSource") {
			t.Error("the standby started its controller")
		}
		poll(func() bool { return !strings.Contains(d.lock("get"), "value=b") })
		d.checkLeader("a")
	})
	resigns := func(d *deployment, leader, standby *replica) {
		leader.await(draining)
		d.checkLeader("a")
		leader.stdin.Close()
		leader.checkExit(0)
		d.checkLeader("b")
		standby.await(reconciling)
		standby.checkProbes()
	}
	scenario("leader drains after SIGTERM", "1h", func(t *testing.T, d *deployment, leader, standby *replica) {
		leader.terminate()
		resigns(d, leader, standby)
	})
	scenario("leader drains after a recall", "1h", func(t *testing.T, d *deployment, leader, standby *replica) {
		d.lock("release", "--ask", "--within", "1h")
		resigns(d, leader, standby)
	})
	scenario("leader that cannot drain leaves the lock to expire", "1ms", func(t *testing.T, d *deployment, leader, standby *replica) {
		leader.terminate()
		leader.checkExit(1)
		d.checkLeader("a")
	})
	scenario("leader that loses the lock does not drain", "1h", func(t *testing.T, d *deployment, leader, standby *replica) {
		d.lock("release", "--force")
		leader.checkExit(1)
		standby.await(reconciling)
	})
}

// buildController builds the recipe with the hooks in the directory controller, and returns its path.
func buildController(t *testing.T) string {
	source := docBlock(t, "recipes.md", "go controller")
	for original, hooked := range map[string]string{"ctrl.NewManager(": "newManager(", "return ctrl.Result{}": "work(); return ctrl.Result{}"} {
		if strings.Count(source, original) != 1 {
			t.Fatalf("the recipe must contain %q exactly once", original)
		}
		source = strings.Replace(source, original, hooked, 1)
	}
	dir := t.TempDir()
	main, overlay, program := filepath.Join(dir, "main.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "controller")
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{"controller/main.go": main}})
	must(t, err, os.WriteFile(main, []byte(source), 0o600), os.WriteFile(overlay, replace, 0o600))
	out, err := exec.Command("go", "build", "-tags", "recipe", "-overlay", overlay, "-o", program, "./controller").CombinedOutput()
	if err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return program
}

// serveAPI stands in for an API server that has one ConfigMap.
func serveAPI(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	switch r.URL.Path {
	case "/api":
		io.WriteString(w, `{"versions": ["v1"]}`)
	case "/apis":
		io.WriteString(w, `{}`)
	case "/api/v1":
		io.WriteString(w, `{"groupVersion": "v1", "resources": [{"name": "configmaps", "kind": "ConfigMap", "namespaced": true}]}`)
	case "/api/v1/configmaps": // client-go lists through a watch, whose bookmark ends the initial events
		const event = `{"type": %q, "object": {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"resourceVersion": "1", %s}}}`
		fmt.Fprintf(w, event, "ADDED", `"namespace": "shop", "name": "settings"`)
		fmt.Fprintf(w, event, "BOOKMARK", `"annotations": {"k8s.io/initial-events-end": "true"}`)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	default:
		http.NotFound(w, r)
	}
}

// deployment is a lock server, an API server and the environment of the controller's replicas.
type deployment struct {
	t       *testing.T
	program string
	env     []string
}

func newDeployment(t *testing.T, program, shutdownTimeout string) *deployment {
	api := httptest.NewServer(http.HandlerFunc(serveAPI))
	t.Cleanup(api.Close)
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, os.WriteFile(kubeconfig, fmt.Appendf(nil, `
clusters: [{name: test, cluster: {server: %q}}]
contexts: [{name: test, context: {cluster: test}}]
current-context: test`, api.URL), 0o600))

	server := startReplica(t, nil, binary, "serve", "--in-memory", "--address", "127.0.0.1", "--port", "0", "--http-address", "none")
	return &deployment{t: t, program: program, env: []string{
		"DISTLOCK_ENDPOINTS=" + server.await(`distlock serves.*"address": ?"([^"]+)"`)[1],
		"DISTLOCK_TIMEOUT=10m", "KUBECONFIG=" + kubeconfig, "SHUTDOWN_TIMEOUT=" + shutdownTimeout,
	}}
}

func (d *deployment) start(hostname string) *replica {
	return startReplica(d.t, append([]string{"HOSTNAME=" + hostname}, d.env...), d.program)
}

// lock runs a subcommand of `distlock lock` on the controller's lock, and returns its output.
func (d *deployment) lock(subcommand string, flags ...string) string {
	d.t.Helper()
	cmd := exec.Command(binary, append([]string{"lock", subcommand, "controller"}, flags...)...)
	cmd.Env = d.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		d.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

func (d *deployment) checkLeader(hostname string) {
	d.t.Helper()
	state := d.lock("get")
	if !regexp.MustCompile(`(?m)^holds .*value=` + hostname).MatchString(state) {
		d.t.Fatalf("lock state:\n%swant %s as the holder", state, hostname)
	}
}

// replica is a process of the controller or the lock server. It is killed when the test ends.
type replica struct {
	t       *testing.T
	cmd     *exec.Cmd
	stdin   io.Closer
	logFile string
	exited  chan struct{}
}

func startReplica(t *testing.T, env []string, program string, args ...string) *replica {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	defer log.Close()
	r := &replica{t: t, cmd: exec.Command(program, args...), logFile: log.Name(), exited: make(chan struct{})}
	r.cmd.Env, r.cmd.Stderr = env, log
	r.stdin, err = r.cmd.StdinPipe()
	must(t, err, r.cmd.Start())
	go func() { r.cmd.Wait(); close(r.exited) }()
	t.Cleanup(func() {
		r.cmd.Process.Kill()
		<-r.exited
		if t.Failed() {
			t.Logf("log of %s %q:\n%s", r.cmd, env, r.log())
		}
	})
	return r
}

func (r *replica) log() string {
	text, _ := os.ReadFile(r.logFile)
	return string(text)
}

// await waits until the log matches a pattern, and returns the submatches. It fails the test if
// the process exits first.
func (r *replica) await(pattern string) (match []string) {
	r.t.Helper()
	re := regexp.MustCompile(pattern)
	poll(func() bool {
		select {
		case <-r.exited:
			r.t.Fatalf("process ended with %v, want it to log %q and keep running", r.cmd.ProcessState, pattern)
		default:
		}
		match = re.FindStringSubmatch(r.log())
		return match != nil
	})
	return match
}

func (r *replica) terminate() { must(r.t, r.cmd.Process.Signal(syscall.SIGTERM)) }

func (r *replica) checkExit(want int) {
	r.t.Helper()
	<-r.exited
	if got := r.cmd.ProcessState.ExitCode(); got != want {
		r.t.Fatalf("exit code = %d, want %d", got, want)
	}
}

func (r *replica) checkProbes() {
	r.t.Helper()
	address := r.await(`"health probe","addr":"([^"]+)"`)[1]
	for _, path := range []string{"/healthz", "/readyz"} {
		response, err := http.Get("http://" + address + path)
		must(r.t, err)
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			r.t.Errorf("GET %s = %s, want 200", path, response.Status)
		}
	}
}
