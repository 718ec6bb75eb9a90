//go:build full && linux

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestContributingReferencesExist checks that every file, test and make target mentioned in
// docs/dev/contributing.md exists.
func TestContributingReferencesExist(t *testing.T) {
	text := read(t, "docs", "dev", "contributing.md")
	names := regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(text, -1)
	targets, tests := read(t, "Makefile"), 0
	for _, m := range names {
		switch name := m[1]; {
		case strings.HasPrefix(name, "make "):
			if target := strings.Fields(name)[1]; !strings.Contains(targets, "\n"+target+":") {
				t.Errorf("make target %s does not exist", target)
			}
		case strings.HasPrefix(name, "Test"):
			tests++
			out, err := exec.Command("git", "-C", repository, "grep", "-l", "func "+name+"(").Output()
			if err != nil || len(out) == 0 {
				t.Errorf("test %s does not exist", name)
			}
		case strings.Contains(name, "/") && !strings.ContainsAny(name, " *<"):
			if _, err := os.Stat(filepath.Join(repository, name)); err != nil {
				t.Errorf("%s does not exist", name)
			}
		}
	}
	if len(names) < 40 || tests < 4 {
		t.Errorf("only %d names were found, %d of them tests", len(names), tests)
	}
}
