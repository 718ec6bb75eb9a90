//go:build linux

// Package proctest provides helpers for tests that pause and signal processes.
package proctest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Stop sends SIGSTOP to a process and waits until all its threads are stopped. It polls /proc,
// because wait4(2) reports a stop only once and cannot be relied on to report it at all.
func Stop(p *os.Process) error {
	for {
		if err := p.Signal(syscall.SIGSTOP); err != nil {
			return err
		}
		for range 50 {
			if stopped, err := isStopped(p.Pid); stopped || err != nil {
				return err
			}
			time.Sleep(time.Millisecond)
		}
	}
}

// isStopped reports whether all threads of a process are stopped.
func isStopped(pid int) (bool, error) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	if err != nil || len(threads) == 0 {
		return false, fmt.Errorf("process %d has exited: %v", pid, err)
	}
	for _, thread := range threads {
		// pid (name) state …
		text, err := os.ReadFile(thread)
		if _, state, _ := strings.Cut(string(text), ") "); err == nil && !strings.HasPrefix(state, "T") {
			return false, nil
		}
	}
	return true, nil
}
