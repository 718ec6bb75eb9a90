//go:build linux

// Package doctest runs what the README and the docs show: every command of
// every ```console block, against real servers, and compares what they print
// with what the docs say. Go programs in the docs are compiled.
//
// A section (a heading of level two) is a session with a directory and a loopback
// address of its own, so that all run in parallel. In docs/ a server runs already when it
// begins; the README and Getting started start their own. A block begins with ```console, and may name its
// terminal:
//
//	```console terminal-2
//	$ distlock lock get demo
//	demo: free
//	```
//
// A Go program with a name, as in ```go lead, is a command once $ go install has named it.
//
// Nothing here has a time limit but `go test -timeout`, which then names the line that has
// not ended.
//
// Blocks of the same terminal share a shell. A command whose block ends in the
// word "waits" is left running; a later block of that terminal that begins
// with output shows how it went on. Times, durations, addresses and versions
// may differ from what the docs say; nothing else may. Lines that begin with
// [1] are the interactive shell's word on its jobs, and a line of three dots
// stands for any lines.
//
//	go test ./internal/test/doctest -rewrite
//
// replaces what the docs say with what the commands print.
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

var rewrite = flag.Bool("rewrite", false, "replace the output shown in the docs with the commands' own")

var (
	repository string // its top directory
	binaries   string // a directory with distlock and the programs of the docs
	documents  []*document
)

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	// Most of a section's time is spent waiting for its servers.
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
	os.Setenv("CGO_ENABLED", "0") // as `make build` does, also where these tests need cgo for the race detector
	if documents, err = load(); err == nil {
		err = build()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// load parses the documents that have commands or programs.
func load() ([]*document, error) {
	files, err := filepath.Glob(filepath.Join(repository, "docs", "*.md"))
	if err != nil {
		return nil, err
	}
	var all []*document
	for _, file := range append([]string{filepath.Join(repository, "README.md")}, files...) { // which takes longest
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

// build builds distlock and the Go programs of the docs. With an overlay these are in
// the module, where they find its packages, without a file there. Errors name the
// document's line.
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
			text := fmt.Sprintf("//line %s:%d\n%s\n", d.file, b.line+1, hurried.Replace(strings.Join(b.text, "\n")))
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
	// Sessions have another home, and run go commands.
	for _, name := range []string{"GOCACHE", "GOMODCACHE", "GOFLAGS", "GOPATH"} {
		value, err := exec.Command("go", "env", name).Output()
		if err != nil {
			return err
		}
		os.Setenv(name, strings.TrimSpace(string(value)))
	}
	return nil
}

// step is one command and what follows it in the docs.
type step struct {
	command string // "" for the rest of a command that was left running
	output  []string
	line    int // of the first line of output, from 0
	waits   bool
}

// block is a fenced block.
type block struct {
	language string
	terminal string
	waits    bool // its last command is left running
	text     []string
	line     int // of its first line of text
	steps    []step
}

// section is a session's worth of blocks.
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
		return nil, fmt.Errorf("line %d: a block has no end", in.line)
	}
	return sections, nil
}

// split splits a console block into commands and their output.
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
		return fmt.Errorf("line %d: a console block without a command", b.line)
	}
	b.steps[len(b.steps)-1].waits = b.waits
	return nil
}

func TestDocs(t *testing.T) {
	commands, unused := 0, maps.Clone(effects)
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
		t.Errorf("the docs show %d commands only, and none of %q", commands, slices.Collect(maps.Keys(unused)))
	}
}

// TestProgramsAreFormatted: build has compiled them.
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

// TestFlagsAreDocumented: docs/configuration.md has every flag of the server.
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
				t.Errorf("docs/configuration.md does not speak of --%s", name)
			}
		}
	}
	if len(flags) < 10 {
		t.Errorf("serve --help shows %d flags only:\n%s", len(flags), help)
	}
}

// TestMetricsAreDocumented: docs/monitoring.md has every metric.
func TestMetricsAreDocumented(t *testing.T) {
	code, text := read(t, "internal", "metrics", "metrics.go"), read(t, "docs", "monitoring.md")
	names := regexp.MustCompile(`(?:counter|histogram|desc)\("(\w+)", "|Name: "distlock_(\w+)"`).FindAllStringSubmatch(code, -1)
	for _, m := range names {
		if name := "`distlock_" + m[1] + m[2]; !strings.Contains(text, name) {
			t.Errorf("docs/monitoring.md does not speak of %s`", name)
		}
	}
	if len(names) < 15 {
		t.Errorf("only %d metrics were found", len(names))
	}
}

