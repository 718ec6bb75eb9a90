//go:build full && linux

package manual

import (
	"cmp"
	"go/format"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/featurelevel"
)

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
	code := read(t, "internal", "server", "metrics", "metrics.go") + read(t, "internal", "server", "metrics", "groups.go")
	text := read(t, "docs", "monitoring.md")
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
	for _, message := range []string{"StatusResponse", "Member", "Term", "Restored", "HistoryStatus"} {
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

// TestLevelsAreDocumented checks that the table of feature levels in lease/machine/DESIGN.md ends with
// the newest level.
func TestLevelsAreDocumented(t *testing.T) {
	newest := strconv.Itoa(featurelevel.Newest)
	_, table, _ := strings.Cut(read(t, "lease", "machine", "DESIGN.md"), "\n| Level | What it added |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	if rows := strings.Split(table, "\n"); !strings.HasPrefix(rows[len(rows)-1], "| "+newest+" | ") {
		t.Errorf("the table in lease/machine/DESIGN.md does not end with level %s: %q", newest, rows[len(rows)-1])
	}
	if want := "shows level " + newest + "."; !strings.Contains(read(t, "docs", "upgrading.md"), want) {
		t.Errorf("docs/upgrading.md does not say %q", want)
	}
}

// TestMentionedTargetsExist checks every make command in backquotes, in any file but the changelog.
func TestMentionedTargetsExist(t *testing.T) {
	out, err := exec.Command("git", "-C", repository, "grep", "-noE", "`make [a-z-]+", "--", ":!CHANGELOG.md", ":!*/pages_test.go").Output()
	if err != nil {
		t.Fatal(err)
	}
	targets := read(t, "Makefile")
	for line := range strings.Lines(string(out)) {
		words := strings.Fields(line)
		if !strings.Contains(targets, "\n"+words[len(words)-1]+":") {
			t.Errorf("the Makefile has no such target: %s", line)
		}
	}
}

// TestLinksResolve checks that every relative link points to an existing file and heading.
func TestLinksResolve(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)#:]*)(?:#([^)]+))?\)`)
	punctuation := regexp.MustCompile(`[^\w -]`) // GitHub drops it from anchors
	heading := regexp.MustCompile(`(?m)^#+ (.+)$`)
	codeBlock := regexp.MustCompile("(?ms)^```.*?^```$") // a generic function looks like a link
	seen := 0
	for file, text := range pages(t) {
		for _, to := range link.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
			seen++
			target := filepath.Join(filepath.Dir(file), cmp.Or(to[1], filepath.Base(file)))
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
				found = found || strings.ReplaceAll(strings.ToLower(punctuation.ReplaceAllString(h[1], "")), " ", "-") == to[2]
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

// TestManualLinksToDesignsOnlyForAuthors keeps the facts that users need out of the design pages. A page for users
// may link only to the rules for clients and guards, in a sentence that addresses their authors.
func TestManualLinksToDesignsOnlyForAuthors(t *testing.T) {
	designLink := regexp.MustCompile(`[\w./-]*DESIGN\.md`)
	linkForAuthors := regexp.MustCompile(`To write (a|your own) (client|guard)\b[^.]*\]\((\.\./)*(proto|fence)/DESIGN\.md`)
	allowed := 0
	for file, text := range pages(t) {
		if !isForUsers(file) {
			continue
		}
		allowed += len(linkForAuthors.FindAllString(text, -1))
		for _, link := range designLink.FindAllString(linkForAuthors.ReplaceAllString(text, ""), -1) {
			t.Errorf("%s sends users to %s; state the fact in the manual instead", file, link)
		}
	}
	if allowed == 0 {
		t.Error("no link for authors of clients and guards was found")
	}
}

// isForUsers reports whether a document is the README, the changelog or a page of the manual.
func isForUsers(file string) bool {
	path := strings.TrimPrefix(file, repository+"/")
	isInManual := strings.HasPrefix(path, "docs/") && !strings.HasPrefix(path, "docs/dev/")
	return isInManual || path == "README.md" || path == "CHANGELOG.md"
}

// pages returns the contents of the repository's Markdown documents, by path.
func pages(t *testing.T) map[string]string {
	t.Helper()
	texts := make(map[string]string)
	patterns := []string{"*.md", "docs/*.md", "docs/dev/*.md", "docs/*/README.md", ".github/*.md", "*/DESIGN.md", "*/*/DESIGN.md", "*/*/*/DESIGN.md"}
	for _, pattern := range patterns {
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

// TestReadmeFiguresAreMeasured checks that the README's performance section repeats only figures from the page that it links to.
func TestReadmeFiguresAreMeasured(t *testing.T) {
	figure := regexp.MustCompile(`\d+([.,]\d+)*`)
	measured := figure.FindAllString(read(t, "docs", "performance.md"), -1)
	_, section, found := strings.Cut(read(t, "README.md"), "\n## Performance\n")
	if !found {
		t.Fatal("README.md has no section on performance")
	}
	section, _, _ = strings.Cut(section, "\n## ")
	for _, number := range figure.FindAllString(section, -1) {
		if !slices.Contains(measured, number) {
			t.Errorf("README.md shows %s, which docs/performance.md does not; copy the figure from there", number)
		}
	}
}
