//go:build full

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func appendTo(t *testing.T, name, text string) {
	t.Helper()
	old, _ := os.ReadFile(name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, append(old, text...), 0o644)); err != nil {
		t.Fatal(err)
	}
}

func mustGit(t *testing.T, commands ...string) {
	t.Helper()
	for _, command := range commands {
		if _, err := output("", "git", strings.Fields(command)...); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRunRepeatsOnlyLayersThatHaveNotPassed(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	mustGit(t, "init", "config user.name test", "config user.email test@example.com")
	for name, text := range map[string]string{
		"go.mod": "module m\ngo 1.26\n", ".gitignore": ".bench\n", "cmd/distlock/main.go": "package main\n", buildKit: "package build\n",
		"a/a_test.go":                        "package a\nimport _ \"m/internal/server/console\"\n",
		"b/b_test.go":                        "package b\nimport _ \"m/internal/test/kit/build\"\n",
		"internal/server/console/console.go": "package console\nimport \"embed\"\n//go:embed pages\nvar pages embed.FS\n", consolePages + "main.js": "",
	} {
		appendTo(t, name, text)
	}
	all := []layer{
		{name: "a", share: 1, pkg: "a", command: "printf a >>.bench/ran; eval \"$THEN\""},
		{name: "b", share: 1, pkg: "b", command: "printf b >>.bench/ran", reads: []string{"python"}},
	}
	for i, step := range []struct {
		change, only, then string
		shortenBy          time.Duration
		wantRan            string
		wantRelease        bool
	}{
		{shortenBy: time.Hour, wantRan: "ab"},
		{wantRan: "ab", wantRelease: true},
		{change: "python/README.md", wantRelease: true},
		{change: consolePages + "main.js", wantRelease: true},
		{change: "internal/server/console/console.go", wantRan: "a", wantRelease: true},
		{change: "a/testdata/seed", wantRan: "a", wantRelease: true},
		{change: "cmd/distlock/main.go", wantRan: "b", wantRelease: true},
		{change: "python/client.py", wantRan: "b", wantRelease: true},
		{only: "a", then: "false", wantRan: "a"},
		{then: "echo >>a/a_test.go", wantRan: "a"},
		{wantRan: "a", wantRelease: true},
	} {
		if step.change != "" {
			appendTo(t, step.change, "\n")
		}
		mustGit(t, "add .", "commit --allow-empty -m change")
		t.Setenv("THEN", step.then)
		os.Remove(".bench/ran")
		err := run(all, releaseBudget-step.shortenBy, step.only)
		ran, _ := os.ReadFile(".bench/ran")
		if string(ran) != step.wantRan || (err != nil) != (step.then == "false") {
			t.Fatalf("step %d ran %q with error %v, want %q", i, ran, err, step.wantRan)
		}
		mustGit(t, "checkout .")
		if err := checkRecords(all); (err == nil) != step.wantRelease {
			t.Fatalf("step %d: check = %v, want a release to be allowed: %v", i, err, step.wantRelease)
		}
	}
}
