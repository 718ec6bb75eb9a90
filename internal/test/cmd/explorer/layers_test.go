package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	fuzz      = regexp.MustCompile(`(?m)^func (Fuzz\w+)\(`)
	testFunc  = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	inCommand = regexp.MustCompile(`^go test -tags full \./(\S+) -(?:run|fuzz) '\^\(?([\w|]+)\)?\$'`)
	onlyFuzz  = regexp.MustCompile(`-run '\^\$' `)
)

// TestLayersAreComplete checks that every layer names existing tests and that every fuzz test
// has a layer.
func TestLayersAreComplete(t *testing.T) {
	root := filepath.Join("..", "..", "..", "..")
	functions := make(map[string]bool) // "dir TestName"
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() && strings.HasPrefix(d.Name(), ".") && path != root {
			return fs.SkipDir
		}
		if d.IsDir() || !strings.HasSuffix(path, "_test.go") {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		dir, _ := filepath.Rel(root, filepath.Dir(path))
		for _, f := range append(fuzz.FindAllSubmatch(text, -1), testFunc.FindAllSubmatch(text, -1)...) {
			functions[filepath.ToSlash(dir)+" "+string(f[1])] = true
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	layered := make(map[string]bool)
	for _, l := range layers {
		if !strings.HasPrefix(l.command, "go test ") {
			continue
		}
		m := inCommand.FindStringSubmatch(onlyFuzz.ReplaceAllString(l.command, ""))
		if m == nil {
			t.Errorf("layer %s: cannot parse %q", l.name, l.command)
			continue
		}
		for _, name := range strings.Split(m[2], "|") {
			layered[m[1]+" "+name] = true
			if !functions[m[1]+" "+name] {
				t.Errorf("layer %s: there is no %s in %s", l.name, name, m[1])
			}
		}
	}
	for f := range functions {
		if _, name, _ := strings.Cut(f, " "); strings.HasPrefix(name, "Fuzz") && !layered[f] {
			t.Errorf("no layer runs %s", f)
		}
	}
}
