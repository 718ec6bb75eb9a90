//go:build full && linux

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	fencedBlock = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	codeSpan    = regexp.MustCompile("`([^`]+)`")
	testName    = regexp.MustCompile(`^Test\w+$`)
)

// codeSpans returns the text of each inline code span. It removes fenced blocks first, because their
// backquotes would otherwise pair up with those of the spans that follow.
func codeSpans(page string) []string {
	var spans []string
	for _, match := range codeSpan.FindAllStringSubmatch(fencedBlock.ReplaceAllString(page, ""), -1) {
		spans = append(spans, match[1])
	}
	return spans
}

func TestCodeSpansAfterFencedBlocks(t *testing.T) {
	page := "Run `a`.\n\n```sh\nb\n```\n\n1. See `c`:\n\n   ```sh\n   echo `d`\n   ```\n\nThen `e` and `f`.\n"
	want := []string{"a", "c", "e", "f"}
	if got := codeSpans(page); !slices.Equal(got, want) {
		t.Errorf("codeSpans = %q, want %q", got, want)
	}
}

// TestContributingReferencesExist checks that every file, test and make target mentioned in
// docs/dev/contributing.md exists.
func TestContributingReferencesExist(t *testing.T) {
	names := codeSpans(read(t, "docs", "dev", "contributing.md"))
	targets := read(t, "Makefile")
	tests := 0
	for _, name := range names {
		switch {
		case strings.HasPrefix(name, "make "):
			if target := strings.Fields(name)[1]; !strings.Contains(targets, "\n"+target+":") {
				t.Errorf("make target %s does not exist", target)
			}
		case testName.MatchString(name):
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
