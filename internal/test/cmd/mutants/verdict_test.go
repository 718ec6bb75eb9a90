//go:build full && unix

package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

var wrongAnswer = mutant{name: "wrong answer", old: "= 42", new: "= 41", layer: "sample"}

// useSample changes to a module whose only test has the given body, and makes it the layer of wrongAnswer.
func useSample(t *testing.T, body string) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"go.mod":     "module sample\n",
		".gitignore": ".bench\n",
		"a.go":       "package a\nvar answer = 42\n",
		"a_test.go": `package a
			import ("flag"; "os"; "testing")
			var _, seed, _ = flag.String("explore", "", ""), flag.Int("seed", 0, ""), os.Exit
			func TestAnswer(t *testing.T) {` + body + "}\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.Command("sh", "-c", "git init && git add .").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	layers["sample"] = []string{".", "-args", "-explore", "1s"}
	t.Cleanup(func() { delete(layers, "sample") })
}

func TestCatchNeedsEvidence(t *testing.T) {
	for _, c := range []struct{ name, body, state, detail string }{
		{"failure", `if answer != 42 { t.Fail() }`, caught, "TestAnswer"},
		{"no failure", ``, survived, ""},
		{"unrelated failure", `t.Fatal("a tool is missing")`, unproven, "a tool is missing"},
		{"exit without a failure", `if answer != 42 { os.Exit(1) }`, unproven, "without a failing test"},
		{"seed that fails anyway", `if answer != 42 || *seed == 7 { t.Fatal("to replay this seed: go test -args -seed 7") }`, unproven, "without the bug"},
	} {
		t.Run(c.name, func(t *testing.T) {
			useSample(t, c.body)
			v, err := wrongAnswer.verdict(t.Context(), make(controlRuns))
			if err != nil || v.State != c.state || !strings.Contains(v.Detail, c.detail) {
				t.Errorf("verdict = %+v, %v, want %s with %q", v, err, c.state, c.detail)
			}
		})
	}
}

func TestHangsAndCrashesAreFailures(t *testing.T) {
	for output, want := range map[string]string{
		"panic: test timed out after 1m0s\n\trunning tests:\n\t\tTestA (59s)\n": "TestA timed out",
		"panic: two holders\n\ngoroutine 7 [running]:\n":                        "panic: two holders",
		"signal: killed\nFAIL\tsample\t1.0s\n":                                  "",
	} {
		if got := (testRun{output: output}).failedTest(); got != want {
			t.Errorf("failedTest(%q) = %q, want %q", output, got, want)
		}
	}
}

func TestRunThatPlantsNothingFails(t *testing.T) {
	useSample(t, "")
	if err := run(t.Context(), []mutant{wrongAnswer}, "misspelled", 0); err == nil {
		t.Error("a pattern that matches no bug passed, want an error")
	}
	if err := run(t.Context(), []mutant{wrongAnswer}, "", time.Nanosecond); err == nil {
		t.Error("a run without time passed, want it to plant one bug, which survives")
	}
}
