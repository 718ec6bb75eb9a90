//go:build linux

package kubernetes

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// sandbox is a thread with its own network and mount namespaces. Sockets and processes that the
// thread creates belong to those namespaces.
type sandbox struct {
	thread int
	calls  chan func()
	test   context.Context // done when the test ends
}

// newSandbox starts a sandbox that lasts until the test ends.
func newSandbox(t *testing.T) *sandbox {
	t.Helper()
	s := &sandbox{calls: make(chan func()), test: t.Context()}
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread exits with this goroutine
		for {
			select {
			case call := <-s.calls:
				call()
			case <-s.test.Done():
				return
			}
		}
	}()
	err := s.do(func() error {
		s.thread = unix.Gettid()
		if err := unix.Unshare(unix.CLONE_NEWNET | unix.CLONE_NEWNS); err != nil {
			return err
		}
		return unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	})
	if err != nil {
		t.Fatalf("cannot create network and mount namespaces (%v): run this test as root", err)
	}
	must(t, s.configure("link set lo up"))
	return s
}

// do runs f on the sandbox's thread.
func (s *sandbox) do(f func() error) error {
	result := make(chan error)
	select {
	case s.calls <- func() { result <- f() }:
		return <-result
	case <-s.test.Done():
		return s.test.Err()
	}
}

// configure runs commands of ip(8), one per line.
func (s *sandbox) configure(format string, args ...any) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(fmt.Sprintf(format+"\n", args...))
	if out, err := s.run(cmd); err != nil {
		return fmt.Errorf("ip, from the package iproute2, failed: %w: %s", err, out)
	}
	return nil
}

// run runs a command and returns its combined output.
func (s *sandbox) run(cmd *exec.Cmd) (string, error) {
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := s.do(cmd.Start)
	if err == nil {
		err = cmd.Wait()
	}
	return out.String(), err
}

// bind mounts source at target.
func (s *sandbox) bind(source, target string, readOnly bool) error {
	return s.do(func() error {
		if err := unix.Mount(source, target, "", unix.MS_BIND, ""); err != nil || !readOnly {
			return err
		}
		return unix.Mount("", target, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "")
	})
}

// dial connects to IP:PORT. It blocks the sandbox's thread, so the address must be the sandbox's own.
func (s *sandbox) dial(_ context.Context, network, address string) (conn net.Conn, err error) {
	err = s.do(func() (err error) {
		conn, err = net.Dial(network, address)
		return err
	})
	return conn, err
}
