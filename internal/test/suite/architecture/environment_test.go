package architecture

import (
	"slices"
	"strings"
	"testing"
)

// environmentReaders lists the packages that read DISTLOCK_ or proxy variables, or provide a binary that does.
var environmentReaders = []string{"client", "internal/enclosing", "internal/fallback", "internal/server/issuers", "internal/test/kit/build"}

// readsEnvironment reports whether a package is one of environmentReaders, or depends on one.
func readsEnvironment(path string, imports map[string][]string) bool {
	if slices.Contains(environmentReaders, strings.TrimPrefix(path, module+"/")) {
		return true
	}
	return slices.ContainsFunc(imports[path], func(imported string) bool { return readsEnvironment(imported, imports) })
}

// TestEnvironmentIsCleaned checks that the developer's variables cannot change the result of a test.
func TestEnvironmentIsCleaned(t *testing.T) {
	imports := make(map[string][]string)
	for _, p := range listPackages(t) {
		imports[p.ImportPath] = p.Imports
	}
	for _, p := range listPackages(t) {
		testImports := slices.Concat(p.TestImports, p.XTestImports)
		if len(testImports) == 0 || slices.Contains(testImports, module+"/internal/test/kit/testenv") {
			continue
		}
		linked := append(testImports, p.ImportPath)
		if slices.ContainsFunc(linked, func(path string) bool { return readsEnvironment(path, imports) }) {
			t.Errorf("the tests of %s depend on the developer's environment; call testenv.Clean from an init function", p.ImportPath)
		}
	}
}
