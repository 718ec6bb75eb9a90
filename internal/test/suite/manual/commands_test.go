//go:build full && linux

package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const referenceIntroduction = `# Commands

<!-- Generated from the commands' help. To update it, run: go test -tags full ./internal/test/suite/manual -run TestCommandReference -rewrite -->

This page shows what each command prints with ~--help~ on Linux. [Configuration](configuration.md) describes the environment variables and
the [exit codes](configuration.md#exit-codes).

The help omits two other spellings: ~lock release --force~ is ~lock break~, and ~lock release --ask~ is ~lock recall~.
They take the same ~--by~, ~--reason~, ~--within~ and ~--yes~.

`

var (
	commandList = regexp.MustCompile(`(?m)^[\w ]*Commands:\n(?:  .*\n)+`)
	commandLine = regexp.MustCompile(`(?m)^  (\S+) +(.*)$`)
	// connectionFlags matches the section that most commands share. The page shows it once.
	connectionFlags = regexp.MustCompile(`\nConnection Flags:\n(?:  .*\n)+`)
	// serverFlags matches the sections that the config commands share with serve. The page shows them only for serve.
	serverFlags = regexp.MustCompile(`(?s)\nNetwork Flags:\n.*`)
	helpFlag    = regexp.MustCompile(`(?m)^  -h, --help .*\n`)
)

// TestCommandReference checks that docs/commands.md has the current help of every command. With -rewrite, it writes that page.
func TestCommandReference(t *testing.T) {
	t.Parallel()
	r := reference{t: t, sharedFlags: connectionFlags.FindString(commandHelp(t, "lock get")), serverFlags: serverFlags.FindString(commandHelp(t, "serve"))}
	r.addSubcommands("", commandHelp(t, ""))
	want := strings.ReplaceAll(referenceIntroduction, "~", "`") + "| Command | Purpose |\n|---|---|\n" + r.index +
		"\n## Connection flags\n\n```text" + r.sharedFlags + "```\n" + r.sections
	if *rewrite {
		if err := os.WriteFile(filepath.Join(repository, "docs", "commands.md"), []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if read(t, "docs", "commands.md") != want {
		t.Error("docs/commands.md differs from the commands' help; run: go test -tags full ./internal/test/suite/manual -run TestCommandReference -rewrite")
	}
}

// reference collects the parts of docs/commands.md.
type reference struct {
	t                                         *testing.T
	sharedFlags, serverFlags, index, sections string
}

// addSubcommands adds the commands that a command's help lists, and theirs in turn.
func (r *reference) addSubcommands(parent, parentHelp string) {
	lines := commandLine.FindAllStringSubmatch(strings.Join(commandList.FindAllString(parentHelp, -1), ""), -1)
	slices.SortFunc(lines, slices.Compare)
	for _, line := range lines {
		name, summary := strings.TrimSpace(parent+" "+line[1]), line[2]
		if name == "help" {
			continue
		}
		text, heading := commandHelp(r.t, name), "###"
		if parent == "" {
			heading = "##"
			r.index += fmt.Sprintf("| [`%s`](#distlock-%[1]s) | %s |\n", name, summary)
		}
		r.sections += fmt.Sprintf("\n%s distlock %s\n\n%s", heading, name, r.format(name, text))
		r.addSubcommands(name, text)
	}
}

// format converts help to Markdown, and leaves out what every command would repeat.
func (r *reference) format(name, text string) string {
	text, _, _ = strings.Cut(text, "\nUse \"distlock")
	note := ""
	if before, after, found := strings.Cut(text, r.sharedFlags); found {
		text, note = before+after, "\nIt also takes the [connection flags](#connection-flags).\n"
	}
	if before, found := strings.CutSuffix(text, r.serverFlags); found && name != "serve" {
		text, note = before, "\nIt also takes the flags of [`serve`](#distlock-serve).\n"
	}
	text = helpFlag.ReplaceAllString(text, "")
	text = strings.TrimSpace(strings.Replace(text+"\n", "\nFlags:\n\n", "\n", 1))
	return "```text\n" + text + "\n```\n" + note
}

// commandHelp returns what a command, such as "lock get", prints with --help.
func commandHelp(t *testing.T, command string) string {
	t.Helper()
	cmd := exec.Command(filepath.Join(binaries, "distlock"), append(strings.Fields(command), "--help")...)
	cmd.Env = []string{}
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("distlock %s --help: %v", command, err)
	}
	return string(out)
}
