//go:build dependency

// Package dependency installs distlock as another project would: the Go client from a git URL, and
// the Python client from its wheel, its source distribution and a git URL. Each client then
// acquires a lock on a real server.
//
// The git URL points to a local repository, so the tests do not cover a module proxy or PyPI.
package dependency

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/build"
)

func TestInstalledClientsAcquireLocks(t *testing.T) {
	repo := snapshot(t)
	endpoint := serve(t)
	t.Run("go", func(t *testing.T) {
		t.Parallel()
		testGo(t, repo, endpoint)
	})
	t.Run("python", func(t *testing.T) {
		t.Parallel()
		testPython(t, repo, endpoint)
	})
}

// repository is a git repository with one commit, which holds the tracked files of the checkout.
type repository struct {
	checkout string // the directory under test
	url      string
	commit   string
}

// snapshot commits the checkout's tracked files to a new repository. The tests therefore see
// uncommitted edits, and do not depend on the checkout's branch or history. The commit has a
// fixed date, so that the same files have the same module version and hit Go's build cache.
func snapshot(t *testing.T) repository {
	checkout, err := filepath.Abs("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	env := []string{"GIT_AUTHOR_DATE=2026-01-01T00:00:00Z", "GIT_COMMITTER_DATE=2026-01-01T00:00:00Z"}
	commit := run(t, checkout, env, "sh", "-ec", `
		git init -q --bare --initial-branch main "$1"
		git ls-files -z | git --git-dir "$1" --work-tree . update-index --add --remove -z --stdin
		export GIT_DIR="$1"
		git update-ref HEAD "$(git -c user.name=test -c user.email=test@example.com commit-tree -m snapshot "$(git write-tree)")"
		git rev-parse HEAD`, "sh", dir)
	return repository{checkout: checkout, url: "file://" + dir, commit: commit}
}

// serve runs an in-memory server until the test ends, and returns its endpoint.
func serve(t *testing.T) string {
	binary, err := build.Distlock(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), binary, "serve", "--in-memory", "--address", "127.0.0.1", "--port", "0", "--http-address", "none")
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	serving := regexp.MustCompile(`distlock serves .*"address": "([^"]+)"`)
	var log []string
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		if m := serving.FindStringSubmatch(lines.Text()); m != nil {
			return m[1]
		}
		log = append(log, lines.Text())
	}
	t.Fatalf("the server failed to start:\n%s", strings.Join(log, "\n"))
	return ""
}

// checkToken checks that a client program printed the token of its lock.
func checkToken(t *testing.T, output string) {
	t.Helper()
	if !regexp.MustCompile(`(?m)^token [1-9]\d*$`).MatchString(output) {
		t.Errorf("the client printed %q, want a token", output)
	}
}

// run runs a command with additional environment variables, and returns its trimmed standard output.
func run(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	cmd.Env = append(cmd.Environ(), env...)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
