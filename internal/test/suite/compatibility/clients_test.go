//go:build promises

package compatibility

import (
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/featurelevel"
	"github.com/distlock/distlock/internal/test/kit/build"
)

const (
	noCommand = "it does not support this command"
	margin    = "it relies on more of the TTL, because its margin assumes that clock rates differ by at most 1%"
)

// firstScenarios is the release whose scenarios also test the clients of earlier releases.
const firstScenarios = "1fb0b80"

// The scenarios that each old client cannot pass, with the reason.
var (
	secondReleaseSkips = map[string]string{"deadline": margin, "renewal": margin, "overdue": noCommand, "slots": noCommand}
	// The first release also fails these against its own server.
	firstReleaseSkips = map[string]string{
		"deadline": margin, "renewal": margin,
		"elect": noCommand, "frozen": noCommand, "handover": noCommand, "value": noCommand, "overdue": noCommand, "slots": noCommand,
		"cancel":    "if no server responds, it reports that instead of the cancellation",
		"close":     "it returns a different error when Close interrupts a wait",
		"many":      "it knows only the first 100 locks of a lease",
		"place":     "it loses its queue position when its connection closes",
		"proxy":     "it loses its queue position when its connection closes",
		"recall":    "it does not recognize this cause",
		"release":   "it stops retrying once its caller has given up",
		"swallowed": "it keeps using a connection that drops all traffic",
	}
	releaseSkips    = map[string]map[string]string{build.First: firstReleaseSkips, "5dce556": secondReleaseSkips}
	recompiledSkips = map[string]string{"elect": noCommand, "frozen": noCommand, "handover": noCommand, "value": noCommand, "overdue": noCommand, "slots": noCommand}
)

// oldClient is a program for the conformance suite that uses a release's client.
type oldClient struct{ language, program, flags string }

// TestClientsOfReleases runs the client/conformance suite with each release's clients against a
// server from this build. It uses that release's scenarios, because later ones test later fixes.
//
// The matrices, which FULL=1 adds, keep two CPUs busy while they check that renewals are on time.
// Nothing else may run beside them.
func TestClientsOfReleases(t *testing.T) {
	if !full {
		t.Parallel() // its clients wait most of the time
	}
	suite := filepath.Join(t.TempDir(), "suite")
	run(t, ".", "go", "test", "-tags", "full", "-c", "-o", suite, root+"/client/conformance")
	conform := func(t *testing.T, c oldClient, scenariosOf string, skips map[string]string) {
		args := append(strings.Fields(c.flags), "-test.run", "^TestConformance$", "-test.parallel", "6", "-program", c.program)
		skipped := slices.Sorted(maps.Keys(skips))
		if !full || c.language == "Go" { // the matrices are slow, and the Go program cannot share its process among their cases
			skipped = append(skipped, "shared")
			t.Parallel()
		}
		if len(skipped) > 0 {
			args = append(args, "-test.skip", "^TestConformance$/^("+strings.Join(skipped, "|")+")$")
		}
		cmd := exec.Command(suite, args...)
		cmd.Dir = filepath.Join(build.CheckOut(t, scenariosOf), "client", "conformance")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	}

	// The program for the first release's client must also work with the current one.
	today := oldClient{"Go", filepath.Join(t.TempDir(), "program"), "-without fork"}
	run(t, ".", "go", "build", "-o", today.program, "./testdata/program")
	t.Run("Go "+build.First+" compiled today", func(t *testing.T) { conform(t, today, firstScenarios, recompiledSkips) })

	for _, release := range testedSince(build.First) {
		scenariosOf := firstScenarios
		if isSince(firstScenarios, release) {
			scenariosOf = release
		}
		for _, c := range buildClients(t, release) {
			name := c.language + " " + release
			t.Run(name, func(t *testing.T) { conform(t, c, scenariosOf, releaseSkips[release]) })
			if build.Since(release)[0].Level < featurelevel.HoldLimits {
				t.Run("maximum hold time, "+name, func(t *testing.T) {
					t.Parallel()
					checkHoldLimit(t, c.program)
				})
			}
		}
	}
}

// isSince reports whether release is first or a later one.
func isSince(first, release string) bool { return len(build.Since(release)) <= len(build.Since(first)) }

// buildClients builds the programs for a release's clients.
func buildClients(t *testing.T, release string) []oldClient {
	tree := build.CheckOut(t, release)
	if release == build.First { // it has no conformance suite
		run(t, ".", "sh", "-ec", `mkdir -p "$0/cmd/program"; cp testdata/program/main.go "$0/cmd/program"`, tree)
		run(t, tree, "go", "build", "-o", "program", "./cmd/program")
		return []oldClient{{"Go", filepath.Join(tree, "program"), "-without fork"}}
	}
	run(t, tree, "go", "test", "-c", "-o", "program", "./client/conformance")
	clients := []oldClient{{"Go", goProgram(tree), "-without fork,jump"}, {"Python", pythonProgram(tree), "-without cancel,fork"}}
	if isSince(build.FirstTypeScript, release) {
		clients = append(clients, oldClient{"TypeScript", typeScriptProgram(buildTypeScript(t, release)), "-without divide,fork -http"})
	}
	return clients
}

// goProgram returns the command line of a release's Go program, which is the test binary of its
// suite. Without the variable, that binary would run the suite itself.
func goProgram(tree string) string {
	return "env DISTLOCK_CONFORMANCE_GO=1 " + filepath.Join(tree, "program")
}

// pythonProgram returns the command line of a release's Python program.
func pythonProgram(tree string) string {
	dir := filepath.Join(tree, "client", "python")
	return "env PYTHONPATH=" + filepath.Join(dir, "src") + " /usr/bin/python3 " + filepath.Join(dir, "tests", "program.py")
}

// typeScriptProgram returns the command line of a release's TypeScript program. Node would parse
// the extra certificates at every start.
func typeScriptProgram(dir string) string {
	return "env -u NODE_EXTRA_CA_CERTS node " + filepath.Join(dir, "program.mjs")
}
