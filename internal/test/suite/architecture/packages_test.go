package architecture

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestArchitecturePageListsEveryPackage compares the first column of the page's tables with the
// module's packages. The column may also name other directories, such as client/python.
func TestArchitecturePageListsEveryPackage(t *testing.T) {
	const page = "docs/dev/architecture.md"
	text, err := os.ReadFile(filepath.Join(root(t), page))
	if err != nil {
		t.Fatal(err)
	}
	firstCell, quoted := regexp.MustCompile(`(?m)^\|[^|]*`), regexp.MustCompile("`([^`]+)`")
	listed := make(map[string]bool)
	for _, cell := range firstCell.FindAllString(string(text), -1) {
		for _, match := range quoted.FindAllStringSubmatch(cell, -1) {
			dir := match[1]
			listed[dir] = true
			if entries, _ := os.ReadDir(filepath.Join(root(t), dir)); len(entries) == 0 {
				t.Errorf("%s lists %s, which does not exist; remove or correct its row", page, dir)
			}
		}
	}
	for _, p := range listPackages(t) {
		dir := strings.TrimPrefix(p.ImportPath, module+"/")
		top, _, _ := strings.Cut(dir, "/")
		isProduct := slices.Contains(topLevelEntries, top) && !strings.HasPrefix(dir, "internal/test/")
		if isProduct && !listed[dir] {
			t.Errorf("%s does not list %s; add a row for it", page, dir)
		}
	}
}
