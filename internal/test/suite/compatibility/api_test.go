//go:build promises

package compatibility

import (
	"fmt"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"

	"github.com/distlock/distlock/internal/test/kit/build"
)

const (
	module = "github.com/distlock/distlock/"
	differ = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f"
)

// TestAPIOfReleases checks that a program written for a release compiles and runs with this
// build. The only exceptions are the apidiff findings listed in testdata/RELEASE.txt.
func TestAPIOfReleases(t *testing.T) {
	t.Parallel()
	tools := t.TempDir()
	run(t, ".", "env", "GOBIN="+tools, "go", "install", differ)
	apidiff := filepath.Join(tools, "apidiff")
	for _, release := range testedSince(build.First) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			tree := build.CheckOut(t, release)
			loaded, err := packages.Load(&packages.Config{Dir: tree, Mode: packages.NeedName | packages.NeedTypes}, "./client", "./client/clienttest", "./fence/...")
			if err != nil {
				t.Fatal(err)
			}
			var changes strings.Builder
			var public []*types.Package
			for _, p := range loaded {
				if len(p.Errors) > 0 {
					t.Fatal(p.Errors)
				}
				if strings.Contains(p.PkgPath, "/internal/") {
					continue
				}
				public = append(public, p.Types)
				name := strings.TrimPrefix(p.PkgPath, module)
				file := strings.ReplaceAll(name, "/", "-") + ".api"
				before, now := filepath.Join(tree, file), filepath.Join(tools, file)
				exportAPI(t, apidiff, tree, p.PkgPath, before)
				exportAPI(t, apidiff, ".", p.PkgPath, now)
				for line := range strings.Lines(run(t, ".", apidiff, "-incompatible", before, now)) {
					fmt.Fprintf(&changes, "%s: %s", name, strings.TrimPrefix(line, "- "))
				}
			}
			listed, err := os.ReadFile(filepath.Join("testdata", release+".txt"))
			if err != nil && !os.IsNotExist(err) {
				t.Fatal(err)
			}
			allowed := regexp.MustCompile(`(?m)^(#.*)?\n`).ReplaceAllString(string(listed), "")
			if changes.String() != allowed {
				t.Errorf("apidiff reports:\n%s\nand testdata/%s.txt has:\n%s", &changes, release, allowed)
			}
			main := filepath.Join(t.TempDir(), "main.go")
			if err := os.WriteFile(main, []byte(programUsingAllNames(public, allowed)), 0o600); err != nil {
				t.Fatal(err)
			}
			t.Log(run(t, ".", "go", "run", main))
		})
	}
}

// exportAPI writes the API of a package in the module at dir to file, unless that exists.
func exportAPI(t *testing.T, apidiff, dir, pkg, file string) {
	t.Helper()
	cache.Lock()
	defer cache.Unlock()
	if _, err := os.Stat(file); err != nil {
		run(t, dir, apidiff, "-w", file, pkg)
	}
}

// TestTypeScriptAPIOfReleases checks that the tests of a release's TypeScript client, which use
// only its public API, compile against the current source.
func TestTypeScriptAPIOfReleases(t *testing.T) {
	t.Parallel()
	source, err := filepath.Abs(root + "/client/typescript/src")
	if err != nil {
		t.Fatal(err)
	}
	config := fmt.Sprintf(`{
		"extends": "./test/tsconfig.json",
		"compilerOptions": {"noEmit": true, "incremental": true, "rootDir": "/", "lib": ["es2023", "esnext.disposable"], "paths": {"@distlock/client": [%q]}},
		"include": ["test", %q]
	}`, filepath.Join(source, "index.ts"), filepath.Join(source, "*.d.ts"))
	for _, release := range testedSince(build.FirstTypeScript) {
		dir := buildTypeScript(t, release)
		if err := os.WriteFile(filepath.Join(dir, "current.json"), []byte(config), 0o600); err != nil {
			t.Fatal(err)
		}
		run(t, dir, "node_modules/.bin/tsc", "-p", "current.json")
	}
}

// TestPythonAPIOfReleases checks that no public name, member or parameter was removed.
func TestPythonAPIOfReleases(t *testing.T) {
	t.Parallel()
	api := func(tree string) string {
		return run(t, ".", "env", "PYTHONPATH="+filepath.Join(tree, "client/python/src"), "/usr/bin/python3", "testdata/api.py")
	}
	now := api(root)
	for _, release := range build.Since(build.FirstPython) {
		checkNothingRemoved(t, release.Commit, api(build.CheckOut(t, release.Commit)), now)
	}
}

// TestJavaAPIOfReleases checks that every public class still has its members, with the same signatures.
func TestJavaAPIOfReleases(t *testing.T) {
	if !full {
		return // Maven is too slow for every change
	}
	t.Parallel()
	api := func(tree string) string {
		return run(t, filepath.Join(tree, "client", "java"), "sh", "-ec", `
			mvn -B -ntp -q compile >&2
			find */target/classes -name '*.class' ! -name '*-info.class' -exec javap -protected {} + |
			awk '/{$/ { class = ""; if ($1 == "public") for (i = 2; !class; i++) if ($i ~ /\./) class = $i } /^  / && class { print class $0 }'`)
	}
	now := api(root)
	for _, release := range testedSince(build.FirstJava) {
		checkNothingRemoved(t, release, api(build.CheckOut(t, release)), now)
	}
}

// programUsingAllNames returns a program that uses every exported name, field and method of the
// packages, except those that changes lists as removed.
func programUsingAllNames(public []*types.Package, changes string) string {
	var imports, uses strings.Builder
	for i, p := range public {
		fmt.Fprintf(&imports, "import p%d %q\n", i, p.Path())
		removed := func(name string) bool {
			return strings.Contains("\n"+changes, "\n"+strings.TrimPrefix(p.Path(), module)+": "+name+": removed\n")
		}
		use := func(name, expression string) {
			if !removed(name) {
				fmt.Fprintf(&uses, "\t\t%s,\n", fmt.Sprintf(expression, fmt.Sprintf("p%d", i)))
			}
		}
		for _, name := range p.Scope().Names() {
			o := p.Scope().Lookup(name)
			if !o.Exported() || removed(name) {
				continue
			}
			if _, isType := o.(*types.TypeName); !isType {
				use(name, "%s."+name)
				continue
			}
			typ := "%s." + name
			if n, ok := o.Type().(*types.Named); ok && n.TypeParams() != nil {
				typ += "[string]"
			}
			use(name, "new("+typ+")")
			of, shown, receiver := o.Type(), "(*"+name+")", "(*"+typ+")"
			if types.IsInterface(of) {
				shown, receiver = name, typ
			} else {
				of = types.NewPointer(of)
			}
			for m := range types.NewMethodSet(of).Methods() {
				if m.Obj().Exported() {
					use(shown+"."+m.Obj().Name(), receiver+"."+m.Obj().Name())
				}
			}
			if s, ok := o.Type().Underlying().(*types.Struct); ok {
				for f := range s.Fields() {
					if f.Exported() {
						use(name+"."+f.Name(), "new("+typ+")."+f.Name())
					}
				}
			}
		}
	}
	return fmt.Sprintf("package main\n\nimport \"fmt\"\n%s\nfunc main() {\n\tfmt.Println(len([]any{\n%s\t}), \"names\")\n}\n", &imports, &uses)
}
