//go:build linux

package process

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/kit/slowdisk"
)

// Server is one distlock server process. It can be killed and restarted with the same address and
// data directory.
type Server struct {
	T       testing.TB
	Address string
	Args    []string
	Dir     string         // working directory; defaults to the test's
	Binary  string         // defaults to the binary under test
	Wrap    []string       // a command to run the server under
	Disk    *slowdisk.Disk // delays its syncs, if set; see Group.UseSlowDisks

	Cmd    *exec.Cmd
	Exited chan struct{} // closed once Cmd has been waited for

	Mu  sync.Mutex
	Log bytes.Buffer // stderr, accumulated across restarts
}

// NewServer prepares a server on a free loopback port without starting it.
func NewServer(t testing.TB, args ...string) *Server {
	t.Helper()
	return &Server{T: t, Address: FreeAddress(t), Args: args}
}

// StartServer starts a new server and waits until it accepts connections.
func StartServer(t testing.TB, args ...string) *Server {
	t.Helper()
	return NewServer(t, args...).Started()
}

// Started starts the server and returns it, for chaining.
func (s *Server) Started() *Server {
	s.T.Helper()
	s.Start()
	return s
}

func FreeAddress(t testing.TB) string {
	t.Helper()
	// A process forked now would inherit the socket that probes the port and keep the port in use
	// until it execs.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return ports.Address(t)
}

// Spawn starts the process without waiting for it to listen. It is killed when the test ends.
func (s *Server) Spawn() {
	s.T.Helper()
	host, port, _ := net.SplitHostPort(s.Address)
	args := append([]string{"--address", host, "--port", port}, s.Args...)
	build.TrackSources()
	exe := cmp.Or(s.Binary, Binary)
	cmd := exec.Command(exe, args...)
	cmd.Dir = s.Dir
	if s.Wrap != nil {
		cmd = exec.Command(s.Wrap[0], append(append(s.Wrap[1:len(s.Wrap):len(s.Wrap)], exe), args...)...)
	}
	// Use a separate process group. Without a terminal the tests' own group is orphaned, and the
	// kernel resumes the stopped processes in an orphaned group when certain other processes exit.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	pipe, err := cmd.StderrPipe()
	if err != nil {
		s.T.Fatal(err)
	}
	start := (*exec.Cmd).Start
	if s.Disk != nil {
		start = s.Disk.Start
	}
	if err := start(cmd); err != nil {
		s.T.Fatal(err)
	}
	if s.Cmd == nil {
		s.T.Cleanup(func() {
			s.Kill()
			if s.T.Failed() {
				s.T.Logf("log of the server at %s %v:\n%s", s.Address, s.Args, s.Logs())
			}
		})
	}
	s.Cmd, s.Exited = cmd, make(chan struct{})
	go func(cmd *exec.Cmd, exited chan struct{}) {
		lines := bufio.NewScanner(pipe)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			s.Mu.Lock()
			s.Log.WriteString(lines.Text() + "\n")
			s.Mu.Unlock()
		}
		cmd.Wait()
		close(exited)
	}(cmd, s.Exited)
}

// Start starts the process and waits until it accepts connections.
func (s *Server) Start() {
	s.T.Helper()
	s.Spawn()
	for {
		if conn, err := net.Dial("tcp", s.Address); err == nil {
			conn.Close()
			return
		}
		select {
		case <-s.Exited:
			s.T.Fatalf("the server exited: %v\n%s", s.Cmd.ProcessState, s.Logs())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func (s *Server) Logs() string {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.Log.String()
}

func (s *Server) Signal(sig syscall.Signal) {
	s.T.Helper()
	if err := s.Cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		s.T.Fatal(err)
	}
}

// Stop sends sig, waits for the process to exit and returns its exit code.
func (s *Server) Stop(sig syscall.Signal) int {
	s.T.Helper()
	s.Signal(sig)
	<-s.Exited
	return s.Cmd.ProcessState.ExitCode()
}

// Kill kills the process and its wrapper command, and waits for both to exit.
func (s *Server) Kill() {
	if !s.HasExited() {
		syscall.Kill(-s.Cmd.Process.Pid, syscall.SIGKILL)
	}
	<-s.Exited
}

func (s *Server) HasExited() bool {
	select {
	case <-s.Exited:
		return true
	default:
		return false
	}
}

// Command prepares a distlock command that connects to the server.
func (s *Server) Command(ctx context.Context, args ...string) *exec.Cmd {
	build.TrackSources()
	cmd := exec.CommandContext(ctx, Binary, args...)
	cmd.Env = append(os.Environ(), "DISTLOCK_ENDPOINTS="+s.Address)
	return cmd
}

// UntimedCommand prepares a command that does not time out on a slow server.
func (s *Server) UntimedCommand(args ...string) *exec.Cmd {
	cmd := s.Command(s.T.Context(), args...)
	cmd.Env = append(cmd.Env, "DISTLOCK_TIMEOUT=1h")
	return cmd
}

// SlowServer matches the notice that a command prints when the server is slow to respond, which
// can happen to any command on a busy machine.
var SlowServer = regexp.MustCompile(`(?m)^distlock: waiting for a server: .*\n`)

// Try runs a command and returns its combined output and exit code.
func (s *Server) Try(args ...string) (string, int) {
	s.T.Helper()
	out, err := s.UntimedCommand(args...).CombinedOutput()
	return string(SlowServer.ReplaceAll(out, nil)), ExitCode(err)
}

// Must runs a command that must succeed. It returns only stdout, because stderr may contain the
// SlowServer notice.
func (s *Server) Must(args ...string) string {
	s.T.Helper()
	cmd := s.UntimedCommand(args...)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		s.T.Fatalf("distlock %s: %v: %s%s", strings.Join(args, " "), err, out, &errs)
	}
	return string(out)
}

// AwaitWaiter waits until the lock has a waiter.
func (s *Server) AwaitWaiter(name string) {
	s.T.Helper()
	WaitFor(s.T, s.T.Context(), func() bool { return strings.Contains(s.Must("lock", "get", name), "waits") })
}

// Memory returns the server's resident memory in bytes.
func (s *Server) Memory() int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", s.Cmd.Process.Pid))
	if err != nil {
		return 0
	}
	pages, _ := strconv.Atoi(strings.Fields(string(text))[1])
	return pages * os.Getpagesize()
}
