//go:build linux

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

// TestARM64KeepsHoldAcrossKill runs the released arm64 binary, as server and client, under QEMU.
// QEMU keeps the host's memory ordering, so this cannot find races that only arm64 exposes.
func TestARM64KeepsHoldAcrossKill(t *testing.T) {
	t.Parallel()
	qemu, err := exec.LookPath("qemu-aarch64-static")
	if err != nil {
		t.Fatalf("%v; install qemu-user-static", err)
	}
	dir := t.TempDir()
	program := filepath.Join(dir, "distlock")
	check(t, os.WriteFile(program, must(must(newBuilder(testVersion, dir)).binary(platform{"linux", "arm64"})), 0o755))

	m := newMachine(t) // only for its network namespace
	distlock := func(args ...string) *exec.Cmd {
		cmd := m.command(slices.Concat([]string{qemu, program}, args)...)
		cmd.SysProcAttr.Chroot = ""
		return cmd
	}
	expect := func(want string, args ...string) {
		t.Helper()
		out := m.run(distlock(args...))
		t.Logf("distlock %v\n%s", args, out)
		contains(t, out, want)
	}
	const noDeadline = "--timeout=1h"
	serve := []string{"--data-dir", filepath.Join(dir, "data")}

	expect("linux/arm64", "version")
	server := distlock(serve...)
	m.serve(server)
	expect("acquired orders/42", "lock", "acquire", "orders/42", "--ttl", "1h", "--owner", "alice", noDeadline)
	check(t, server.Process.Signal(syscall.SIGKILL))
	t.Logf("server: %v", server.Wait())

	stop := m.serve(distlock(serve...))
	expect("alice", "lock", "get", "orders/42", noDeadline)
	expect("acquired orders/43", "lock", "acquire", "orders/43", noDeadline)
	stop()
}
