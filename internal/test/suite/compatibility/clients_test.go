//go:build promises

package compatibility

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/build"
)

const (
	noCommand = "it does not support this command"
	margin    = "it relies on more of the TTL, because its margin assumes that clock rates differ by at most 1%"
)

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
	recompiledSkips = map[string]string{"elect": noCommand, "frozen": noCommand, "handover": noCommand, "value": noCommand, "overdue": noCommand, "slots": noCommand}
)

// TestClientsOfReleases runs the client/conformance suite with each release's clients against a
// server from this build. It uses the newest release's scenarios, because later ones test fixes
// that no release has.
func TestClientsOfReleases(t *testing.T) {
	t.Parallel() // its clients wait most of the time
	suite := filepath.Join(t.TempDir(), "suite")
	run(t, ".", "go", "test", "-c", "-o", suite, "../../../../client/conformance")
	first, second, third := build.CheckOut(t, releases[0]), build.CheckOut(t, releases[1]), build.CheckOut(t, releases[2])

	// Compile the same source against the first release's client and against the current one.
	source, err := os.ReadFile("testdata/program/main.go")
	if err == nil {
		err = os.MkdirAll(filepath.Join(first, "cmd", "program"), 0o700)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(first, "cmd", "program", "main.go"), source, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	run(t, first, "go", "build", "-o", "program", "./cmd/program")
	today := filepath.Join(t.TempDir(), "program")
	run(t, ".", "go", "build", "-o", today, "./testdata/program")
	for _, tree := range []string{second, third} {
		run(t, tree, "go", "test", "-c", "-o", "program", "./client/conformance")
	}

	for _, c := range []struct {
		name, program, flags string
		cannot               map[string]string
		predatesHoldLimits   bool
	}{
		{"Go " + releases[0], filepath.Join(first, "program"), "-without fork", firstReleaseSkips, true},
		{"Go " + releases[0] + " compiled today", today, "-without fork", recompiledSkips, false},
		{"Go " + releases[1], goProgram(second), "-without fork", secondReleaseSkips, true},
		{"Python " + releases[1], pythonProgram(second), "-without cancel,fork", secondReleaseSkips, true},
		{"Go " + releases[2], goProgram(third), "-without fork", nil, false},
		{"Python " + releases[2], pythonProgram(third), "-without cancel,fork", nil, false},
		{"TypeScript " + releases[2], typeScriptProgram(buildTypeScript(t, releases[2])), "-without fork -http", nil, false},
	} {
		if c.predatesHoldLimits {
			t.Run("maximum hold time, "+c.name, func(t *testing.T) {
				t.Parallel()
				checkHoldLimit(t, c.program)
			})
		}
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			args := append(strings.Fields(c.flags), "-test.run", "^TestConformance$", "-test.parallel", "6", "-program", c.program)
			if len(c.cannot) > 0 {
				args = append(args, "-test.skip", "^TestConformance$/^("+strings.Join(slices.Sorted(maps.Keys(c.cannot)), "|")+")$")
			}
			cmd := exec.Command(suite, args...)
			cmd.Dir = filepath.Join(third, "client", "conformance")
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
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
