// Command typecheck type-checks this module's packages and tests for other operating systems.
// It works from source, which is faster than `go vet` with GOOS: that would first compile the
// standard library and all dependencies for each system.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	for _, system := range os.Args[1:] {
		if err := check(system); err != nil {
			fmt.Fprintf(os.Stderr, "GOOS=%s: %v\n", system, err)
			os.Exit(1)
		}
	}
}

// check checks the packages in and below the working directory.
func check(system string) error {
	root, err := os.Getwd()
	if err != nil {
		return err
	}
	list, err := packages.Load(&packages.Config{
		Mode:       packages.NeedName | packages.NeedImports | packages.NeedDeps | packages.NeedTypes,
		Env:        append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0"),
		Tests:      true,
		BuildFlags: []string{"-tags=full,lint"},
		ParseFile: func(files *token.FileSet, name string, source []byte) (*ast.File, error) {
			file, err := parser.ParseFile(files, name, source, parser.ParseComments|parser.SkipObjectResolution)
			if err == nil && !strings.HasPrefix(name, root+string(filepath.Separator)) {
				dropBodies(file)
			}
			return file, err
		},
	}, "./...")
	if err != nil {
		return err
	}
	// The dependencies' errors are ignored, because dropBodies causes some.
	found := 0
	for _, p := range list {
		if strings.HasSuffix(p.PkgPath, ".test") { // a generated main package, whose file is outside the module
			continue
		}
		for _, err := range p.Errors {
			fmt.Fprintln(os.Stderr, err)
			found++
		}
	}
	if found > 0 {
		return fmt.Errorf("%d errors", found)
	}
	return nil
}

// dropBodies leaves only the declarations, which is all that importers need.
func dropBodies(file *ast.File) {
	for _, declaration := range file.Decls {
		if function, ok := declaration.(*ast.FuncDecl); ok {
			function.Body = nil
		}
	}
}
