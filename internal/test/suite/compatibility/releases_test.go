//go:build promises

package compatibility

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/build"
)

const root = "../../../.."

// full is set by make integration. It adds the releases between the oldest and the newest, and the slow checks.
var full = os.Getenv("FULL") != ""

// testedSince returns the commits of the releases to test, from first on.
func testedSince(first string) (commits []string) {
	newest := build.Releases[len(build.Releases)-1]
	for _, release := range build.Since(first) {
		if full || release.Commit == build.First || release == newest {
			commits = append(commits, release.Commit)
		}
	}
	return commits
}

// cache serializes the parallel tests' writes to shared files.
var cache sync.Mutex

// buildTypeScript builds a release's TypeScript client and its conformance program, program.mjs.
// It returns their directory.
func buildTypeScript(t *testing.T, release string) string {
	t.Helper()
	dir := filepath.Join(build.CheckOut(t, release), "client", "typescript")
	cache.Lock()
	defer cache.Unlock()
	run(t, dir, "sh", "-ec", `
		test -f program.mjs && exit
		node build.mjs
		node_modules/.bin/esbuild test/program.mts --log-level=error --outfile=program.mjs`)
	return dir
}

// checkNothingRemoved compares two lists with one part of an interface on each line.
func checkNothingRemoved(t *testing.T, release, before, now string) {
	t.Helper()
	if before == "" {
		t.Fatalf("found no interface in %s", release)
	}
	for line := range strings.Lines(before) {
		if !strings.Contains("\n"+now, "\n"+line) {
			t.Errorf("this build lacks what %s has: %s", release, line)
		}
	}
}

// run runs a command and returns its standard output.
func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %q in %s: %v\n%s", name, args, dir, err, out)
	}
	return string(out)
}
