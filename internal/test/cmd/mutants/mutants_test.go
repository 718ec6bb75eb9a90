//go:build unix

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../../.."

// TestLayersHaveTests checks that each bug has a layer, and that each alternative in a layer's
// -run pattern matches a test. Otherwise a renamed test would silently drop out of its layer.
func TestLayersHaveTests(t *testing.T) {
	used := make(map[string]bool)
	for _, m := range mutants {
		if used[m.layer] = true; layers[m.layer] == nil {
			t.Errorf("%s: there is no layer %q", m.name, m.layer)
		}
	}
	declared := regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	for name, args := range layers {
		if !used[name] {
			t.Errorf("no bug uses layer %s", name)
		}
		var tests []string
		pattern := ""
		for i, arg := range args {
			if arg == "-args" {
				break
			}
			if arg == "-run" {
				pattern = args[i+1]
			}
			files, _ := filepath.Glob(filepath.Join(root, arg, "*_test.go"))
			for _, file := range files {
				text, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				for _, found := range declared.FindAllStringSubmatch(string(text), -1) {
					tests = append(tests, found[1])
				}
			}
			scripts, _ := filepath.Glob(filepath.Join(root, arg, "testdata", "*.txt"))
			for _, file := range scripts {
				tests = append(tests, "TestScripts/"+strings.TrimSuffix(filepath.Base(file), ".txt"))
			}
		}
		for part := range strings.SplitSeq(pattern, "|") {
			if !slices.ContainsFunc(tests, regexp.MustCompile(part).MatchString) {
				t.Errorf("layer %s: no test matches %q", name, part)
			}
		}
	}
}
