//go:build linux

package doctest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// ofServer are the packages whose lines are in a server's log.
var ofServer = []string{"cmd/distlock", "lease", "lease/machine", "transport", "internal/auth", "internal/bound", "internal/gateway", "internal/metrics", "internal/pki", "internal/replica", "internal/replica/datadir", "internal/replica/logstore", "internal/replica/peer", "internal/server", "internal/tlsfiles", "internal/userfile"}

// TestWarningsAreDocumented: docs/operations.md says of every line of the log
// from a warning on what to do, and has no line that is not logged.
func TestWarningsAreDocumented(t *testing.T) {
	logged := make(map[string]string) // the level, by message
	for _, room := range ofServer {
		files, err := filepath.Glob(filepath.Join(repository, room, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("%s: %v", room, err)
		}
		for _, file := range files {
			if !strings.HasSuffix(file, "_test.go") {
				messages(t, file, logged)
			}
		}
	}
	_, section, _ := strings.Cut(read(t, "docs", "operations.md"), "\n## What the log says\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var listed []string
	for _, row := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\| .{20}").FindAllStringSubmatch(section, -1) {
		listed = append(listed, row[1])
		if logged[row[1]] == "" {
			t.Errorf("docs/operations.md has the line %q, which nothing logs", row[1])
		}
	}
	warnings := 0
	for message, level := range logged {
		if level == "Info" || level == "Debug" {
			continue
		}
		warnings++
		if !slices.Contains(listed, message) {
			t.Errorf("docs/operations.md does not say what to do when the log says %q", message)
		}
	}
	if warnings < 20 {
		t.Errorf("only %d warnings were found", warnings)
	}
}

// messages adds those that a file logs. From a warning on they must be constant:
// somebody looks for them.
func messages(t *testing.T, file string, logged map[string]string) {
	t.Helper()
	files := token.NewFileSet()
	parsed, err := parser.ParseFile(files, file, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(parsed, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		method, ok := call.Fun.(*ast.SelectorExpr)
		if !ok || !logs(method, call.Args) {
			return true
		}
		switch level := method.Sel.Name; level {
		case "Info", "Debug", "Warn", "Error", "DPanic", "Panic", "Fatal":
			text, ok := call.Args[0].(*ast.BasicLit)
			if !ok {
				if level != "Info" && level != "Debug" {
					t.Errorf("%s: the message must be a constant, with fields for the rest", files.Position(call.Pos()))
				}
				return true
			}
			message, err := strconv.Unquote(text.Value)
			if err != nil {
				t.Fatal(err)
			}
			logged[message] = level
		case "Log", "Check", "Sugar":
			t.Errorf("%s: use the method of the level: Warn, Error", files.Position(call.Pos()))
		}
		return true
	})
}

// logs reports whether a method is that of a logger: called on something by that
// name, or with zap's fields, or one that nothing else has.
func logs(method *ast.SelectorExpr, args []ast.Expr) bool {
	on := ""
	switch x := method.X.(type) {
	case *ast.Ident:
		on = x.Name
	case *ast.SelectorExpr:
		on = x.Sel.Name
	}
	if name := method.Sel.Name; strings.EqualFold(on, "logger") || name == "Warn" && len(args) > 0 {
		return true
	}
	return slices.ContainsFunc(args, func(arg ast.Expr) bool {
		call, ok := arg.(*ast.CallExpr)
		if !ok {
			return false
		}
		field, ok := call.Fun.(*ast.SelectorExpr)
		if !ok {
			return false
		}
		from, ok := field.X.(*ast.Ident)
		return ok && from.Name == "zap"
	})
}
