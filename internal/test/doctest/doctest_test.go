//go:build linux

// Package doctest tests the README and the manual. It runs every command in their ```console
// blocks against real servers, and compares the output with what the page shows. It also compiles
// their Go programs, and checks that the reference pages are complete.
//
// Each section (a level-two heading) runs as a session with its own directory and loopback
// address, so that sections can run in parallel. A session starts with a server already running,
// except in the README and Getting started, which start their own. A block may name its terminal,
// and blocks with the same terminal share a shell:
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
// "go install ./lead" only checks that the command exists.
//
// Output must match exactly, except for values that vary between runs, such as times, durations,
// addresses and versions. The shell's job messages, such as "[1] 4242", are ignored, and a line
// of three dots matches any number of lines.
//
// The only time limit is `go test -timeout`, whose report names the line that is still running.
//
// To replace the output in the pages with the actual output, run:
//
//	go test ./internal/test/doctest -rewrite
package doctest

import (
	"bufio"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"go/format"
	"iter"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

var rewrite = flag.Bool("rewrite", false, "replace the output shown in the docs with the actual output")

var (
	repository string // the repository's root directory
	binaries   string // the directory that holds distlock and the docs' Go programs
	documents  []*document
)

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	// Sections mostly wait for their servers, so run more of them in parallel than by default.
	if flag.Lookup("test.parallel").Value.String() == strconv.Itoa(runtime.GOMAXPROCS(0)) {
		flag.Set("test.parallel", strconv.Itoa(4*runtime.GOMAXPROCS(0)))
	}
	var err error
	if repository, err = filepath.Abs("../../.."); err != nil {
		panic(err)
	}
	if binaries, err = os.MkdirTemp("", "distlock-docs"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(binaries)
	os.Setenv("CGO_ENABLED", "0") // match `make build`, even when these tests use cgo for the race detector
	if documents, err = load(); err == nil {
		err = build()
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
	for _, file := range append([]string{filepath.Join(repository, "README.md")}, files...) { // the README is slowest, so start it first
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

// build compiles distlock and the Go programs in the docs. An overlay places the programs inside
// the module, so that they can import its packages without adding files to the working tree.
// Compiler errors refer to the line in the document.
func build() error {
	sources, err := os.MkdirTemp("", "distlock-programs")
	if err != nil {
		return err
	}
	defer os.RemoveAll(sources)
	replace, args := make(map[string]string), []string{"./cmd/distlock"}
	for _, d := range documents {
		for b := range d.programs() {
			name := b.terminal
			if name == "" {
				name = fmt.Sprintf("%s-%d", d.name, b.line)
			}
			source := filepath.Join(sources, name+".go")
			text := fmt.Sprintf("//line %s:%d\n%s\n", d.file, b.line+1, relaxTimings.Replace(strings.Join(b.text, "\n")))
			if err := os.WriteFile(source, []byte(text), 0o600); err != nil {
				return err
			}
			replace[filepath.Join(repository, "internal", "test", "doctest", "shown", name, "main.go")] = source
			args = append(args, "./internal/test/doctest/shown/"+name)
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

// step is a command and the output that the docs show for it.
type step struct {
	command string // empty for further output from a command that was left running
	output  []string
	line    int // zero-based index of the first output line
	waits   bool
}

// block is a fenced code block.
type block struct {
	language string
	terminal string
	waits    bool // its last command is left running
	text     []string
	line     int // zero-based index of the first line after the opening fence
	steps    []step
}

// section holds the blocks under one level-two heading. They run in one session.
type section struct {
	title  string
	blocks []block
}

// parse splits a document into sections and blocks.
func parse(lines []string) (sections []section, err error) {
	sections = []section{{title: "top"}}
	var in *block
	for i, line := range lines {
		fence, isFence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case in == nil && isFence:
			in = &block{line: i + 1}
			for n, word := range strings.Fields(fence) {
				switch {
				case n == 0:
					in.language = word
				case word == "waits":
					in.waits = true
				default:
					in.terminal = word
				}
			}
		case isFence:
			if in.language == "console" {
				if err := in.split(); err != nil {
					return nil, err
				}
			}
			s := &sections[len(sections)-1]
			s.blocks = append(s.blocks, *in)
			in = nil
		case in != nil:
			in.text = append(in.text, line)
		case strings.HasPrefix(line, "## "):
			sections = append(sections, section{title: line[3:]})
		}
	}
	if in != nil {
		return nil, fmt.Errorf("line %d: code block has no closing fence", in.line)
	}
	return sections, nil
}

// split divides a console block into steps.
func (b *block) split() error {
	for i, line := range b.text {
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			b.steps = append(b.steps, step{command: command, line: b.line + i + 1})
			continue
		}
		if len(b.steps) == 0 {
			b.steps = append(b.steps, step{line: b.line + i})
		}
		s := &b.steps[len(b.steps)-1]
		if more, ok := strings.CutPrefix(line, "> "); ok && len(s.output) == 0 && s.command != "" {
			s.command += "\n" + more
			s.line++
			continue
		}
		s.output = append(s.output, line)
	}
	if len(b.steps) == 0 {
		return fmt.Errorf("line %d: console block is empty", b.line)
	}
	b.steps[len(b.steps)-1].waits = b.waits
	return nil
}

func TestDocs(t *testing.T) {
	commands, unused := 0, maps.Clone(postconditions)
	for _, d := range documents {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			if *rewrite {
				t.Cleanup(func() { d.save(t) })
			}
			for _, s := range d.sections {
				console := slices.DeleteFunc(slices.Clone(s.blocks), func(b block) bool { return b.language != "console" })
				if len(console) > 0 {
					t.Run(s.title, func(t *testing.T) { t.Parallel(); d.session(t, console) })
				}
			}
		})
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

// TestProgramsAreFormatted checks that the Go programs in the docs are formatted with gofmt.
// build has already checked that they compile.
func TestProgramsAreFormatted(t *testing.T) {
	for _, d := range documents {
		for b := range d.programs() {
			text := strings.Join(b.text, "\n") + "\n"
			if formatted, err := format.Source([]byte(text)); err != nil || string(formatted) != text {
				t.Errorf("%s:%d is not formatted: %v", d.file, b.line, err)
			}
		}
	}
}

// TestFlagsAreDocumented checks that docs/configuration.md lists every server flag.
func TestFlagsAreDocumented(t *testing.T) {
	help, err := exec.Command(filepath.Join(binaries, "distlock"), "serve", "--help").Output()
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(repository, "docs", "configuration.md"))
	if err != nil {
		t.Fatal(err)
	}
	flags := regexp.MustCompile(`(?m)^\s+(?:-\w, )?--([a-z-]+)`).FindAllStringSubmatch(string(help), -1)
	for _, f := range flags {
		switch name := f[1]; name {
		case "help", "version", "no-version", "install-completion", "show-completion":
		default:
			if !strings.Contains(string(text), "`--"+name+"`") {
				t.Errorf("docs/configuration.md does not mention --%s", name)
			}
		}
	}
	if len(flags) < 10 {
		t.Errorf("serve --help shows only %d flags:\n%s", len(flags), help)
	}
}

// TestMetricsAreDocumented checks that docs/monitoring.md lists every metric.
func TestMetricsAreDocumented(t *testing.T) {
	code, text := read(t, "internal", "metrics", "metrics.go"), read(t, "docs", "monitoring.md")
	names := regexp.MustCompile(`(?:counter|histogram|desc)\("(\w+)", "|Name: "distlock_(\w+)"`).FindAllStringSubmatch(code, -1)
	for _, m := range names {
		if name := "`distlock_" + m[1] + m[2]; !strings.Contains(text, name) {
			t.Errorf("docs/monitoring.md does not mention %s`", name)
		}
	}
	if len(names) < 15 {
		t.Errorf("only %d metrics were found", len(names))
	}
}

// TestMethodsAreDocumented checks that docs/api.md lists every RPC method.
func TestMethodsAreDocumented(t *testing.T) {
	text := read(t, "docs", "api.md")
	methods := 0
	for _, file := range []string{"distlock.proto", "stream.proto"} {
		service := ""
		for _, line := range strings.Split(read(t, "proto", "distlock", "v1", file), "\n") {
			if m := regexp.MustCompile(`^service (\w+)`).FindStringSubmatch(line); m != nil {
				service = m[1]
			}
			m := regexp.MustCompile(`^  rpc (\w+)\(`).FindStringSubmatch(line)
			if m == nil {
				continue
			}
			methods++
			row := regexp.MustCompile("(?m)^\\| `" + service + "\\.[^|]*`(?:" + service + "\\.)?" + m[1] + "`|^\\| `" + service + "\\." + m[1] + "`")
			if !row.MatchString(text) {
				t.Errorf("docs/api.md does not mention %s.%s", service, m[1])
			}
		}
	}
	if methods < 15 {
		t.Errorf("only %d methods were found", methods)
	}
}

// TestStatusFieldsAreDocumented checks that docs/security.md lists every field that Status
// exposes to any caller.
func TestStatusFieldsAreDocumented(t *testing.T) {
	_, section, found := strings.Cut(read(t, "docs", "security.md"), "\n### What anyone can see\n")
	if !found {
		t.Fatal("docs/security.md has no section \"What anyone can see\"")
	}
	section, _, _ = strings.Cut(section, "\n## ")
	proto := read(t, "proto", "distlock", "v1", "distlock.proto")
	for _, message := range []string{"StatusResponse", "Member", "Term", "Restored"} {
		body := regexp.MustCompile(`(?s)\nmessage ` + message + ` \{\n(.*?)\n\}`).FindStringSubmatch(proto)
		if body == nil {
			t.Fatalf("message %s was not found", message)
		}
		for _, field := range regexp.MustCompile(`(?m)^  [\w. ]+ (\w+) = \d+;`).FindAllStringSubmatch(body[1], -1) {
			name := regexp.MustCompile(`_.`).ReplaceAllStringFunc(field[1], func(s string) string { return strings.ToUpper(s[1:]) })
			if !strings.Contains(section, "`"+name+"`") {
				t.Errorf("docs/security.md does not mention %s.%s", message, name)
			}
		}
	}
}

// TestLevelsAreDocumented checks that the table of feature levels in docs/cluster.md ends with
// the newest level.
func TestLevelsAreDocumented(t *testing.T) {
	newest := regexp.MustCompile(`NewestLevel Level = (\d+)`).FindStringSubmatch(read(t, "lease", "machine", "level.go"))
	if newest == nil {
		t.Fatal("the newest level was not found")
	}
	_, table, _ := strings.Cut(read(t, "docs", "cluster.md"), "\n| Level | What it added |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	if rows := strings.Split(table, "\n"); !strings.HasPrefix(rows[len(rows)-1], "| "+newest[1]+" | ") {
		t.Errorf("the table in docs/cluster.md does not end with level %s: %q", newest[1], rows[len(rows)-1])
	}
}

// TestContributingReferencesExist checks that every file, test and make target mentioned in
// docs/contributing.md exists.
func TestContributingReferencesExist(t *testing.T) {
	text := read(t, "docs", "contributing.md")
	names := regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(text, -1)
	targets, tests := read(t, "Makefile"), 0
	for _, m := range names {
		switch name := m[1]; {
		case strings.HasPrefix(name, "make "):
			if target := strings.Fields(name)[1]; !strings.Contains(targets, "\n"+target+":") {
				t.Errorf("make target %s does not exist", target)
			}
		case strings.HasPrefix(name, "Test"):
			tests++
			out, err := exec.Command("git", "-C", repository, "grep", "-l", "func "+name+"(").Output()
			if err != nil || len(out) == 0 {
				t.Errorf("test %s does not exist", name)
			}
		case strings.Contains(name, "/") && !strings.ContainsAny(name, " *<"):
			if _, err := os.Stat(filepath.Join(repository, name)); err != nil {
				t.Errorf("%s does not exist", name)
			}
		}
	}
	if len(names) < 40 || tests < 4 {
		t.Errorf("only %d names were found, %d of them tests", len(names), tests)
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

// TestLinksResolve checks that every relative link points to an existing file and heading.
func TestLinksResolve(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)#:]+)(?:#([^)]+))?\)`)
	heading := regexp.MustCompile(`(?m)^#+ (.+)$`)
	seen := 0
	for file, text := range pages(t) {
		for _, to := range link.FindAllStringSubmatch(text, -1) {
			seen++
			target := filepath.Join(filepath.Dir(file), to[1])
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s, which does not exist", file, to[1])
				continue
			}
			if to[2] == "" {
				continue
			}
			page, err := os.ReadFile(target)
			if err != nil {
				t.Fatal(err)
			}
			found := false
			for _, h := range heading.FindAllStringSubmatch(string(page), -1) {
				found = found || strings.ReplaceAll(strings.ToLower(h[1]), " ", "-") == to[2]
			}
			if !found {
				t.Errorf("%s links to %s#%s, but that heading does not exist", file, to[1], to[2])
			}
		}
	}
	if seen < 10 {
		t.Errorf("only %d links were found", seen)
	}
}

// pages returns the contents of the repository's Markdown documents, by path.
func pages(t *testing.T) map[string]string {
	t.Helper()
	texts := make(map[string]string)
	for _, pattern := range []string{"*.md", "docs/*.md", "*/DESIGN.md", "*/*/DESIGN.md"} {
		files, err := filepath.Glob(filepath.Join(repository, pattern))
		if err != nil || len(files) == 0 {
			t.Fatalf("%s: %v", pattern, err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			texts[file] = string(text)
		}
	}
	return texts
}

// TestTableRowsMatchHeader checks that each table row has as many cells as the header, because
// Markdown renderers drop extra cells.
func TestTableRowsMatchHeader(t *testing.T) {
	escaped, rows := regexp.MustCompile(`\\\|`), 0
	for file, text := range pages(t) {
		header := 0
		for i, line := range strings.Split(text, "\n") {
			if !strings.HasPrefix(line, "|") {
				header = 0
				continue
			}
			rows++
			cells := strings.Count(escaped.ReplaceAllString(line, ""), "|")
			if header == 0 {
				header = cells
			}
			if cells != header {
				t.Errorf("%s:%d has %d cells, but the table header has %d", file, i+1, cells-1, header-1)
			}
		}
	}
	if rows < 100 {
		t.Errorf("only %d rows were found", rows)
	}
}

// document is a parsed page, plus the edits that -rewrite will apply to it.
type document struct {
	file, name string
	lines      []string
	sections   []section

	mu    sync.Mutex
	edits []edit
}

// programs yields the document's Go blocks.
func (d *document) programs() iter.Seq[block] {
	return func(yield func(block) bool) {
		for _, s := range d.sections {
			for _, b := range s.blocks {
				if b.language == "go" && !yield(b) {
					return
				}
			}
		}
	}
}

type edit struct {
	from, to int // lines [from, to) are replaced
	text     []string
}

// save applies the edits and writes the document back to its file.
func (d *document) save(t *testing.T) {
	slices.SortFunc(d.edits, func(a, b edit) int { return a.from - b.from })
	var out []string
	at := 0
	for _, e := range d.edits {
		out = append(append(out, d.lines[at:e.from]...), e.text...)
		at = e.to
	}
	out = append(out, d.lines[at:]...)
	if err := os.WriteFile(d.file, []byte(strings.Join(out, "\n")), 0o644); err != nil {
		t.Fatal(err)
	}
}

// session runs the blocks of a section.
func (d *document) session(t *testing.T, blocks []block) {
	dir := sessionDir(t)
	if err := os.Symlink(filepath.Join(binaries, "distlock"), filepath.Join(dir, "distlock")); err != nil {
		t.Fatal(err)
	}
	address := reserveAddress(t)
	httpAddress := address + ":50080" // for servers that the page starts
	startsServer := d.name == "README" || d.name == "getting-started"
	if !startsServer {
		httpAddress = address + ":0"
	}
	env := append(os.Environ(),
		"PATH="+binaries+":"+os.Getenv("PATH"), "HOME="+dir,
		"DISTLOCK_ADDRESS="+address, "DISTLOCK_ENDPOINTS="+address+":50051", "DISTLOCK_HTTP_ADDRESS="+httpAddress,
		// The defaults may be too short on a busy machine.
		"DISTLOCK_TTL=10m", "DISTLOCK_TIMEOUT=10m",
	)
	terminals := make(map[string]*terminal)
	open := func(name string) *terminal {
		if terminals[name] == nil {
			terminals[name] = openTerminal(t, dir, address, env)
			terminals[name].rewriting = *rewrite
		}
		return terminals[name]
	}
	if !startsServer {
		server := open("background server")
		server.enter("exec distlock --http-address "+address+":50080 --data-dir data", "")
		server.waitFor(func(lines []string) bool { return strings.Contains(strings.Join(lines, "\n"), "leading") }, nil)
	}
	for _, b := range blocks {
		term := open(b.terminal)
		for _, s := range b.steps {
			if !t.Run(fmt.Sprintf("line %d", s.line), func(t *testing.T) { d.step(t, term, s) }) {
				return
			}
		}
	}
}

// step runs a command and compares its output with the document. With -rewrite, it records an
// edit instead.
func (d *document) step(t *testing.T, term *terminal, s step) {
	term.t = t
	got, ok := term.step(s)
	if *rewrite && (ok || !s.waits) {
		if !outputMatches(s.output, got) { // keep matching output, or every run would change the timestamps
			d.mu.Lock()
			defer d.mu.Unlock()
			d.edits = append(d.edits, edit{s.line, s.line + len(s.output), userView(got)})
		}
	} else if !ok {
		t.Fatalf("%s:%d: $ %s\nprinted\n\t%s\nbut the docs show\n\t%s", d.file, s.line, s.command,
			strings.Join(userView(got), "\n\t"), strings.Join(s.output, "\n\t"))
	}
}

// sessionDir returns a temporary directory. It prefers memory if enough is free, because a disk
// can stall for seconds.
func sessionDir(t *testing.T) string {
	const memory = "/dev/shm"
	var free syscall.Statfs_t
	if err := syscall.Statfs(memory, &free); err != nil || free.Bavail*uint64(free.Bsize) < 2<<30 {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(memory, "distlock-docs")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

var lastAddress = rand.Uint32()

// reserveAddress returns a loopback address that no other section is using, in this test run or
// any other, so that the section's servers can listen on their usual ports. The address has the
// same length as 127.0.0.1, which keeps columns aligned in the output.
func reserveAddress(t *testing.T) string {
	for {
		n := 100 + atomic.AddUint32(&lastAddress, 1)%900
		address := fmt.Sprintf("127.%d.%d.%d", n/100, n/10%10, n%10)
		if l, err := net.Listen("tcp", address+":50050"); err == nil { // this port serves only as the reservation
			t.Cleanup(func() { l.Close() })
			return address
		}
	}
}

// terminal is a shell and the output of its commands.
type terminal struct {
	t       *testing.T
	stdin   *bufio.Writer
	entered int // the number of commands entered

	address   string // replaces 127.0.0.1 in commands
	rewriting bool   // the output will replace what the docs show

	mu      sync.Mutex
	lines   []string      // output that has not been compared yet
	changed chan struct{} // signals new output; has capacity 1
}

// openTerminal starts a shell in its own process group. The whole group is killed when the test
// ends.
func openTerminal(t *testing.T, dir, address string, env []string) *terminal {
	t.Helper()
	cmd := exec.Command("bash", "--norc", "--noprofile")
	cmd.Dir, cmd.Env, cmd.SysProcAttr = dir, env, &syscall.SysProcAttr{Setpgid: true}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdout, cmd.Stderr = in, in
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	in.Close()
	term := &terminal{t: t, stdin: bufio.NewWriter(stdin), address: address, changed: make(chan struct{}, 1)}
	// Make kill -9 wait until the process has exited.
	fmt.Fprintln(term.stdin, `kill() { builtin kill "$@"; local code=$?; [ "$1" != -9 ] || wait "${@:2}" 2>/dev/null; return $code; }`)
	readDone := make(chan struct{})
	go func() {
		defer close(readDone)
		defer close(term.changed)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			term.mu.Lock()
			term.lines = append(term.lines, strings.NewReplacer(dir+"/", "", address, "127.0.0.1").Replace(lines.Text()))
			term.mu.Unlock()
			select {
			case term.changed <- struct{}{}:
			default:
			}
		}
	}()
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		cmd.Wait()
		<-readDone
		out.Close()
	})
	return term
}

const endMarker = "=== end of command"

// enter sends a command to the shell without waiting for it. After the command, the shell waits
// for the postcondition, if any, prints endMarker, and restores the command's exit code in $?.
func (x *terminal) enter(command, postcondition string) {
	x.entered++
	fmt.Fprintf(x.stdin, "%s\n__code=$?; until %s; do sleep 0.1; done 2>/dev/null; printf '%s %d\\n'; (exit $__code)\n",
		command, cmp.Or(postcondition, "true"), endMarker, x.entered)
	if err := x.stdin.Flush(); err != nil {
		x.t.Fatal(err)
	}
}

// waitFor waits until ok accepts the pending output, then consumes and returns that output. It
// returns false if the shell exits or timeout fires first.
func (x *terminal) waitFor(ok func(lines []string) bool, timeout <-chan time.Time) ([]string, bool) {
	for {
		x.mu.Lock()
		lines := x.lines
		if ok(lines) {
			x.lines = nil
			x.mu.Unlock()
			return lines, true
		}
		x.mu.Unlock()
		select {
		case _, more := <-x.changed:
			if !more {
				return lines, false
			}
		case <-timeout:
			return lines, false
		}
	}
}

// step runs a command, or waits for more output from the previous one. It returns the output and
// whether it matches.
func (x *terminal) step(s step) ([]string, bool) {
	if s.command == "" {
		return x.finish(s)
	}
	command, runs := x.translate(s.command)
	if !runs {
		return s.output, true
	}
	x.enter(command, x.withAddress(postconditions[s.command]))
	return x.finish(s)
}

// finish waits for a command to exit, unless it is left running, and collects the output of the
// command and its background jobs.
func (x *terminal) finish(s step) ([]string, bool) {
	var matched bool
	decided := func(printed []string) bool {
		if !strings.Contains(strings.Join(s.output, "\n"), waitingForLock) { // a slow machine may print this notice where the docs do not
			printed = slices.DeleteFunc(slices.Clone(printed), func(line string) bool { return strings.HasPrefix(line, waitingForLock) })
		}
		matched = x.matches(s, printed)
		return matched || !x.rewriting && !mayStillMatch(significant(s.output), significant(printed))
	}
	end := fmt.Sprintf("%s %d", endMarker, x.entered)
	background := strings.HasSuffix(s.command, "&")
	if !s.waits {
		var before []string
		ended := func(lines []string) bool {
			for i, line := range lines {
				if text, found := strings.CutSuffix(line, end); found {
					before = lines[:i:i]
					if text != "" {
						before = append(before, text)
					}
					before = append(before, lines[i+1:]...)
					return true
				}
			}
			return false
		}
		lines, ok := x.waitFor(ended, nil)
		if !ok {
			return lines, false
		}
		if decided(before); matched || !background {
			return before, matched
		}
		x.mu.Lock()
		x.lines = append(before, x.lines...)
		x.mu.Unlock()
	}
	var timeout <-chan time.Time
	if x.rewriting { // outdated docs may show more lines than the command prints
		timeout = time.After(time.Minute)
	}
	lines, _ := x.waitFor(decided, timeout)
	return lines, matched
}

// mayStillMatch reports whether the output so far is consistent with the start of want.
func mayStillMatch(want, printed []string) bool {
	for i, line := range printed {
		switch {
		case i == len(want):
			return false
		case want[i] == "...":
			return true
		case want[i] != line:
			return false
		}
	}
	return true
}

// matches reports whether the output matches the docs. With -rewrite, it only checks that the
// output has at least as many lines.
func (x *terminal) matches(s step, printed []string) bool {
	if x.rewriting {
		return len(significant(printed)) >= len(significant(s.output))
	}
	return outputMatches(s.output, printed)
}

// translate returns the command to run for a command in the docs, or false to skip it. Go
// commands run in the repository, but must not write to it.
func (x *terminal) translate(documented string) (command string, runs bool) {
	in := "(cd " + repository + " && "
	switch {
	case documented == "go build ./cmd/distlock":
		return in + "go build -o " + binaries + " ./cmd/distlock)", true
	case documented == "go test ./..." || strings.HasPrefix(documented, "make "):
		return "", false // these would run this test recursively
	case strings.HasPrefix(documented, "go install ./"):
		return "type " + strings.ReplaceAll(strings.TrimPrefix(documented, "go install "), "./", "") + " >/dev/null", true // build has compiled them
	case strings.HasPrefix(documented, "go "):
		x.t.Fatalf("$ %s: unsupported go command; add it to terminal.translate", documented)
	}
	return x.withAddress(relaxTimings.Replace(documented)), true
}

// withAddress replaces the loopback addresses in a command with the section's address.
func (x *terminal) withAddress(command string) string {
	return strings.NewReplacer("localhost:50080", x.address+":50080", "127.0.0.1", x.address).Replace(command)
}

// relaxTimings lengthens the durations in the docs that may be too short on a busy machine.
var relaxTimings = strings.NewReplacer(
	"--ttl 5s", "--ttl 15s", "client.TTL(2*time.Second)", "client.TTL(10*time.Second)", // time for a holder to renew its lease
	`trap "sleep 2;`, `trap "sleep 5;`, // time for a second run to report that it is waiting
	"curl -s -m 1 ", "curl -s -m 5 ", // time for a request to be queued
	"sleep 0.5; cat events", "until grep -q granted events; do sleep 0.1; done; cat events",
)

// postconditions maps commands that take effect asynchronously to a shell condition. The session
// waits for that condition, because the next command in the docs depends on it.
var postconditions = map[string]string{
	"./distlock --data-dir demo 2>server.log &": "grep -q leading server.log",
	"lead 10.0.0.8:8080 &":                      "distlock lock get scheduler | grep -q ^waits",
	"distlock cluster transfer n2":              "distlock lock ls --consistency stale --endpoints 127.0.0.1:6441 | grep -q orders/42",
	"curl -sN 'localhost:50080/v1/locks/watch?prefix=orders/&fromRevision=1' >events &": "grep -q 'id: 0' events",
}

// masks match the parts of the output that vary between runs.
var masks = []struct {
	pattern *regexp.Regexp
	mask    string
}{
	{regexp.MustCompile(`\b\d{8}T\d{6}(\.\d+)?Z`), "TIME"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)`), "TIME"},
	{regexp.MustCompile(`\b\d\d:\d\d:\d\d(\.\d+)?\b`), "TIME"},
	{regexp.MustCompile(`(\[::\]|[A-Za-z0-9_.-]+):\d+\b`), "HOST:N"},
	{regexp.MustCompile(`\b(\d+h)?(\d+m)?\d+(\.\d+)?(h|m|s|ms|µs)\b`), "DURATION"},
	{regexp.MustCompile(`\b(dev\b|v\d+\.\d+\.\d+[-+.\w]*)`), "VERSION"},
	{regexp.MustCompile(`"(clusterId|incarnation)": ?"[0-9a-f]+"`), `"$1": "ID"`},
	{regexp.MustCompile(`"requestId":"\d{15,}"`), `"requestId":"RANDOM"`},
	{regexp.MustCompile(`\b\d{14,15}\b`), "AFTER A RESTORE"}, // a token or lease ID
	{regexp.MustCompile(`"appliedIndex":\d+`), `"appliedIndex":N`},
	{regexp.MustCompile(`\bcluster [0-9a-f]{16}\b`), "cluster ID"},
	{regexp.MustCompile(`(?m)(HOST:N +)[0-9a-f]{8}$`), "HOST:N DISK"},
	{regexp.MustCompile(`\b(distlock (?:peer-)?ca) [0-9a-f]{8}\b`), "$1 ID"},
	{regexp.MustCompile(`\b[0-9a-f]{64}\b`), "FINGERPRINT"},
	{regexp.MustCompile(` +`), " "},
}

// jobMessage matches the job status messages of interactive and non-interactive shells.
var jobMessage = regexp.MustCompile(`^(\[\d\]|bash: line \d+: +\d+ Killed)`)

// waitingForServer starts the notice that a command prints after a second without reaching a
// server. That can happen on a busy machine, so the comparison ignores it.
const waitingForServer = "distlock: waiting for a server: "

// waitingForLock starts the notice that a command prints after waiting half a second for a lock.
const waitingForLock = "distlock: waiting for lock "

// noTLSWarning is logged by servers that other machines can reach. Users see it by default, but
// the servers in these tests listen on loopback addresses and never log it.
const noTLSWarning = "WARN listening without TLS: anyone who can connect can acquire and break locks; see --tls-cert, or use --address 127.0.0.1"

// masked replaces the parts of a line that vary between runs with placeholders.
func masked(line string) string {
	for _, m := range masks {
		line = m.pattern.ReplaceAllString(line, m.mask)
	}
	return strings.TrimSpace(line)
}

// outputMatches reports whether the printed output matches want, the output in the docs.
func outputMatches(want, printed []string) bool {
	want, printed = significant(want), significant(printed)
	for len(want) > 0 {
		if want[0] == "..." {
			for i := range len(printed) + 1 {
				if outputMatches(want[1:], printed[i:]) {
					return true
				}
			}
			return false
		}
		if len(printed) == 0 || want[0] != printed[0] {
			return false
		}
		want, printed = want[1:], printed[1:]
	}
	return len(printed) == 0
}

// significant masks the lines, and drops those that the comparison ignores.
func significant(lines []string) []string {
	var out []string
	for _, line := range lines {
		if line = masked(line); line != "" && !jobMessage.MatchString(line) && !strings.Contains(line, noTLSWarning) && !strings.HasPrefix(line, waitingForServer) {
			out = append(out, line)
		}
	}
	return out
}

// userView converts output to what a user would see, replacing this machine's host name and the
// test's addresses.
func userView(lines []string) []string {
	host, _ := os.Hostname()
	var out []string
	for _, line := range lines {
		if host != "" {
			line = strings.ReplaceAll(line, host+":", "myhost:")
		}
		if jobMessage.MatchString(line) || strings.HasPrefix(line, waitingForServer) {
			continue
		}
		line = regexp.MustCompile(`"http": "127\.0\.0\.1:\d+"`).ReplaceAllString(line, `"http": "127.0.0.1:50080"`)
		line = regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllStringFunc(line, func(address string) string {
			if strings.HasPrefix(address, "127.0.0.1:64") && len(address) == len("127.0.0.1:6441") || address == "127.0.0.1:50080" {
				return address // set explicitly in the docs, or the default
			}
			if !strings.Contains(line, "INFO distlock serves ") {
				return "myhost:50051"
			}
			return "[::]:50051"
		})
		out = append(out, line)
		if at, _, ok := strings.Cut(line, "INFO distlock serves "); ok {
			out = append(out, at+noTLSWarning)
		}
	}
	for len(out) > 0 && strings.TrimSpace(out[len(out)-1]) == "" {
		out = out[:len(out)-1]
	}
	return out
}

func TestParse(t *testing.T) {
	doc := "# T\n```console\n$ a\n```\n## S\ntext\n```console two waits\n$ b \\\n> c\nx\ny\n$ d\n```\n```console two\nmore\n```\n```go\npackage p\n```\n"
	sections, err := parse(strings.Split(doc, "\n"))
	if err != nil || len(sections) != 2 || len(sections[1].blocks) != 3 {
		t.Fatalf("%+v, %v", sections, err)
	}
	if b := sections[0].blocks[0]; b.terminal != "" || len(b.steps) != 1 || b.steps[0].command != "a" || b.steps[0].waits {
		t.Errorf("%+v", b)
	}
	b := sections[1].blocks[0]
	if b.terminal != "two" || len(b.steps) != 2 || b.steps[0].command != "b \\\nc" || len(b.steps[0].output) != 2 ||
		b.steps[0].line != 9 || b.steps[0].waits || !b.steps[1].waits {
		t.Errorf("%+v", b)
	}
	if b := sections[1].blocks[1]; b.terminal != "two" || b.steps[0].command != "" || b.steps[0].output[0] != "more" {
		t.Errorf("%+v", b)
	}
	for _, bad := range []string{"```console\n$ a\n", "```console\n```\n"} {
		if _, err := parse(strings.Split(bad, "\n")); err == nil {
			t.Errorf("parse accepted %q", bad)
		}
	}
}

// TestNoTLSWarningMatchesServer compares noTLSWarning with the server's source, because no
// server in these tests logs it.
func TestNoTLSWarningMatchesServer(t *testing.T) {
	if !strings.Contains(read(t, "internal", "server", "server.go"), strings.TrimPrefix(noTLSWarning, "WARN ")) {
		t.Errorf("the server has no warning %q", noTLSWarning)
	}
}

func TestOutputMatches(t *testing.T) {
	for _, c := range []struct {
		docs, printed string
		want          bool
	}{
		{"token 1", "token 1", true},
		{"token 1", "token 2", false},
		{"token 1", "", false},
		{"", "token 1", false},
		{"a  1  3s  myhost:17", "a  1  12s  vm:4242", true},
		{"expires in 30s", "expires in never", false},
		{"since 2026-11-23T04:50:55Z", "since 2027-01-02T03:04:05.5+01:00", true},
		{"distlock dev", "distlock v1.2.3", true},
		{"[1] 4242\na", "a", true},
		{"a\n...\nd", "a\nb\nc\nd", true},
		{"a\n...\nd", "a\nb\nc", false},
		{"a\n...", "a", true},
	} {
		if got := outputMatches(strings.Split(c.docs, "\n"), strings.Split(c.printed, "\n")); got != c.want {
			t.Errorf("docs show %q, command printed %q: match = %v", c.docs, c.printed, got)
		}
	}
}

// TestUserView checks that -rewrite writes the output as a user would see it.
func TestUserView(t *testing.T) {
	got := userView([]string{`2026-12-20T09:18:00Z INFO distlock serves {"address": "127.0.0.1:41234", "http": "127.0.0.1:41235"}`, ""})
	want := []string{
		`2026-12-20T09:18:00Z INFO distlock serves {"address": "[::]:50051", "http": "127.0.0.1:50080"}`,
		"2026-12-20T09:18:00Z " + noTLSWarning,
	}
	if !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

// TestTerminal checks that a terminal preserves shell variables and exit codes between commands,
// and detects output that differs from the docs.
func TestTerminal(t *testing.T) {
	x := openTerminal(t, t.TempDir(), "127.0.0.1", os.Environ())
	for _, s := range []step{
		{command: "a=1; false"},
		{command: "echo $? $a", output: []string{"1 1"}},
		{command: "printf x", output: []string{"x"}},
		{command: "(sleep 0.2; echo late) &", output: []string{"late"}},
		{command: "echo to stderr >&2", output: []string{"to stderr"}},
		{command: "echo now; sleep 0.2; echo then", output: []string{"now"}, waits: true},
		{output: []string{"then"}},
	} {
		if got, ok := x.step(s); !ok {
			t.Fatalf("$ %s: %q", s.command, got)
		}
	}
	if got, ok := x.step(step{command: "echo b", output: []string{"a"}}); ok {
		t.Errorf("output %q matched a", got)
	}
	x.rewriting = true
	if got, ok := x.step(step{command: "echo b", output: []string{"a"}}); !ok || !slices.Equal(got, []string{"b"}) {
		t.Errorf("output for -rewrite = %q, want b", got)
	}
}
