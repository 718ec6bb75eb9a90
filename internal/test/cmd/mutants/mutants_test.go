//go:build unix

package main

import (
	"go/parser"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

const root = "../../../.."

type imports map[string]*packages.Package

func (i imports) Import(path string) (*types.Package, error) {
	if path == "unsafe" {
		return types.Unsafe, nil
	}
	return i[path].Types, nil
}

// TestMutantsCompile checks that each bug can be planted and still compiles, so that only a test
// can catch it.
func TestMutantsCompile(t *testing.T) {
	all, err := sources(root)
	if err != nil {
		t.Fatal(err)
	}
	list, err := packages.Load(&packages.Config{
		Dir:  root,
		Mode: packages.NeedName | packages.NeedCompiledGoFiles | packages.NeedImports | packages.NeedTypes | packages.NeedSyntax | packages.NeedTypesSizes,
	}, "./...")
	if err != nil || packages.PrintErrors(list) > 0 {
		t.Fatal("failed to load the packages: ", err)
	}
	seen := make(map[string]bool)
	for _, m := range mutants {
		if seen[m.name] {
			t.Errorf("%s: two bugs have this name", m.name)
		}
		seen[m.name] = true
		path, text, err := m.mutate(all)
		if err != nil {
			t.Errorf("%s: %v", m.name, err)
			continue
		}
		p := list[slices.IndexFunc(list, func(p *packages.Package) bool { return slices.Contains(p.CompiledGoFiles, path) })]
		files := slices.Clone(p.Syntax)
		at := slices.Index(p.CompiledGoFiles, path)
		if files[at], err = parser.ParseFile(p.Fset, path, text, parser.SkipObjectResolution); err == nil {
			_, err = (&types.Config{Importer: imports(p.Imports), Sizes: p.TypesSizes}).Check(p.PkgPath, p.Fset, files, nil)
		}
		if err != nil {
			t.Errorf("%s: %v", m.name, err)
		}
	}
}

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
