//go:build full && linux

package manual

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestOperationsHaveExamples checks that an example calls each public operation of each client. It compares only names,
// so one call covers the methods of that name on all types.
func TestOperationsHaveExamples(t *testing.T) {
	const java = "java/core/src/main/java/io/github/distlock/"
	for _, c := range []struct {
		language  string
		pages     []string // the client's page, and topic pages that it links to
		sources   []string // patterns below client/
		operation string   // matches a declaration, and captures its name
		exempt    []string
	}{
		{"go", []string{"client.md", "elections.md", "divide.md"}, []string{"*.go"},
			`(?m)^func \(\w+ \*?(?:Client|Admin|Lock|Lease)\) ([A-Z]\w*)\(\s*ctx `, nil},
		{"python", []string{"python.md", "divide.md"}, []string{"python/src/distlock/client.py"},
			`(?m)^    def ([a-z]\w*)\(`, []string{"close"}}, // with calls it
		{"ts", []string{"typescript.md"}, []string{"typescript/src/distlock.ts", "typescript/src/l[eo]*.ts"},
			`(?m)(?:@internal.*\n.*|^  (?:async )?\*?(\w+)(?:<T>)?\(.*\): (?:Promise|AsyncGenerator|void))`, []string{"close"}}, // await using calls it
		{"java", []string{"java.md"}, []string{java + "Distlock.java", java + "Hold.java", java + "Locker.java"},
			`(?m)^    (?:public|default) (?:.*void (\w+)\(|.* (\w+)\(.*InterruptedException)`, nil},
	} {
		var examples string
		if c.language == "go" {
			examples = read(t, "client", "example_test.go") // the page links to it
		}
		for _, page := range c.pages {
			examples += strings.Join(regexp.MustCompile("(?s)```"+c.language+".*?```").FindAllString(read(t, "docs", page), -1), "")
		}
		for _, pattern := range c.sources {
			for _, name := range declared(t, pattern, c.operation) {
				if !strings.Contains(examples, "."+name+"(") && !slices.Contains(c.exempt, name) {
					t.Errorf("docs/%s has no example that calls %s; add one", c.pages[0], name)
				}
			}
		}
	}
}

// declared returns the names that an expression captures in the client sources that match a pattern.
func declared(t *testing.T, pattern, expression string) (names []string) {
	files, _ := filepath.Glob(filepath.Join(repository, "client", pattern))
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		text := read(t, "client", filepath.Dir(pattern), filepath.Base(file))
		for _, match := range regexp.MustCompile(expression).FindAllStringSubmatch(text, -1) {
			if name := strings.Join(match[1:], ""); name != "" {
				names = append(names, name)
			}
		}
	}
	if len(names) == 0 {
		t.Errorf("client/%s declares no operations; update this test's patterns", pattern)
	}
	return names
}
