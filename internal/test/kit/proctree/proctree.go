//go:build unix

// Package proctree runs a command and ends every process that it started. A test that crashes or
// times out skips its cleanup, and would otherwise leave its servers and shells running.
//
// Only Linux can find a descendant that has left the command's process group.
package proctree

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// ErrFailed means that the command ran and did not exit with 0.
var ErrFailed = errors.New("the command failed")

// Run runs cmd until it exits or ctx ends, and then kills its remaining descendants. Both of its
// output streams go to out. Run reaps and kills all children of this process, so the caller must have no others.
func Run(ctx context.Context, cmd *exec.Cmd, out *os.File) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := adoptOrphans(); err != nil {
		return err
	}
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	defer cmd.Process.Release()
	pid := cmd.Process.Pid
	killGroup := func() { syscall.Kill(-pid, syscall.SIGKILL) }
	stop := context.AfterFunc(ctx, killGroup)
	status, err := reapUntil(pid)
	stop()
	killGroup()
	killOrphans()
	switch {
	case err != nil:
		return err
	case status.ExitStatus() == 0:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case status.Signaled():
		return fmt.Errorf("%w with signal %d", ErrFailed, status.Signal())
	}
	return fmt.Errorf("%w with exit code %d", ErrFailed, status.ExitStatus())
}

// reapUntil also reaps adopted orphans, because a test would take a zombie for a live process.
func reapUntil(pid int) (status syscall.WaitStatus, err error) {
	for {
		reaped, err := syscall.Wait4(-1, &status, 0, nil)
		if reaped == pid {
			return status, nil
		}
		if err != nil && err != syscall.EINTR {
			return status, err
		}
	}
}
