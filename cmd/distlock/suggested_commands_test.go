package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/remote"
)

func suggesterFor(t *testing.T, args ...string) remote.Suggester {
	t.Helper()
	flags := lsCommand().Flags()
	if err := flags.Parse(args); err != nil {
		t.Fatal(err)
	}
	return remote.NewSuggester(flags)
}

func TestSuggestionKeepsEveryConnectionFlag(t *testing.T) {
	const flags = "--context c --endpoints a:1,b:2 --tls=true --tls-ca ca --tls-cert crt --tls-key key --token-file t --github-audience g"
	s := suggesterFor(t, strings.Fields(flags+" --waiting --timeout 1s")...)
	if got, want := s.Hold("lock break", "-a", 7).String(), "distlock lock break --token 7 "+flags+" -- -a"; got != want {
		t.Errorf("suggestion = %q, want %q", got, want)
	}
	if got := s.ErrorAdvice(&client.Error{Message: "run distlock cluster remove n1 first"}); !strings.HasSuffix(got, flags) {
		t.Errorf("advice for a server's command = %q, want the flags", got)
	}
	if got := s.ErrorAdvice(&client.Error{Message: "see distlock cluster recover --help"}); got != "" {
		t.Errorf("advice for an offline command = %q, want none", got)
	}
}

// clusterCommands returns the paths of the commands that take connection flags.
func clusterCommands(cmd *cobra.Command) (paths []string) {
	if cmd.Flags().Lookup("endpoints") != nil {
		paths = append(paths, cmd.CommandPath())
	}
	for _, sub := range cmd.Commands() {
		paths = append(paths, clusterCommands(sub)...)
	}
	return paths
}

// literalCommands lists the source files that may spell out such a command outside the help, with the reason.
var literalCommands = map[string]string{
	"distlock/backup.go": "its advice after a restore is for a cluster that does not run yet",
	"mcpserver/text.go":  "a model reads it, and should not learn where the credentials are",
}

// TestSuggestedCommandsUseASuggester fails if a message spells out a command that contacts a cluster, because that
// would lack the connection flags. Package doctor may, if showReport recognizes the command and adds the flags.
func TestSuggestedCommandsUseASuggester(t *testing.T) {
	// Messages only mention these, as in "an enclosing distlock run".
	isNoun := func(path string) bool { return path == "distlock run" || strings.HasPrefix(path, "distlock mcp") }
	paths := slices.DeleteFunc(clusterCommands(rootCommand()), isNoun)
	command := regexp.MustCompile(`(` + strings.Join(paths, "|") + `|distlock (?:lock|lease|cluster) ["%])( --help)?`)
	suggest := suggesterFor(t, "--context", "c")
	commands, _ := filepath.Glob("../distlock/*.go")
	helpers, _ := filepath.Glob("../../internal/cli/*/*.go")
	if len(commands) == 0 || len(helpers) == 0 {
		t.Fatal("found no source files")
	}
	for _, file := range append(commands, helpers...) {
		dir := filepath.Base(filepath.Dir(file))
		if strings.HasSuffix(file, "_test.go") || literalCommands[dir+"/"+filepath.Base(file)] != "" {
			continue
		}
		for _, text := range messagesIn(t, file) {
			for _, m := range command.FindAllStringSubmatch(text, -1) {
				isHelp := m[2] != "" || strings.HasPrefix(text[1:], "  distlock ") // or an example
				isCompleted := dir == "doctor" && suggest.FlagsFor(m[1]) != ""
				if !isHelp && !isCompleted {
					t.Errorf("%s spells out %q in %s; use remote.Suggester", file, m[1], text)
				}
			}
		}
	}
}

// messagesIn returns a file's string literals, except for a command's description and examples.
func messagesIn(t *testing.T, file string) (literals []string) {
	t.Helper()
	tree, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(tree, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.KeyValueExpr:
			key, ok := n.Key.(*ast.Ident)
			return !ok || (key.Name != "Long" && key.Name != "Example")
		case *ast.BasicLit:
			literals = append(literals, n.Value)
		}
		return true
	})
	return literals
}
