package main

import (
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if cmd.HasSubCommands() {
		if meant := suggestion(cmd, args[0]); meant != "" {
			return usage("%q is not a command of %s: did you mean '%s'?", args[0], cmd.CommandPath(), meant)
		}
		return usage("%q is not a command of %s; see '%s --help'", args[0], cmd.CommandPath(), cmd.CommandPath())
	}
	return usage("%s takes no argument, and was given %q", cmd.CommandPath(), args[0])
}

// suggestion returns the command that a mistyped word probably means: one of that name in another
// group, preferably lock, or one with a similar name. It returns "" for none.
func suggestion(cmd *cobra.Command, word string) string {
	if usual := map[string]string{"list": "ls", "show": "get", "unlock": "release"}[word]; usual != "" {
		word = usual
	}
	lock, _, _ := cmd.Root().Find([]string{"lock"})
	places := append([]*cobra.Command{cmd, lock}, cmd.Root().Commands()...)
	for _, at := range places {
		for _, c := range at.Commands() {
			if c.Name() == word {
				return c.CommandPath()
			}
		}
	}
	for _, at := range places {
		at.SuggestionsMinimumDistance = min(len(word)/2, 2)
		if similar := at.SuggestionsFor(word); len(similar) > 0 {
			return at.CommandPath() + " " + similar[0]
		}
	}
	return ""
}

// exactly is cobra.ExactArgs with a message that names the arguments.
func exactly(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == len(names) {
			return nil
		}
		return usage("%s takes %s, and was given %d arguments", cmd.CommandPath(), strings.Join(names, " "), len(args))
	}
}

func atMostOne(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) <= 1 {
			return nil
		}
		return usage("%s takes at most one %s, and was given %d arguments", cmd.CommandPath(), name, len(args))
	}
}

// optionalArg returns the argument that atMostOne allows, or "".
func optionalArg(args []string) string { return append(args, "")[0] }

// group is a command that only has subcommands.
func group(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Args: noArgs, RunE: func(cmd *cobra.Command, args []string) error {
		return usage("%s needs a command; see '%s --help'", cmd.CommandPath(), cmd.CommandPath())
	}}
	cmd.AddCommand(commands...)
	return cmd
}

// commandLineKey is the context key of the program's arguments, which cobra does not expose.
type commandLineKey struct{}

func commandLine(cmd *cobra.Command) []string {
	args, _ := cmd.Context().Value(commandLineKey{}).([]string)
	return args
}

// emptyText says that a flag, variable, key or argument is empty.
const emptyText = "%s is empty: give it a value, or remove it"

// checkEmpty refuses empty flags and arguments, as in --endpoints "$UNSET": the command
// would use the default, and lock at another server.
func checkEmpty(cmd *cobra.Command, args []string) error {
	if cmd.DisableFlagParsing { // completion
		return nil
	}
	// A flag that is repeated keeps only its last value, and a list drops an empty one, so
	// the command line is parsed again.
	line := pflag.NewFlagSet("", pflag.ContinueOnError)
	line.AddFlagSet(cmd.Flags())
	if err := line.ParseAll(commandLine(cmd), func(f *pflag.Flag, text string) error { return checkText(f, "--"+f.Name, text) }); err != nil {
		return err
	}
	use, _, runs := strings.Cut(cmd.Use, " -- ")
	if runs { // the arguments of its command may be empty
		args, _, _ = splitRun(cmd, args)
	}
	if i := slices.Index(args, ""); i >= 0 {
		names := strings.Fields(use)
		return usage(emptyText, strings.Trim(names[min(i+1, len(names)-1)], "[]."))
	}
	return nil
}

// checkText refuses a flag value that is empty, has an empty element, or is a path that a shell
// should have expanded. from names the source of the value.
func checkText(f *pflag.Flag, from, text string) error {
	if text == "" {
		return usage(emptyText, from)
	}
	if list, ok := f.Value.(pflag.SliceValue); ok && slices.Contains(list.GetSlice(), "") {
		return usage("%s has an empty element: give it a value, or remove its comma", from)
	}
	if namesPath(f) && (text[0] == '~' || strings.Contains(text, "$")) {
		if _, err := os.Lstat(text); err != nil {
			return usage("%s: no shell has expanded %q: write the whole path, or make it first if that is its name", from, text)
		}
	}
	return nil
}

// namesFile reports whether a flag's value is the name of a file.
func namesFile(flag *pflag.Flag) bool {
	kind, _ := pflag.UnquoteUsage(flag)
	return kind == "FILE"
}

// namesPath reports whether a flag's value is the name of a file or directory.
func namesPath(flag *pflag.Flag) bool {
	return namesFile(flag) || flag.Name == "data-dir" || flag.Name == "dir"
}
