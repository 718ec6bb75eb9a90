//go:build unix

package cmdline

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/escape"
	"github.com/distlock/distlock/internal/test/kit/usertext"
)

// TestShellQuoteSurvivesShells has each installed shell print the quoted words. Only sh is required.
func TestShellQuoteSurvivesShells(t *testing.T) {
	words := append([]string{
		"", "a", "a b", "it's", `a\`, `\'`, `a\\b`, "$(echo x)", "`echo x`", "$HOME", "*", "?", "[a]", "{a,b}", "~", "#", "=ls", "a=b", "%self", "!!", "a;b",
		"a>b", "'\n1", "a\xffb", "é",
	}, usertext.Samples...)
	for shell, hasEscapes := range map[string]bool{"sh": false, "bash": true, "zsh": true, "fish": false} {
		if _, err := exec.LookPath(shell); err != nil && shell != "sh" {
			continue
		}
		script, want := `printf '%s\000'`, ""
		for _, word := range words {
			quoted := ShellQuote(word)
			if strings.ContainsFunc(quoted, escape.Hidden) {
				t.Errorf("ShellQuote(%q) = %q, want no hidden character", word, quoted)
			}
			isUnsupported := strings.HasPrefix(quoted, "$") && !hasEscapes
			if !isUnsupported && !strings.Contains(word, "\x00") { // no argument can contain a NUL byte
				script, want = script+" "+quoted, want+word+"\x00"
			}
		}
		cmd := exec.Command(shell, "-c", script)
		cmd.Dir = t.TempDir()
		cmd.Env = []string{"HOME=" + cmd.Dir, "LANG=C.UTF-8", "PATH=" + os.Getenv("PATH")}
		if got, err := cmd.Output(); err != nil || string(got) != want {
			t.Errorf("%s printed %q, %v, want %q", shell, got, err, want)
		}
	}
}
