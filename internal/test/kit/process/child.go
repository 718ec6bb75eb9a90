//go:build linux

package process

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// Child is a client process that the test talks to line by line.
type Child struct {
	T   testing.TB
	Cmd *exec.Cmd
	In  io.WriteCloser
	Out *bufio.Scanner // nil if the caller set cmd.Stdout
}

// StartChild starts a client process. It is killed when the test ends.
func StartChild(t testing.TB, cmd *exec.Cmd) *Child {
	t.Helper()
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // see Server.Spawn
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	c := &Child{T: t, Cmd: cmd, In: in}
	if cmd.Stdout == nil {
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		c.Out = bufio.NewScanner(out)
		c.Out.Buffer(nil, 16<<20)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	return c
}

func (c *Child) Kill() {
	c.Cmd.Process.Kill()
	c.Cmd.Wait()
}

// ExitCode converts a command's error to the exit code that a shell would report.
func ExitCode(err error) int {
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

// NeedsRoot skips the test unless it runs as root. CI never skips it.
func NeedsRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 && os.Getenv("CI") == "" {
		t.Skip("this test needs root")
	}
}

// Alive reports whether a process exists and is not a zombie.
func Alive(pid int) bool {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return false
	}
	rest := string(stat[bytes.LastIndexByte(stat, ')')+1:])
	return !strings.HasPrefix(strings.TrimSpace(rest), "Z")
}

// ReadPID waits until file contains a PID, and returns it.
func ReadPID(t *testing.T, file string) int {
	t.Helper()
	var pid int
	WaitFor(t, t.Context(), func() bool {
		text, err := os.ReadFile(file)
		if err != nil {
			return false
		}
		pid, err = strconv.Atoi(strings.TrimSpace(string(text)))
		return err == nil
	})
	return pid
}
