//go:build full && linux

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// agent is a `distlock mcp` process and the SDK's client. The client fails on any output that is
// not protocol.
type agent struct {
	*process.Child
	session *mcp.ClientSession
	stdout  *os.File
}

func startAgent(s *process.Server, dir string, args ...string) *agent {
	s.T.Helper()
	cmd := s.UntimedCommand(append([]string{"mcp", "--ttl", "1h"}, args...)...)
	cmd.Dir = dir
	return connectAgent(s, cmd)
}

func connectAgent(s *process.Server, cmd *exec.Cmd) *agent {
	s.T.Helper()
	stdout, w, err := os.Pipe()
	if err != nil {
		s.T.Fatal(err)
	}
	defer w.Close()
	cmd.Stdout = w
	a := &agent{Child: process.StartChild(s.T, cmd), stdout: stdout}
	transport := &mcp.IOTransport{Reader: stdout, Writer: keepOpen{a.In}}
	if a.session, err = mcp.NewClient(&mcp.Implementation{Name: "test"}, nil).Connect(s.T.Context(), transport, nil); err != nil {
		s.T.Fatal(err)
	}
	return a
}

// keepOpen stops the SDK from closing the process's input when its output ends.
type keepOpen struct{ io.Writer }

func (keepOpen) Close() error { return nil }

// acquire locks a file and returns the response's text.
func (a *agent) acquire(file string, waitSeconds int) string {
	return a.call("acquire", map[string]any{"files": []string{file}, "reason": "editing", "wait_seconds": waitSeconds})
}

func (a *agent) call(tool string, args map[string]any) string {
	r, err := a.session.CallTool(a.T.Context(), &mcp.CallToolParams{Name: tool, Arguments: args})
	if err != nil {
		return err.Error()
	}
	return r.Content[0].(*mcp.TextContent).Text
}

// emptyRepository returns a directory that --project applies to.
func emptyRepository(t *testing.T) string {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, ".git"), 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}

func wantPrefix(t *testing.T, got, prefix string) {
	t.Helper()
	if !strings.HasPrefix(got, prefix) {
		t.Fatalf("got %q, want the prefix %q", got, prefix)
	}
}

func TestMCPKilledSessionFreesFile(t *testing.T) {
	t.Parallel()
	srv, dir := process.StartServer(t, "--in-memory"), t.TempDir()
	a, b := startAgent(srv, dir, "--session", "a", "--ttl", "1s"), startAgent(srv, filepath.Dir(dir), "--session", "b")
	file := filepath.Base(dir) + "/main.go"
	for { // a stalled machine can cost a its lock
		first, second := a.acquire("./main.go", 600), b.acquire(file, 1)
		if strings.Contains(second, "WAITING") && strings.Contains(second, `:a" since `) {
			break
		}
		if status := a.call("status", nil); !strings.Contains(first+status, "LOST") {
			t.Fatalf("a got %q, then b got %q, then a got %q", first, second, status)
		}
		b.call("release", map[string]any{"all": true})
	}
	a.Kill()
	wantPrefix(t, b.acquire(file, 600), "HELD")
}

func TestMCPReleasesOnExit(t *testing.T) {
	t.Parallel()
	srv := process.StartServer(t, "--in-memory")
	srv.Must("lock", "acquire", "file:shop/busy", "--ttl", "1h")
	for _, c := range []struct {
		end  func(*agent)
		code int
	}{
		{func(a *agent) { a.In.Close() }, 0},
		{func(a *agent) { a.Cmd.Process.Signal(syscall.SIGHUP) }, 129},
		{func(a *agent) { a.Cmd.Process.Signal(syscall.SIGINT) }, 130},
		{func(a *agent) { a.Cmd.Process.Signal(syscall.SIGTERM) }, 143},
		{func(a *agent) {
			a.stdout.Close()
			for err := error(nil); err == nil; { // a process forked by another test can briefly keep the pipe open
				_, err = fmt.Fprintln(a.In, `{"jsonrpc": "2.0", "id": "last", "method": "tools/list"}`)
			}
		}, 1},
	} {
		a := startAgent(srv, emptyRepository(t), "--project", "shop")
		wantPrefix(t, a.acquire("a", 0), "HELD")
		pending := make(chan string, 1)
		go func() { pending <- a.acquire("busy", 600) }()
		srv.AwaitWaiter("file:shop/busy")
		c.end(a)
		if code := process.ExitCode(a.Cmd.Wait()); code != c.code {
			t.Errorf("exit code %d, want %d", code, c.code)
		}
		<-pending
		process.WaitFor(t, t.Context(), func() bool { // the TTL outlasts the test
			return !strings.Contains(srv.Must("lock", "get", "file:shop/busy"), "waits") && strings.Contains(srv.Must("lock", "get", "file:shop/a"), "free")
		})
	}
}

