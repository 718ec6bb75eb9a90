//go:build dependency

package dependency

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// pipRequirement names a pip that runs on every supported Python, because all environments share it.
const pipRequirement = "pip==25.3"

// pythonEnv hides the user's modules from the tools, and lets them cache their bytecode.
var pythonEnv = []string{"PYTHONPATH=", "PYTHONDONTWRITEBYTECODE="}

const pythonProgram = `
import sys
import distlock

with distlock.Client(sys.argv[1]) as client, client.lock(sys.argv[2]) as lock:
    print("token", lock.token)
`

// testPython installs the client from each source on the oldest and the newest Python.
func testPython(t *testing.T, repo repository, endpoint string) {
	clone, dist := t.TempDir(), t.TempDir()
	run(t, "", nil, "git", "clone", "-q", repo.url, clone)
	project := filepath.Join(clone, "client", "python")
	pyproject := read(t, project, "pyproject.toml")
	pythons := findPythons(t, pyproject)
	tools, wheelhouse := prepareTools(t, repo, pyproject, pythons)

	// build makes the sdist, then the wheel from it. Warnings go to its standard error.
	log := run(t, project, pythonEnv, "sh", "-c", `"$1" -m build --no-isolation --outdir "$2" 2>&1`, "sh", tools, dist)
	if strings.Contains(log, "deprecated") {
		t.Errorf("the build reported a deprecation:\n%s", log)
	}
	sources := map[string]string{
		"wheel": globOne(t, dist, "distlock_py-*-py3-none-any.whl"),
		"sdist": globOne(t, dist, "distlock_py-*.tar.gz"),
		"git":   "git+" + repo.url + "#subdirectory=client/python",
	}
	files := strings.Split(run(t, filepath.Join(project, "src"), nil, "git", "ls-files"), "\n")

	for _, python := range pythons {
		for kind, source := range sources {
			t.Run(fmt.Sprintf("3.%d/%s", python.minor, kind), func(t *testing.T) {
				t.Parallel()
				venv := t.TempDir()
				run(t, venv, nil, python.path, "-m", "venv", "--without-pip", ".")
				run(t, venv, pythonEnv, tools, "-m", "pip", "--python", venv, "install",
					"--no-compile", "--no-cache-dir", "--no-index", "--find-links", wheelhouse, source)
				checkToken(t, run(t, venv, nil, filepath.Join(venv, "bin", "python"), "-I", "-c", pythonProgram, endpoint, t.Name()))

				installed := globOne(t, venv, "lib/*/site-packages")
				for _, file := range files {
					if read(t, installed, file) != read(t, project, "src", file) {
						t.Errorf("the installed %s differs from its source", file)
					}
				}
				if read(t, globOne(t, installed, "distlock_py-*.dist-info/licenses/LICENSE")) != read(t, clone, "LICENSE") {
					t.Error("the installed license differs from the repository's; copy LICENSE to client/python")
				}
			})
		}
	}
}

// interpreter is an installed Python 3.
type interpreter struct {
	minor int
	path  string
}

// findPythons returns the oldest and the newest supported Python among pyenv's versions and on the
// PATH. It returns one interpreter if they have the same version.
func findPythons(t *testing.T, pyproject string) []interpreter {
	minimum, err := strconv.Atoi(submatch(t, pyproject, `requires-python = ">=3\.(\d+)"`))
	if err != nil {
		t.Fatal(err)
	}
	pyenv := cmp.Or(os.Getenv("PYENV_ROOT"), filepath.Join(os.Getenv("HOME"), ".pyenv"))
	dirs, _ := filepath.Glob(filepath.Join(pyenv, "versions", "*", "bin"))
	var found []interpreter
	for _, dir := range append(dirs, filepath.SplitList(os.Getenv("PATH"))...) {
		paths, _ := filepath.Glob(filepath.Join(dir, "python3.*"))
		for _, path := range paths {
			minor, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(path), "python3."))
			if err != nil || minor < minimum || slices.ContainsFunc(found, func(p interpreter) bool { return p.minor == minor }) {
				continue
			}
			// This skips pyenv's shims for inactive versions, and Debian's Python without python3-venv.
			if exec.CommandContext(t.Context(), path, "-c", "import ensurepip").Run() == nil {
				found = append(found, interpreter{minor, path})
			}
		}
	}
	if len(found) == 0 {
		t.Fatalf("found no Python 3.%d or later that can create a virtual environment; install python3-venv", minimum)
	}
	slices.SortFunc(found, func(a, b interpreter) int { return a.minor - b.minor })
	oldest, newest := found[0], found[len(found)-1]
	t.Logf("oldest Python: %s, newest: %s", oldest.path, newest.path)
	return slices.Compact([]interpreter{oldest, newest})
}

// prepareTools returns a Python that has pip, build and setuptools, and a directory with the wheels
// that installing the client needs. Both are cached in .tools until the requirements or the
// interpreters change.
func prepareTools(t *testing.T, repo repository, pyproject string, pythons []interpreter) (tools, wheelhouse string) {
	build, runtime := requirements(t, pyproject, "requires"), requirements(t, pyproject, "dependencies")
	dir := filepath.Join(repo.checkout, ".tools", "dependency")
	tools, wheelhouse = filepath.Join(dir, "bin", "python"), filepath.Join(dir, "wheelhouse")
	stamp, inputs := filepath.Join(dir, "inputs"), fmt.Sprintln(pipRequirement, build, runtime, pythons)
	if cached, _ := os.ReadFile(stamp); string(cached) == inputs {
		return tools, wheelhouse
	}
	run(t, "", nil, pythons[len(pythons)-1].path, "-m", "venv", "--clear", dir)
	run(t, "", pythonEnv, tools, append([]string{"-m", "pip", "install", "--no-compile", pipRequirement, "build"}, build...)...)
	for _, python := range pythons {
		download := []string{"-m", "pip", "--python", python.path, "download", "--only-binary", ":all:", "--dest", wheelhouse}
		run(t, "", pythonEnv, tools, slices.Concat(download, build, runtime)...)
	}
	write(t, stamp, inputs)
	return tools, wheelhouse
}

// requirements returns a one-line list of strings from pyproject.toml.
func requirements(t *testing.T, pyproject, key string) []string {
	var list []string
	if err := json.Unmarshal([]byte(submatch(t, pyproject, `(?m)^`+key+` = (\[.*\])$`)), &list); err != nil {
		t.Fatalf("%s in pyproject.toml: %v", key, err)
	}
	return list
}

func submatch(t *testing.T, pyproject, pattern string) string {
	t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(pyproject)
	if m == nil {
		t.Fatalf("nothing in pyproject.toml matches %s", pattern)
	}
	return m[1]
}

// globOne returns the only path in dir that matches pattern.
func globOne(t *testing.T, dir, pattern string) string {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, pattern))
	if len(paths) != 1 {
		t.Fatalf("%s in %s matches %q, want one path", pattern, dir, paths)
	}
	return paths[0]
}