// TestMethodsAreDocumented: docs/api.md has every method.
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
				t.Errorf("docs/api.md does not speak of %s.%s", service, m[1])
			}
		}
	}
	if methods < 15 {
		t.Errorf("only %d methods were found", methods)
	}
}

// TestTheStatusIsDocumented: docs/security.md lists all that Status tells everybody.
func TestTheStatusIsDocumented(t *testing.T) {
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
				t.Errorf("%s.%s is missing", message, name)
			}
		}
	}
}

// TestLevelsAreDocumented: docs/cluster.md says what came with each level.
func TestLevelsAreDocumented(t *testing.T) {
	newest := regexp.MustCompile(`NewestLevel Level = (\d+)`).FindStringSubmatch(read(t, "lease", "machine", "level.go"))
	if newest == nil {
		t.Fatal("the newest level was not found")
	}
	_, table, _ := strings.Cut(read(t, "docs", "cluster.md"), "\n| Level | What it added |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	if rows := strings.Split(table, "\n"); !strings.HasPrefix(rows[len(rows)-1], "| "+newest[1]+" | ") {
		t.Errorf("docs/cluster.md does not end with level %s: %q", newest[1], rows[len(rows)-1])
	}
}

// TestContributingNamesWhatIsThere: every file, test and target that
// docs/contributing.md names exists.
func TestContributingNamesWhatIsThere(t *testing.T) {
	text := read(t, "docs", "contributing.md")
	named := regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(text, -1)
	targets, tests := read(t, "Makefile"), 0
	for _, m := range named {
		switch name := m[1]; {
		case strings.HasPrefix(name, "make "):
			if target := strings.Fields(name)[1]; !strings.Contains(targets, "\n"+target+":") {
				t.Errorf("there is no target %s", target)
			}
		case strings.HasPrefix(name, "Test"):
			tests++
			out, err := exec.Command("git", "-C", repository, "grep", "-l", "func "+name+"(").Output()
			if err != nil || len(out) == 0 {
				t.Errorf("there is no test %s", name)
			}
		case strings.Contains(name, "/") && !strings.ContainsAny(name, " *<"):
			if _, err := os.Stat(filepath.Join(repository, name)); err != nil {
				t.Errorf("%s is not there", name)
			}
		}
	}
	if len(named) < 40 || tests < 4 {
		t.Errorf("only %d names were found, %d of them tests", len(named), tests)
	}
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(append([]string{repository}, path...)...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestLinks: every link from one document of the repository to another leads
// somewhere.
func TestLinks(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)#:]+)(?:#([^)]+))?\)`)
	heading := regexp.MustCompile(`(?m)^#+ (.+)$`)
	seen := 0
	for file, text := range pages(t) {
		for _, to := range link.FindAllStringSubmatch(text, -1) {
			seen++
			target := filepath.Join(filepath.Dir(file), to[1])
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s, which is not there", file, to[1])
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
				t.Errorf("%s links to %s#%s, and there is no such heading", file, to[1], to[2])
			}
		}
	}
	if seen < 10 {
		t.Errorf("%d links seen only", seen)
	}
}

// pages are the texts of the repository's documents, by path.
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

// TestTables: each row has as many cells as its table's head. A reader does not see
// those beyond it.
func TestTables(t *testing.T) {
	escaped, rows := regexp.MustCompile(`\\\|`), 0
	for file, text := range pages(t) {
		head := 0
		for i, line := range strings.Split(text, "\n") {
			if !strings.HasPrefix(line, "|") {
				head = 0
				continue
			}
			rows++
			cells := strings.Count(escaped.ReplaceAllString(line, ""), "|")
			if head == 0 {
				head = cells
			}
			if cells != head {
				t.Errorf("%s:%d has %d cells, and its table %d", file, i+1, cells-1, head-1)
			}
		}
	}
	if rows < 100 {
		t.Errorf("only %d rows were seen", rows)
	}
}

// document is a page, with the edits that -rewrite makes to its lines.
type document struct {
	file, name string
	lines      []string
	sections   []section

	mu    sync.Mutex
	edits []edit
}

