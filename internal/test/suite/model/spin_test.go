//go:build model

package model

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// verifier is the path of the program that Spin generates for a model.
type verifier string

// compile builds a verifier. Each model is one process, so partial order reduction would gain nothing.
func compile(t *testing.T, model string, flags ...string) verifier {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(".")); err != nil {
		t.Fatal(err)
	}
	gcc := append([]string{"gcc", "-w", "-O1", "-DSAFETY", "-DNOREDUCE", "-DMEMLIM=8192", "-o", "pan", "pan.c"}, flags...)
	for _, args := range [][]string{{"spin", "-a", model + ".pml"}, gcc} {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil || len(out) > 0 { // spin reports some errors only as text
			t.Fatalf("%v (needs Debian's spin and gcc): %v\n%s", args, err, out)
		}
	}
	return verifier(filepath.Join(dir, "pan"))
}

// run runs the verifier with the settings as its whole environment.
func (v verifier) run(t *testing.T, settings string, flags ...string) output {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), string(v), append([]string{"-n", "-w22", "-m400000"}, flags...)...)
	cmd.Dir, cmd.Env = filepath.Dir(string(v)), strings.Fields(settings)
	out, err := cmd.CombinedOutput()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		t.Fatal(err)
	}
	return output(out)
}

// counterexample returns a short sequence of steps that violates the invariant.
func (v verifier) counterexample(t *testing.T, settings string) string {
	t.Helper()
	v.run(t, settings, "-I") // writes a shorter trail
	return strings.Join(trailStep.FindAllString(string(v.run(t, settings, "-r", "-S")), -1), "\n")
}

// output is what a verifier printed. Its exit status does not tell the result.
type output string

var (
	fullSearch = regexp.MustCompile(`(?s)\nFull statespace search for:.*assertion violations\s+\+.*errors: 0\n\s*([0-9.e+]+) states, stored`)
	cutShort   = regexp.MustCompile(`(?i)not completed|too small|out of memory|MEMLIM|error:|warning:`)
	violation  = regexp.MustCompile(`assertion violated +!\(`)
	trailStep  = regexp.MustCompile(`step: .*`)
	mistakes   = regexp.MustCompile(`(?s)#define MISTAKES\(X\)(.*?)\nMISTAKES\(declare\)`)
	listEntry  = regexp.MustCompile(`X\((\w+)\)`)
)

// violated reports whether the invariant failed. It is each model's only assertion, and begins with a negation, unlike
// the verifier's own checks of array bounds.
func (o output) violated() bool { return violation.MatchString(string(o)) }

// exhausted reports whether the search visited every state without an error, and how many there are.
func (o output) exhausted() (states int, complete bool) {
	match := fullSearch.FindStringSubmatch(string(o))
	if match == nil || cutShort.MatchString(string(o)) {
		return 0, false
	}
	count, err := strconv.ParseFloat(match[1], 64)
	return int(count), err == nil
}

func (o output) reached(name string) bool { return strings.Contains(string(o), "reached: "+name+"\n") }

// declaredMistakes returns the sorted names in a model's list of mistakes.
func declaredMistakes(t *testing.T, model string) (names []string) {
	t.Helper()
	source, err := os.ReadFile(model + ".pml")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range listEntry.FindAllSubmatch(mistakes.Find(source), -1) {
		names = append(names, string(entry[1]))
	}
	slices.Sort(names)
	return names
}
