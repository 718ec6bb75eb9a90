//go:build linux

package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/validate"
	"golang.org/x/sys/unix"
)

// TestImageRuns does what a container runtime would: it unpacks the image, adds /etc/hosts, mounts
// its volumes, makes the rest read-only, and runs its commands as its user. With no C library there,
// only a static binary can start.
func TestImageRuns(t *testing.T) {
	t.Parallel()
	t.Run("as its own user", func(t *testing.T) { testImageRuns(t, "") })
	t.Run("as an arbitrary user", func(t *testing.T) { testImageRuns(t, "1000620000:0") })
}

// testImageRuns runs the image as runAs, or else as its own user.
func testImageRuns(t *testing.T, runAs string) {
	image := must(tarball.ImageFromPath(must(filepath.Glob(filepath.Join(built.out, "*.image.tar")))[0], nil))
	check(t, validate.Image(image))
	config := must(image.ConfigFile()).Config

	m := newMachine(t)
	unpack := exec.Command("tar", "x", "--numeric-owner", "-C", m.root)
	unpack.Stdin = mutate.Extract(image)
	m.run(unpack)
	check(t, os.WriteFile(m.path("/etc/hosts"), []byte("127.0.0.1 localhost\n"), 0o644))
	for volume := range config.Volumes {
		m.mount(m.path(volume), volume, "", unix.MS_BIND, "")
	}
	check(t, unix.Mount("", m.root, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""))
	user := &syscall.Credential{}
	if must(fmt.Sscanf(config.User, "%d:%d", &user.Uid, &user.Gid)); user.Uid == 0 || user.Gid == 0 {
		t.Fatalf("the image runs as %s", config.User)
	}
	if runAs != "" {
		must(fmt.Sscanf(runAs, "%d:%d", &user.Uid, &user.Gid))
	}
	if roots := must(os.ReadFile(m.path("/etc/ssl/certs/ca-certificates.crt"))); !bytes.Equal(roots, rootCertificates()) {
		t.Error("the image lacks the root certificates")
	}
	command := func(args ...string) *exec.Cmd {
		cmd := m.command(args...)
		cmd.Env, cmd.SysProcAttr.Credential = config.Env, user
		return cmd
	}
	distlock := func(args ...string) *exec.Cmd { return command(slices.Concat(config.Entrypoint, args)...) }
	health := func(args ...string) *exec.Cmd { return command(slices.Concat(config.Healthcheck.Test[1:], args)...) }
	const noDeadline = "--timeout=1h"

	if out, err := distlock().CombinedOutput(); err == nil || !strings.Contains(string(out), "--address 0.0.0.0") {
		t.Errorf("without a choice, the server ended with %v and printed %q, want advice", err, out)
	}
	stop := m.serve(distlock("--address", "0.0.0.0"))
	m.run(health(noDeadline))
	contains(t, m.run(distlock("lock", "acquire", "orders/42", "--ttl", "1h", "--owner", "alice")), "acquired orders/42")
	contains(t, m.run(exec.Command("curl", "-sS", "--noproxy", "*", "127.0.0.2:50080/v1/locks/list", "127.0.0.2:50081/livez")), "alice", "alive")
	stop()
	if unhealthy := health("--timeout=1ms"); unhealthy.Run() == nil || unhealthy.ProcessState.ExitCode() != 1 {
		t.Errorf("without a server, the health check ended with %v, want exit status 1", unhealthy.ProcessState)
	}

	stop = m.serve(distlock("--address", "0.0.0.0", "--log-format", "json"))
	contains(t, m.run(distlock("lock", "get", "orders/42")), "alice")
	stop()
}