// programs yields the Go programs of the document.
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
	dir := directory(t)
	if err := os.Symlink(filepath.Join(binaries, "distlock"), filepath.Join(dir, "distlock")); err != nil {
		t.Fatal(err)
	}
	address := ownAddress(t)
	byHTTP := address + ":50080" // for the servers that the docs start
	startsServer := d.name == "README" || d.name == "getting-started"
	if !startsServer {
		byHTTP = address + ":0"
	}
	env := append(os.Environ(),
		"PATH="+binaries+":"+os.Getenv("PATH"), "HOME="+dir,
		"DISTLOCK_ADDRESS="+address, "DISTLOCK_ENDPOINTS="+address+":50051", "DISTLOCK_HTTP_ADDRESS="+byHTTP,
		// A busy machine may take longer than the defaults.
		"DISTLOCK_TTL=10m", "DISTLOCK_TIMEOUT=10m",
	)
	terminals := make(map[string]*terminal)
	open := func(name string) *terminal {
		if terminals[name] == nil {
			terminals[name] = openTerminal(t, dir, address, env)
			terminals[name].rewrites = *rewrite
		}
		return terminals[name]
	}
	if !startsServer {
		server := open("the section's own server")
		server.enter("exec distlock --http-address "+address+":50080 --data-dir data", "")
		server.until(func(lines []string) bool { return strings.Contains(strings.Join(lines, "\n"), "leading") }, nil)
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

// step runs a command, and compares or replaces what the document says that it prints.
func (d *document) step(t *testing.T, term *terminal, s step) {
	term.t = t
	got, ok := term.step(s)
	if *rewrite && (ok || !s.waits) {
		if !same(s.output, got) { // what matches stays: times always differ
			d.mu.Lock()
			defer d.mu.Unlock()
			d.edits = append(d.edits, edit{s.line, s.line + len(s.output), shown(got)})
		}
	} else if !ok {
		t.Fatalf("%s:%d: $ %s\nprints\n\t%s\nand the docs say\n\t%s", d.file, s.line, s.command,
			strings.Join(shown(got), "\n\t"), strings.Join(s.output, "\n\t"))
	}
}

// directory returns one in memory, if there is room: a disk may stall for seconds.
func directory(t *testing.T) string {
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

// ownAddress returns a loopback address that no other section has, in this run or another
// one, where the servers of the docs have their usual ports. Columns fit, because it is as
// long as 127.0.0.1.
func ownAddress(t *testing.T) string {
	for {
		n := 100 + atomic.AddUint32(&lastAddress, 1)%900
		address := fmt.Sprintf("127.%d.%d.%d", n/100, n/10%10, n%10)
		if l, err := net.Listen("tcp", address+":50050"); err == nil { // nothing else uses this port
			t.Cleanup(func() { l.Close() })
			return address
		}
	}
}

// terminal is a shell, and what its commands have printed.
type terminal struct {
	t     *testing.T
	stdin *bufio.Writer
	typed int // commands so far

	address  string // what its commands are to mean by 127.0.0.1
	rewrites bool   // the docs are to say what its commands print

	mu      sync.Mutex
	lines   []string      // not yet compared
	changed chan struct{} // buffered, one
}

// openTerminal starts a shell in a process group of its own, which ends with
// the test, including all that runs in it.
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
	// When kill -9 has returned, the process is gone.
	fmt.Fprintln(term.stdin, `kill() { builtin kill "$@"; local code=$?; [ "$1" != -9 ] || wait "${@:2}" 2>/dev/null; return $code; }`)
	read := make(chan struct{})
	go func() {
		defer close(read)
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
		<-read
		out.Close()
	})
	return term
}

const mark = "=== end of command"

// enter types a command, and waits for its effect, if it has one. Then the shell prints the
// command's end, and keeps its exit code for $?.
func (x *terminal) enter(command, effect string) {
	x.typed++
	fmt.Fprintf(x.stdin, "%s\n__code=$?; until %s; do sleep 0.1; done 2>/dev/null; printf '%s %d\\n'; (exit $__code)\n",
		command, cmp.Or(effect, "true"), mark, x.typed)
	if err := x.stdin.Flush(); err != nil {
		x.t.Fatal(err)
	}
}

// until waits until ok accepts what has been printed, and takes it. It also ends when the
// shell has, or with enough.
func (x *terminal) until(ok func(lines []string) bool, enough <-chan time.Time) ([]string, bool) {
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
		case <-enough:
			return lines, false
		}
	}
}

