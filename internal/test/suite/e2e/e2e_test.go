//go:build linux

// Package e2e tests the real binary the way users run it, in separate processes.
//
// A server is one process, and a group is a cluster of servers. Most tests script a single
// scenario. An exploration (harness_test.go) instead combines workloads with faults:
//
//	group ← workloads (clients) → checkers, during and after the faults
//	  ↑          ↑
//	process, network, upgrade and operator faults
//
// Tests assert order and outcome, never durations. Power failures cannot be tested here and are
// simulated elsewhere.
package e2e

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/kit/proctest"
)

// binary is the path of the distlock binary under test. TestMain builds it once.
var binary string

// portable is set by the build tag of that name, which then also applies to the binary under test.
var portable bool

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // discard client warnings
	// This binary also serves as the tests' client processes.
	for env, client := range map[string]func(args []string) error{
		writerEnv:  func(args []string) error { return writer(args[0], args[1], args[2]) },
		attackEnv:  func(args []string) error { return attack(args[0], args[1]) },
		crowdEnv:   func(args []string) error { return crowd(args[0], args[1], args[2]) },
		counterEnv: func([]string) error { return counter() },
		rootEnv:    func(args []string) error { return becomeRoot(args[0]) },
	} {
		if os.Getenv(env) == "" {
			continue
		}
		if err := client(os.Args[1:]); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", env, err)
			os.Exit(1)
		}
		return
	}
	proctest.DefaultSignals()
	os.Setenv("DISTLOCK_HTTP_ADDRESS", "none") // concurrent servers cannot share the default address
	dir, err := os.MkdirTemp("", "distlock-e2e")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	var tags []string
	if portable {
		tags = []string{"portable"}
	}
	binary, err = build.Distlock(dir, tags...)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	flag.Parse()
	if parallel := flag.Lookup("test.parallel"); parallel.Value.String() == parallel.DefValue {
		parallel.Value.Set("16") // these tests mostly wait for processes
	}
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

// server is one distlock server process. It can be killed and restarted with the same address and
// data directory.
type server struct {
	t       testing.TB
	address string
	args    []string
	dir     string   // working directory; defaults to the test's
	binary  string   // defaults to the binary under test
	wrap    []string // a command to run the server under

	cmd    *exec.Cmd
	exited chan struct{} // closed once cmd has been waited for

	mu  sync.Mutex
	log bytes.Buffer // stderr, accumulated across restarts
}

// newServer prepares a server on a free loopback port without starting it.
func newServer(t testing.TB, args ...string) *server {
	t.Helper()
	return &server{t: t, address: freeAddress(t), args: args}
}

// startServer starts a new server and waits until it accepts connections.
func startServer(t testing.TB, args ...string) *server {
	t.Helper()
	return newServer(t, args...).started()
}

// started starts the server and returns it, for chaining.
func (s *server) started() *server {
	s.t.Helper()
	s.start()
	return s
}

var ports = porttest.E2E

func freeAddress(t testing.TB) string {
	t.Helper()
	// A process forked now would inherit the socket that probes the port and keep the port in use
	// until it execs.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return ports.Address(t)
}

// spawn starts the process without waiting for it to listen. It is killed when the test ends.
func (s *server) spawn() {
	s.t.Helper()
	host, port, _ := net.SplitHostPort(s.address)
	args := append([]string{"--address", host, "--port", port}, s.args...)
	exe := cmp.Or(s.binary, binary)
	cmd := exec.Command(exe, args...)
	cmd.Dir = s.dir
	if s.wrap != nil {
		cmd = exec.Command(s.wrap[0], append(append(s.wrap[1:len(s.wrap):len(s.wrap)], exe), args...)...)
	}
	// Use a separate process group. Without a terminal the tests' own group is orphaned, and the
	// kernel resumes the stopped processes in an orphaned group when certain other processes exit.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	pipe, err := cmd.StderrPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	if s.cmd == nil {
		s.t.Cleanup(func() {
			s.kill()
			if s.t.Failed() {
				s.t.Logf("log of the server at %s %v:\n%s", s.address, s.args, s.logs())
			}
		})
	}
	s.cmd, s.exited = cmd, make(chan struct{})
	go func(cmd *exec.Cmd, exited chan struct{}) {
		lines := bufio.NewScanner(pipe)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			s.mu.Lock()
			s.log.WriteString(lines.Text() + "\n")
			s.mu.Unlock()
		}
		cmd.Wait()
		close(exited)
	}(cmd, s.exited)
}

