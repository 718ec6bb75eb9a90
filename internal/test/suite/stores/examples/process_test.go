//go:build examples

package examples

import (
	"bufio"
	"os/exec"
	"regexp"
	"syscall"
	"testing"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/suite/stores/exampletest"
	"github.com/distlock/distlock/internal/test/suite/stores/servers"
)

const repository = "../../../../.."

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// documented returns the first code block in a page that has the given language and contains text.
func documented(t *testing.T, page, language, text string) string {
	t.Helper()
	return exampletest.Block(t, page, language, text)
}

// command returns the command in the examples' README that contains text.
func command(t *testing.T, text string) string {
	t.Helper()
	return documented(t, "docs/examples/README.md", "sh", text)
}

func startPostgres(t *testing.T) (url string) {
	postgres, err := servers.Postgres(true) // the examples call Check, which requires durable settings
	check(t, err)
	t.Cleanup(func() { postgres.Stop() })
	return postgres.DSN
}

// lockServer is a distlock server that runs until stop is called or the test ends.
type lockServer struct {
	*exampletest.Server
	t     *testing.T
	locks *client.Client
	stop  func()
}

func startLockServer(t *testing.T) *lockServer {
	return startLockServerWith(t, server.Config{InMemory: true})
}

func startLockServerWith(t *testing.T, cfg server.Config) *lockServer {
	return newLockServer(t, exampletest.Start(t, cfg))
}

// startProduction starts the production guide's server, which allows the locks with the given prefixes.
func startProduction(t *testing.T, prefixes ...string) *lockServer {
	return newLockServer(t, exampletest.StartProduction(t, prefixes...))
}

func newLockServer(t *testing.T, srv *exampletest.Server) *lockServer {
	return &lockServer{Server: srv, t: t, locks: srv.Locks, stop: srv.Stop}
}

// process is a running shell command.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	lines  *bufio.Scanner // standard output and standard error
	output string         // the lines read so far
}

// start runs a shell command in the repository root, with this server in its environment.
func (s *lockServer) start(script string) *process {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = repository
	cmd.Env = append(cmd.Environ(), s.Env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that the cleanup reaches the child of go run
	out, err := cmd.StdoutPipe()
	check(s.t, err)
	cmd.Stderr = cmd.Stdout
	check(s.t, cmd.Start())
	s.t.Cleanup(func() {
		if cmd.ProcessState == nil {
			syscall.Kill(-cmd.Process.Pid, syscall.SIGINT)
			cmd.Wait()
		}
	})
	return &process{t: s.t, cmd: cmd, lines: bufio.NewScanner(out)}
}

// await returns the submatches of the first line that matches pattern, and waits for it if necessary.
func (p *process) await(pattern string) []string {
	p.t.Helper()
	want := regexp.MustCompile("(?m)" + pattern)
	for !want.MatchString(p.output) {
		if !p.lines.Scan() {
			p.t.Fatalf("%s exited without printing %q:\n%s", p.cmd, pattern, p.output)
		}
		p.output += p.lines.Text() + "\n"
	}
	return want.FindStringSubmatch(p.output)
}

// exits waits for the process to exit, checks its exit code, and returns all its output.
func (p *process) exits(code int) string {
	p.t.Helper()
	for p.lines.Scan() {
		p.output += p.lines.Text() + "\n"
	}
	p.cmd.Wait()
	if got := p.cmd.ProcessState.ExitCode(); got != code {
		p.t.Fatalf("%s exited with %d, want %d:\n%s", p.cmd, got, code, p.output)
	}
	return p.output
}