// TestMCPEndsWithHost keeps the input open, as a child of the host would.
func TestMCPEndsWithHost(t *testing.T) {
	t.Parallel()
	srv := process.StartServer(t, "--in-memory")
	const script = `"$@"; exit`
	kill := func(a *agent) { a.Cmd.Process.Kill() }
	for name, c := range map[string]struct {
		script string
		end    func(*agent)
	}{
		"parent":        {script, kill},
		"closed-output": {script, func(a *agent) { a.stdout.Close() }},
		// This host passes the test's input to a wrapper, and has another input itself.
		"behind-a-wrapper": {`exec 3<&0 </dev/null; sh -c '` + script + `' sh "$@" <&3 & wait`, kill},
	} {
		cmd := srv.UntimedCommand("mcp", "--ttl", "1h")
		cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", c.script, "sh"}, cmd.Args...)
		a := connectAgent(srv, cmd)
		wantPrefix(t, a.call("acquire", map[string]any{"names": []string{name}, "reason": "deploy"}), "HELD")
		c.end(a)
		process.WaitFor(t, t.Context(), func() bool { return strings.Contains(srv.Must("lock", "get", name), "free") })
	}
}

func TestMCPReportsMaximumHoldTime(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	policy := filepath.Join(dir, "policy.yaml")
	if err := os.WriteFile(policy, []byte(`{bindings: [{role: operator, principals: [anonymous]}], locks: [{prefix: "file:", max-hold: 30m}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	a := startAgent(process.StartServer(t, "--in-memory", "--policy", policy), dir)
	if text := a.acquire("a", 0); !strings.Contains(text, "maximum hold time 30m0s") {
		t.Fatal(text)
	}
	wantPrefix(t, a.call("status", nil), "EXPIRING") // the TTL exceeds the limit
}

// TestMCPDocumentedHook runs the hook command from the manual as a host would. The test process is
// the host of one session.
func TestMCPDocumentedHook(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/agents.md")
	if err != nil {
		t.Fatal(err)
	}
	command := regexp.MustCompile(`"command": "(distlock mcp hook .*?)"`).FindSubmatch(page)
	if command == nil {
		t.Fatal("docs/agents.md has no hook command")
	}
	srv, dir := process.StartServer(t, "--in-memory"), t.TempDir()
	check := func(path, file string, code int, message string) {
		t.Helper()
		event, _ := json.Marshal(map[string]any{"tool_name": "Edit", "cwd": dir, "tool_input": map[string]any{"file_path": filepath.Join(dir, file)}})
		cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", string(command[1]))
		cmd.Env, cmd.Stdin = append(srv.UntimedCommand().Env, "PATH="+path), bytes.NewReader(event)
		if out, err := cmd.CombinedOutput(); process.ExitCode(err) != code || !strings.Contains(string(out), message) {
			t.Errorf("%s: got %v and %q, want exit code %d and %q", file, err, out, code, message)
		}
	}
	mine := startAgent(srv, dir)
	wantPrefix(t, mine.acquire("./mine", 0), "HELD")
	mine.call("status", nil) // confirms the grant if the machine was slow
	wantPrefix(t, startAgent(srv, dir, "--session", "other").acquire("theirs", 0), "HELD")
	path := filepath.Dir(process.Binary)
	check(path, "mine", 0, "")
	check(path, "theirs", 2, `:other" since`)
	check(path, "free", 2, "no holder")
	check(dir, "mine", 2, "not found")
	command[1] = append([]byte(`cd "`+t.TempDir()+`" && /bin/rmdir "$PWD" && `), command[1]...)
	check(path, "mine", 0, "")
}