// step runs one command, or waits for more output of the last one.
func (x *terminal) step(s step) ([]string, bool) {
	if s.command == "" {
		return x.finish(s)
	}
	command, runs := x.command(s.command)
	if !runs {
		return s.output, true
	}
	x.enter(command, x.own(effects[s.command]))
	return x.finish(s)
}

// finish waits for the end of a command, unless it goes on, and for the output
// of it and of its background jobs.
func (x *terminal) finish(s step) ([]string, bool) {
	var matched bool
	decided := func(printed []string) bool {
		if !strings.Contains(strings.Join(s.output, "\n"), queued) { // a slow machine says so earlier than the docs
			printed = slices.DeleteFunc(slices.Clone(printed), func(line string) bool { return strings.HasPrefix(line, queued) })
		}
		matched = x.matches(s, printed)
		return matched || !x.rewrites && !begins(significant(s.output), significant(printed))
	}
	end := fmt.Sprintf("%s %d", mark, x.typed)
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
		lines, ok := x.until(ended, nil)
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
	var enough <-chan time.Time
	if x.rewrites { // the docs may show more lines than there are now
		enough = time.After(time.Minute)
	}
	lines, _ := x.until(decided, enough)
	return lines, matched
}

// begins reports whether a command that has printed this may still print what the docs say.
func begins(said, printed []string) bool {
	for i, line := range printed {
		switch {
		case i == len(said):
			return false
		case said[i] == "...":
			return true
		case said[i] != line:
			return false
		}
	}
	return true
}

// matches reports whether the output is what the docs say; while rewriting,
// whether it has as many lines.
func (x *terminal) matches(s step, printed []string) bool {
	if x.rewrites {
		return len(significant(printed)) >= len(significant(s.output))
	}
	return same(s.output, printed)
}

// command returns what to run for a command of the docs: go commands run in the
// repository, and write nothing there.
func (x *terminal) command(shown string) (command string, runs bool) {
	in := "(cd " + repository + " && "
	switch {
	case shown == "go build ./cmd/distlock":
		return in + "go build -o " + binaries + " ./cmd/distlock)", true
	case shown == "go test ./..." || strings.HasPrefix(shown, "make "):
		return "", false // this test is part of it
	case strings.HasPrefix(shown, "go install ./"):
		return "type " + strings.ReplaceAll(strings.TrimPrefix(shown, "go install "), "./", "") + " >/dev/null", true // compile has built them
	case strings.HasPrefix(shown, "go "):
		x.t.Fatalf("$ %s: this test does not know how to run it", shown)
	}
	return x.own(hurried.Replace(shown)), true
}

// own returns a command with the section's address.
func (x *terminal) own(command string) string {
	return strings.NewReplacer("localhost:50080", x.address+":50080", "127.0.0.1", x.address).Replace(command)
}

// hurried has the times of the docs in which a busy machine may not have done its part, and
// longer ones.
var hurried = strings.NewReplacer(
	"--ttl 5s", "--ttl 15s", "client.TTL(2*time.Second)", "client.TTL(10*time.Second)", // a holder is to renew its lease
	`trap "sleep 2;`, `trap "sleep 5;`, // another run is to say that it waits
	"curl -s -m 1 ", "curl -s -m 5 ", // a request is to be in the queue
	"sleep 0.5; cat events", "until grep -q granted events; do sleep 0.1; done; cat events",
)

// effects are what commands lead to soon after they have returned or gone to the
// background, and what the next command of the docs relies on.
var effects = map[string]string{
	"./distlock --data-dir demo 2>server.log &": "grep -q leading server.log",
	"lead 10.0.0.8:8080 &":                      "distlock lock get scheduler | grep -q ^waits",
	"distlock cluster transfer n2":              "distlock lock ls --consistency stale --endpoints 127.0.0.1:6441 | grep -q orders/42",
	"curl -sN 'localhost:50080/v1/locks/watch?prefix=orders/&fromRevision=1' >events &": "grep -q 'id: 0' events",
}

// Parts of the output that differ from run to run.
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
	{regexp.MustCompile(`\b\d{14,15}\b`), "AFTER A RESTORE"}, // a token or a lease
	{regexp.MustCompile(`"appliedIndex":\d+`), `"appliedIndex":N`},
	{regexp.MustCompile(`\bcluster [0-9a-f]{16}\b`), "cluster ID"},
	{regexp.MustCompile(`(?m)(HOST:N +)[0-9a-f]{8}$`), "HOST:N DISK"},
	{regexp.MustCompile(`\b(distlock (?:peer-)?ca) [0-9a-f]{8}\b`), "$1 ID"},
	{regexp.MustCompile(`\b[0-9a-f]{64}\b`), "FINGERPRINT"},
	{regexp.MustCompile(` +`), " "},
}

