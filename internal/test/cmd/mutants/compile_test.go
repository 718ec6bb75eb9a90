//go:build lint && unix

package main

import (
	"go/parser"
	"go/types"
	"slices"
	"testing"

	"golang.org/x/tools/go/packages"
)

type imports map[string]*packages.Package

func (i imports) Import(path string) (*types.Package, error) {
	if path == "unsafe" {
		return types.Unsafe, nil
	}
	return i[path].Types, nil
}

// TestMutantsCompile checks that each bug can be planted and still compiles, so that only a test
// can catch it. `make lint` runs it.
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