// start starts the process and waits until it accepts connections.
func (s *server) start() {
	s.t.Helper()
	s.spawn()
	for {
		if conn, err := net.Dial("tcp", s.address); err == nil {
			conn.Close()
			return
		}
		select {
		case <-s.exited:
			s.t.Fatalf("the server exited: %v\n%s", s.cmd.ProcessState, s.logs())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func (s *server) logs() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.String()
}

func (s *server) signal(sig syscall.Signal) {
	s.t.Helper()
	if err := s.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		s.t.Fatal(err)
	}
}

// stop sends sig, waits for the process to exit and returns its exit code.
func (s *server) stop(sig syscall.Signal) int {
	s.t.Helper()
	s.signal(sig)
	<-s.exited
	return s.cmd.ProcessState.ExitCode()
}

// kill kills the process and its wrapper command, and waits for both to exit.
func (s *server) kill() {
	if !s.hasExited() {
		syscall.Kill(-s.cmd.Process.Pid, syscall.SIGKILL)
	}
	<-s.exited
}

func (s *server) hasExited() bool {
	select {
	case <-s.exited:
		return true
	default:
		return false
	}
}

// command prepares a distlock command that connects to the server.
func (s *server) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = append(os.Environ(), "DISTLOCK_ENDPOINTS="+s.address)
	return cmd
}

// untimedCommand prepares a command that does not time out on a slow server.
func (s *server) untimedCommand(args ...string) *exec.Cmd {
	cmd := s.command(s.t.Context(), args...)
	cmd.Env = append(cmd.Env, "DISTLOCK_TIMEOUT=1h")
	return cmd
}

// slowServer matches the notice that a command prints when the server is slow to respond, which
// can happen to any command on a busy machine.
var slowServer = regexp.MustCompile(`(?m)^distlock: waiting for a server: .*\n`)

// try runs a command and returns its combined output and exit code.
func (s *server) try(args ...string) (string, int) {
	s.t.Helper()
	out, err := s.untimedCommand(args...).CombinedOutput()
	return string(slowServer.ReplaceAll(out, nil)), exitCode(err)
}

// must runs a command that must succeed. It returns only stdout, because stderr may contain the
// slowServer notice.
func (s *server) must(args ...string) string {
	s.t.Helper()
	cmd := s.untimedCommand(args...)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("distlock %s: %v: %s%s", strings.Join(args, " "), err, out, &errs)
	}
	return string(out)
}

// client returns a client that does not time out on a slow server.
func (s *server) client() *client.Client {
	s.t.Helper()
	return untimedClient(s.t, s.address)
}

func untimedClient(t testing.TB, endpoints ...string) *client.Client {
	t.Helper()
	return newClient(t, endpoints, client.WithCallTimeout(time.Hour))
}

// newClient returns a client that is closed when the test ends.
func newClient(t testing.TB, endpoints []string, options ...client.Option) *client.Client {
	t.Helper()
	c, err := client.New(endpoints, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// child is a client process that the test talks to line by line.
type child struct {
	t   testing.TB
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Scanner // nil if the caller set cmd.Stdout
}

// startChild starts a client process. It is killed when the test ends.
func startChild(t testing.TB, cmd *exec.Cmd) *child {
	t.Helper()
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // see server.spawn
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	c := &child{t: t, cmd: cmd, in: in}
	if cmd.Stdout == nil {
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		c.out = bufio.NewScanner(out)
		c.out.Buffer(nil, 16<<20)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.kill)
	return c
}

func (c *child) kill() {
	c.cmd.Process.Kill()
	c.cmd.Wait()
}

// exitCode converts a command's error to the exit code that a shell would report.
func exitCode(err error) int {
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		if status := exit.Sys().(syscall.WaitStatus); status.Signaled() {
			return 128 + int(status.Signal())
		}
		return exit.ExitCode()
	}
	if err != nil {
		return -1
	}
	return 0
}

// waitFor polls until condition is true. It has no timeout of its own.
func waitFor(t testing.TB, ctx context.Context, condition func() bool) {
	t.Helper()
	for !condition() {
		select {
		case <-ctx.Done():
			t.Fatal("the condition was not met: ", ctx.Err())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// needsRoot skips the test unless it runs as root. CI never skips it.
func needsRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 && os.Getenv("CI") == "" {
		t.Skip("this test needs root")
	}
}