// jobs matches the shell's messages about its jobs, interactive or not.
var jobs = regexp.MustCompile(`^(\[\d\]|bash: line \d+: +\d+ Killed)`)

// patient is what a command says that has looked for a server for a second, as on a busy
// machine; the docs show what comes then.
const patient = "distlock: waiting for a server: "

// queued is what a command says that has waited for a lock for half a second.
const queued = "distlock: waiting for lock "

// reached is a warning of servers that other machines reach, as those of users
// do by default and those of tests never.
const reached = "WARN listening without TLS: anyone who can connect can acquire and break locks; see --tls-cert, or use --address 127.0.0.1"

// masked returns a line without the parts that may differ.
func masked(line string) string {
	for _, m := range masks {
		line = m.pattern.ReplaceAllString(line, m.mask)
	}
	return strings.TrimSpace(line)
}

// same compares what the docs say with what was printed.
func same(said, printed []string) bool {
	said, printed = significant(said), significant(printed)
	for len(said) > 0 {
		if said[0] == "..." {
			for i := range len(printed) + 1 {
				if same(said[1:], printed[i:]) {
					return true
				}
			}
			return false
		}
		if len(printed) == 0 || said[0] != printed[0] {
			return false
		}
		said, printed = said[1:], printed[1:]
	}
	return len(printed) == 0
}

func significant(lines []string) []string {
	var out []string
	for _, line := range lines {
		if line = masked(line); line != "" && !jobs.MatchString(line) && !strings.Contains(line, reached) && !strings.HasPrefix(line, patient) {
			out = append(out, line)
		}
	}
	return out
}

// shown returns output as a user sees it, who has another machine and no addresses
// of tests.
func shown(lines []string) []string {
	host, _ := os.Hostname()
	var out []string
	for _, line := range lines {
		if host != "" {
			line = strings.ReplaceAll(line, host+":", "myhost:")
		}
		if jobs.MatchString(line) || strings.HasPrefix(line, patient) {
			continue
		}
		line = regexp.MustCompile(`"http": "127\.0\.0\.1:\d+"`).ReplaceAllString(line, `"http": "127.0.0.1:50080"`)
		line = regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllStringFunc(line, func(address string) string {
			if strings.HasPrefix(address, "127.0.0.1:64") && len(address) == len("127.0.0.1:6441") || address == "127.0.0.1:50080" {
				return address // chosen by the docs, or the default
			}
			if !strings.Contains(line, "INFO distlock serves ") {
				return "myhost:50051"
			}
			return "[::]:50051"
		})
		out = append(out, line)
		if at, _, ok := strings.Cut(line, "INFO distlock serves "); ok {
			out = append(out, at+reached)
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
			t.Errorf("%q parses", bad)
		}
	}
}

// TestTheWarningIsTheServers: no test here sees it printed.
func TestTheWarningIsTheServers(t *testing.T) {
	if !strings.Contains(read(t, "internal", "server", "server.go"), strings.TrimPrefix(reached, "WARN ")) {
		t.Errorf("the server has no warning %q", reached)
	}
}

func TestSame(t *testing.T) {
	for _, c := range []struct {
		said, printed string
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
		if got := same(strings.Split(c.said, "\n"), strings.Split(c.printed, "\n")); got != c.want {
			t.Errorf("said %q, printed %q: %v", c.said, c.printed, got)
		}
	}
}

// TestShown: what is written into the docs is what a user sees.
func TestShown(t *testing.T) {
	got := shown([]string{`2026-12-20T09:18:00Z INFO distlock serves {"address": "127.0.0.1:41234", "http": "127.0.0.1:41235"}`, ""})
	want := []string{
		`2026-12-20T09:18:00Z INFO distlock serves {"address": "[::]:50051", "http": "127.0.0.1:50080"}`,
		"2026-12-20T09:18:00Z " + reached,
	}
	if !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

// TestTerminal: a shell keeps its state and exit codes, and output that differs
// from the docs is noticed.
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
		t.Errorf("%q passes for a", got)
	}
	x.rewrites = true
	if got, ok := x.step(step{command: "echo b", output: []string{"a"}}); !ok || !slices.Equal(got, []string{"b"}) {
		t.Errorf("%q is not what the docs are to say", got)
	}
}
