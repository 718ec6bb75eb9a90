package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// noArgs is like cobra.NoArgs, but suggests a command.
func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if cmd.HasSubCommands() {
		if suggested := suggestCommand(cmd, args[0]); suggested != "" {
			return usage("unknown command %q for %s; did you mean '%s'?", args[0], cmd.CommandPath(), suggested)
		}
		return usage("unknown command %q for %s; see '%s --help'", args[0], cmd.CommandPath(), cmd.CommandPath())
	}
	return usage("unexpected argument %q; see '%s --help'", args[0], cmd.CommandPath())
}

// suggestCommand returns the command that the user probably meant, or "" if there is none. It
// prefers an exact match in another group, starting with lock, over a similar name.
func suggestCommand(cmd *cobra.Command, word string) string {
	if usual := map[string]string{"list": "ls", "show": "get", "unlock": "release"}[word]; usual != "" {
		word = usual
	}
	lock, _, _ := cmd.Root().Find([]string{"lock"})
	groups := append([]*cobra.Command{cmd, lock}, cmd.Root().Commands()...)
	for _, parent := range groups {
		for _, c := range parent.Commands() {
			if c.Name() == word {
				return c.CommandPath()
			}
		}
	}
	for _, parent := range groups {
		parent.SuggestionsMinimumDistance = min(len(word)/2, 2)
		if similar := parent.SuggestionsFor(word); len(similar) > 0 {
			return parent.CommandPath() + " " + similar[0]
		}
	}
	return ""
}

// exactArgs is like cobra.ExactArgs, but its error names the expected arguments.
func exactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == len(names) {
			return nil
		}
		got := fmt.Sprintf("%d arguments", len(args))
		if len(args) == 1 {
			got = "1 argument"
		}
		return usage("expected %s, got %s; see '%s --help'", strings.Join(names, " "), got, cmd.CommandPath())
	}
}

// atMostOneArg allows one optional argument with the given name.
func atMostOneArg(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) <= 1 {
			return nil
		}
		return usage("expected at most one %s, got %d arguments; see '%s --help'", name, len(args), cmd.CommandPath())
	}
}

// optionalArg returns the argument that atMostOneArg allows, or "" if it is absent.
func optionalArg(args []string) string { return append(args, "")[0] }

// commandGroup returns a command that only holds subcommands.
func commandGroup(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Args: noArgs, RunE: func(cmd *cobra.Command, args []string) error {
		return usage("%q requires a subcommand; see '%s --help'", cmd.Name(), cmd.CommandPath())
	}}
	cmd.AddCommand(commands...)
	return cmd
}

// commandLineKey is the context key for the raw program arguments, which cobra does not expose.
type commandLineKey struct{}

// commandLine returns the raw program arguments.
func commandLine(cmd *cobra.Command) []string {
	args, _ := cmd.Context().Value(commandLineKey{}).([]string)
	return args
}

// emptyValueFormat is the message for an empty flag, variable or key.
const emptyValueFormat = "%s is empty: set a value or remove it"

// checkEmpty rejects empty flags and arguments, as in --endpoints "$UNSET". Otherwise the command
// would fall back to the default and acquire the lock on the wrong server.
func checkEmpty(cmd *cobra.Command, args []string) error {
	if cmd.DisableFlagParsing { // shell completion
		return nil
	}
	// Parse the command line again, because a repeated flag keeps only its last value and a list
	// flag drops an empty one.
	line := pflag.NewFlagSet("", pflag.ContinueOnError)
	line.AddFlagSet(cmd.Flags())
	if err := line.ParseAll(commandLine(cmd), func(f *pflag.Flag, text string) error { return checkFlagValue(f, "--"+f.Name, text) }); err != nil {
		return err
	}
	use, _, wrapsCommand := strings.Cut(cmd.Use, " -- ")
	if wrapsCommand { // the wrapped command may have empty arguments
		args, _, _ = splitRun(cmd, args)
	}
	if i := slices.Index(args, ""); i >= 0 {
		names := strings.Fields(use)
		return usage("%s is empty: pass a value", strings.Trim(names[min(i+1, len(names)-1)], "[]."))
	}
	return nil
}

// checkFlagValue rejects a value that is empty, has an empty element, or is a path that a shell
// should have expanded. from names the source of the value.
func checkFlagValue(f *pflag.Flag, from, text string) error {
	if text == "" {
		return usage(emptyValueFormat, from)
	}
	if list, ok := f.Value.(pflag.SliceValue); ok && slices.Contains(list.GetSlice(), "") {
		return usage("%s has an empty element: set a value or remove the extra comma", from)
	}
	if isPathFlag(f) && (text[0] == '~' || strings.Contains(text, "$")) {
		if _, err := os.Lstat(text); err != nil {
			return usage("%s: %q was not expanded by a shell: use the full path, or create it first if the name is literal", from, text)
		}
	}
	return nil
}

// isFileFlag reports whether a flag takes a file name.
func isFileFlag(flag *pflag.Flag) bool {
	kind, _ := pflag.UnquoteUsage(flag)
	return kind == "FILE"
}

// isPathFlag reports whether a flag takes a file or directory name.
func isPathFlag(flag *pflag.Flag) bool {
	return isFileFlag(flag) || flag.Name == "data-dir" || flag.Name == "dir"
}

// splitRun splits the arguments at "--" into lock names and the command. An extra "--" may
// precede names that begin with a dash.
func splitRun(cmd *cobra.Command, args []string) (names, argv []string, err error) {
	dash, skip := cmd.ArgsLenAtDash(), 0
	if dash == 0 {
		if dash = slices.Index(args, "--"); dash > 0 {
			skip = 1
		} else {
			dash = 0
		}
	}
	switch {
	case dash < 0 || dash+skip == len(args):
		return nil, nil, usage("run requires a command after --, as in: distlock run NAME -- CMD ARGS")
	case dash == 0:
		return nil, nil, usage("run requires a lock NAME before --")
	case args[dash+skip] == "":
		return nil, nil, usage("the command after -- is empty: name a program, as in: distlock run NAME -- CMD ARGS")
	}
	return args[:dash], args[dash+skip:], nil
}

// shellQuote quotes a word for a POSIX shell.
func shellQuote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }
