//go:build linux

// Package e2e tests the real binary as its users run it, in separate processes.
//
// A server is one process, and a group is a cluster of them. Most tests script one scenario
// against these. An exploration (harness_test.go) combines workloads with faults instead:
//
//	group ← workloads (clients) → checkers, during the faults and after them
//	  ↑          ↑
//	faults of processes, networks, builds and operators
//
// Tests assert order and outcome, never a duration. Power cuts are out of reach here, and are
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
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/porttest"
	"github.com/distlock/distlock/internal/test/proctest"
)

// binary is the distlock that every test here runs, built once by TestMain.
var binary string

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // warnings of the clients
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
	os.Setenv("DISTLOCK_HTTP_ADDRESS", "none") // many servers run at once, and one has the usual address
	dir, err := os.MkdirTemp("", "distlock-e2e")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	binary = filepath.Join(dir, "distlock")
	os.Setenv("CGO_ENABLED", "0") // as `make build` does, also where these tests need cgo for the race detector
	build := exec.Command("go", "build", "-o", binary, "github.com/distlock/distlock/cmd/distlock")
	build.Stdout, build.Stderr = os.Stderr, os.Stderr
	if err := build.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "building distlock:", err)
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

// server is one distlock server process. It can be killed and started again
// on the same address and data directory.
type server struct {
	t       testing.TB
	address string
	args    []string
	dir     string   // where it is started; by default this directory
	binary  string   // the binary to run; by default the one under test
	wrap    []string // a command to run the server under

	cmd    *exec.Cmd
	exited chan struct{} // closed once cmd has been waited for

	mu  sync.Mutex
	log bytes.Buffer // standard error of all its processes
}

// newServer prepares a server on a free port of the loopback interface.
func newServer(t testing.TB, args ...string) *server {
	t.Helper()
	return &server{t: t, address: freeAddress(t), args: args}
}

// startServer starts a new server and waits until it accepts connections.
func startServer(t testing.TB, args ...string) *server {
	t.Helper()
	return newServer(t, args...).started()
}

// started is start for use in an expression.
func (s *server) started() *server {
	s.t.Helper()
	s.start()
	return s
}

var ports = porttest.E2E

func freeAddress(t testing.TB) string {
	t.Helper()
	// A process forked now would inherit the socket that probes the port, and keep the port
	// in use until it is scheduled to exec.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return ports.Address(t)
}

// spawn starts the process and does not wait for it to answer. It ends with the test.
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
	// The kernel continues the stopped processes of a group that is orphaned, as the group of
	// these tests is without a terminal, whenever certain others exit.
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

// stop sends a signal that ends the process, and returns its exit code.
func (s *server) stop(sig syscall.Signal) int {
	s.t.Helper()
	s.signal(sig)
	<-s.exited
	return s.cmd.ProcessState.ExitCode()
}

// kill kills the process and the command that it runs under, and waits until both are gone.
func (s *server) kill() {
	if !s.ended() {
		syscall.Kill(-s.cmd.Process.Pid, syscall.SIGKILL)
	}
	<-s.exited
}

// ended reports whether the process has ended.
func (s *server) ended() bool {
	select {
	case <-s.exited:
		return true
	default:
		return false
	}
}

// command prepares a command of the binary that talks to the server.
func (s *server) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = append(os.Environ(), "DISTLOCK_ENDPOINTS="+s.address)
	return cmd
}

// patient prepares a command that waits for a slow server as long as the test does.
func (s *server) patient(args ...string) *exec.Cmd {
	cmd := s.command(s.t.Context(), args...)
	cmd.Env = append(cmd.Env, "DISTLOCK_TIMEOUT=1h")
	return cmd
}

// slowServer matches what a command reports when a server has not answered for a while, as
// any may on a busy machine.
var slowServer = regexp.MustCompile(`(?m)^distlock: waits for a server: .*\n`)

// try runs a patient command and returns its output and exit code.
func (s *server) try(args ...string) (string, int) {
	s.t.Helper()
	out, err := s.patient(args...).CombinedOutput()
	return string(slowServer.ReplaceAll(out, nil)), exitCode(err)
}

// must runs a patient command that must succeed, and returns its standard output: on
// standard error the command also reports that it waits for a slow server.
func (s *server) must(args ...string) string {
	s.t.Helper()
	cmd := s.patient(args...)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("distlock %s: %v: %s%s", strings.Join(args, " "), err, out, &errs)
	}
	return string(out)
}

// client returns a client that waits for a slow server as long as the test does.
func (s *server) client() *client.Client {
	s.t.Helper()
	return patientClient(s.t, s.address)
}

func patientClient(t testing.TB, endpoints ...string) *client.Client {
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
	out *bufio.Scanner // nil if the command came with a standard output
}

// startChild starts a client process. It ends with the test.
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

// exitCode returns the code that a shell would report for a command's end.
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

// waitFor polls other processes or their files until the condition is met, without a limit.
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

// needsRoot skips a test where it cannot run; CI runs it.
func needsRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 && os.Getenv("CI") == "" {
		t.Skip("this test needs root")
	}
}
