//go:build full && linux

// Package manual tests the README and the manual. It runs every command in their ```console
// blocks against real servers, and compares the output with what the page shows. It also compiles
// their Go programs, and checks that the reference pages are complete.
//
// Each section (a level-two heading) runs as a session with its own directory and loopback
// address, so that sections can run in parallel. A session starts with a server already running,
// except for the README followed by Getting started, which are one session and start their own.
// A block may name its terminal, and blocks with the same terminal share a shell:
//
//	```console terminal-2
//	$ distlock lock get demo
//	demo: free
//	```
//
// If the opening fence contains the word "waits", the block's last command is left running. A
// later block for that terminal can begin with the rest of the command's output.
//
// A named Go block, such as ```go lead, is built as a command with that name. The page's
// "go install ./lead" only checks that the command exists, and "go run ./lead" runs it.
//
// Output must match exactly, except for values that vary between runs, such as times, durations,
// addresses and versions. The shell's job messages, such as "[1] 4242", are ignored, and a line
// of three dots matches any number of lines. Tokens, lease IDs and holders vary too, but a session
// must show each of them as the same value in every step, and different ones as different values.
//
// docs/recipes.md needs other tools, so `make recipes` tests it separately; see recipes_test.go.
//
// Run the suite with `make test-manual`, which sets the build tag full.
// The only time limit is `go test -timeout`, whose report names the line that is still running.
//
// If any output on a page is outdated, -rewrite replaces all of that page's output with that of
// one run. It leaves the other pages alone. Add -run TestDocs/PAGE or -run TestFirstSteps to select pages:
//
//	go test -tags full ./internal/test/suite/manual -rewrite
package manual

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/kit/proctest"
	"github.com/distlock/distlock/internal/test/kit/testenv"
)

var rewrite = flag.Bool("rewrite", false, "replace the output shown in the docs with the actual output")

var (
	repository string // the repository's root directory
	binaries   string // the directory that holds distlock and the docs' Go programs
	documents  []*document
)

func TestMain(m *testing.M) {
	flag.Parse()
	proctest.DefaultSignals()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	// Sections mostly wait for their servers, so run more of them in parallel than by default.
	if flag.Lookup("test.parallel").Value.String() == strconv.Itoa(runtime.GOMAXPROCS(0)) {
		flag.Set("test.parallel", strconv.Itoa(4*runtime.GOMAXPROCS(0)))
	}
	var err error
	if repository, err = filepath.Abs("../../../.."); err != nil {
		panic(err)
	}
	if binaries, err = os.MkdirTemp("", "distlock-docs"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(binaries)
	if documents, err = load(); err == nil {
		err = buildPrograms()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// load parses the README and the pages in docs/.
func load() ([]*document, error) {
	files, err := filepath.Glob(filepath.Join(repository, "docs", "*.md"))
	if err != nil {
		return nil, err
	}
	var all []*document
	for _, file := range append([]string{filepath.Join(repository, "README.md")}, files...) {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		d := &document{file: file, name: strings.TrimSuffix(filepath.Base(file), ".md"), lines: strings.Split(string(text), "\n")}
		if d.sections, err = parse(d.lines); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, d)
	}
	return all, nil
}

// buildPrograms compiles distlock and the Go programs in the docs. An overlay places the programs inside
// the module, so that they can import its packages without adding files to the working tree.
// Compiler errors refer to the line in the document.
func buildPrograms() error {
	if _, err := build.Distlock(binaries); err != nil {
		return err
	}
	sources, err := os.MkdirTemp("", "distlock-programs")
	if err != nil {
		return err
	}
	defer os.RemoveAll(sources)
	replace, args := make(map[string]string), []string{}
	for _, d := range documents {
		for b := range d.programs() {
			if strings.Contains(strings.Join(b.text, "\n"), `"k8s.io/`) {
				continue // internal/test/suite/kubernetes builds it, in a module that has those libraries
			}
			name := b.terminal
			if name == "" {
				name = fmt.Sprintf("%s-%d", d.name, b.line)
			}
			source := filepath.Join(sources, name+".go")
			text := fmt.Sprintf("//line %s:%d\n%s\n", d.file, b.line+1, relaxTimings.Replace(strings.Join(b.text, "\n")))
			if err := os.WriteFile(source, []byte(text), 0o600); err != nil {
				return err
			}
			replace[filepath.Join(repository, "internal", "test", "suite", "manual", "shown", name, "main.go")] = source
			args = append(args, "./internal/test/suite/manual/shown/"+name)
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	file := filepath.Join(sources, "overlay.json")
	if err := os.WriteFile(file, overlay, 0o600); err != nil {
		return err
	}
	cmd := exec.Command("go", append([]string{"build", "-overlay", file, "-o", binaries + "/"}, args...)...)
	cmd.Dir = repository
	cmd.Env = append(cmd.Environ(), testenv.Proxies()...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go build: %w\n%s", err, out)
	}
	// Sessions run go commands with a different HOME, so pin the settings that depend on it.
	for _, name := range []string{"GOCACHE", "GOMODCACHE", "GOFLAGS", "GOPATH"} {
		value, err := exec.Command("go", "env", name).Output()
		if err != nil {
			return err
		}
		os.Setenv(name, strings.TrimSpace(string(value)))
	}
	return nil
}

// firstSteps are the pages that a new user follows in this order, in one directory.
var firstSteps = []string{"README", "getting-started"}

func TestFirstSteps(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	for _, name := range firstSteps {
		d := documents[slices.IndexFunc(documents, func(d *document) bool { return d.name == name })]
		if *rewrite {
			t.Cleanup(func() { d.save(t) })
		}
		for _, section := range d.sections {
			if !s.run(t, d, section.consoleBlocks()) {
				return
			}
		}
		s.terminal("").step(step{command: "kill -TERM $!; wait $!"}) // the reader stops the server
	}
}

func TestDocs(t *testing.T) {
	build.TrackSources()
	t.Parallel()
	commands, unused := 0, maps.Clone(postconditions)
	for _, d := range documents {
		if !slices.Contains(firstSteps, d.name) {
			t.Run(d.name, d.testSections)
		}
		for _, s := range d.sections {
			for _, b := range s.blocks {
				commands += len(b.steps)
				for _, s := range b.steps {
					delete(unused, s.command)
				}
			}
		}
	}
	if commands < 20 || len(unused) > 0 {
		t.Errorf("found %d commands in the docs, want at least 20; unused postconditions: %q", commands, slices.Collect(maps.Keys(unused)))
	}
}

// testSections runs each section in its own session.
func (d *document) testSections(t *testing.T) {
	t.Parallel()
	if *rewrite {
		t.Cleanup(func() { d.save(t) })
	}
	for _, section := range d.sections {
		if blocks := section.consoleBlocks(); len(blocks) > 0 {
			t.Run(section.title, func(t *testing.T) {
				t.Parallel()
				s := newSession(t)
				s.startServer()
				s.run(t, d, blocks)
			})
		}
	}
}

// read returns the contents of a file, given its path in the repository.
func read(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(append([]string{repository}, path...)...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
