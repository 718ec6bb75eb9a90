// Command distlock is the lock server and its command line.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/escape"
	"github.com/distlock/distlock/internal/supervise"
)

// Exit codes, beside those of the command that `run` runs.
const (
	exitFailed      = 1
	exitUsage       = 2
	exitNotAcquired = 75 // EX_TEMPFAIL of sysexits.h
	exitLost        = 76
	exitReplaced    = 77
	exitPermanent   = 78 // EX_CONFIG
)

// version is set by the linker for a release.
var version = ""

func versionString() string {
	if version != "" {
		return version
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "dev"
}

// exitError is an error with an exit code of its own; a nil err says nothing.
// With a signal this process ends by it, so that a shell sees what happened.
type exitError struct {
	code   int
	err    error
	signal syscall.Signal
}

func (e *exitError) Error() string {
	if e.err == nil {
		return ""
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// faults are mistakes that are told together, a line each. The first has the exit code.
type faults []error

func (f faults) Error() string { return errors.Join(f...).Error() }

func (f faults) Unwrap() []error { return f }

func usage(format string, args ...any) error {
	return &exitError{code: exitUsage, err: fmt.Errorf(format, args...)}
}

func main() {
	if how, ok := os.LookupEnv("_DISTLOCK_COMPLETE"); ok {
		os.Exit(originalCompletion(how, os.Stdout))
	}
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the client's warnings are for programs; commands have their own
	code, sig := run(os.Args[1:])
	messages.settle(lastWords)
	if sig != 0 {
		supervise.Die(sig)
	}
	os.Exit(code)
}

// run returns the exit code, and the signal to end by, if any.
func run(args []string) (int, syscall.Signal) {
	ctx, interrupted := untilSignal(context.Background(), os.Interrupt, syscall.SIGTERM)
	root, out := rootCommand(), &output{file: os.Stdout}
	root.SetArgs(args)
	root.SetOut(out)
	err := root.ExecuteContext(context.WithValue(ctx, commandLineKey{}, args))
	if err == nil {
		err = out.err()
	}
	if err == nil {
		return 0, 0
	}
	if sig := interrupted(); sig != 0 && errors.Is(err, context.Canceled) {
		return 128 + int(sig), sig
	}
	all, ok := errors.AsType[faults](err)
	if !ok {
		all = faults{err}
	}
	var lines []string
	for _, err := range all {
		if text := line(err); text != "" {
			lines = append(lines, text)
		}
	}
	if len(lines) > 0 {
		messages.say(strings.Join(lines, "\ndistlock: "))
	}
	if exit, ok := errors.AsType[*exitError](err); ok {
		return exit.code, exit.signal
	}
	return exitCode(err), 0
}

// exitCode is an error's.
func exitCode(err error) int {
	var exit *exitError
	var e *client.Error
	var wrong interface{ WrongUsage() }
	switch {
	case errors.As(err, &exit):
		return exit.code
	case errors.As(err, &wrong):
		return exitUsage
	case errors.As(err, &e) && e.Reason == "LIMIT_DISAGREES": // a matter of what others have asked for
	case errors.Is(err, client.ErrUnavailable): // of a lock, too: nobody has said that it is not free
	case errors.Is(err, client.ErrNotAcquired):
		return exitNotAcquired
	case errors.Is(err, client.ErrInvalid):
		return exitUsage
	}
	return exitFailed
}

// untilSignal returns a context that one of the signals ends, and which one did; the
// next ends the process.
func untilSignal(parent context.Context, list ...os.Signal) (context.Context, func() syscall.Signal) {
	ctx, cancel := context.WithCancel(parent)
	signals := make(chan os.Signal, 1)
	for _, sig := range list {
		if !signal.Ignored(sig) { // by nohup, say, or a shell for its background
			signal.Notify(signals, sig)
		}
	}
	var got atomic.Int64
	go func() {
		defer cancel()
		defer signal.Stop(signals)
		select {
		case sig := <-signals:
			got.Store(int64(sig.(syscall.Signal)))
		case <-parent.Done():
		}
	}()
	return ctx, func() syscall.Signal { return syscall.Signal(got.Load()) }
}

// endedBy is a command's error, or the end by the signal that has caused it; 0 for none.
func endedBy(sig syscall.Signal, err error) error {
	if err == nil || sig == 0 {
		return err
	}
	return &exitError{code: 128 + int(sig), signal: sig}
}

// outliveReaders keeps this process from ending, as most do, when it writes to its
// standard output or error and their reader has gone. The signal is not ignored:
// commands that are started would ignore it too.
func outliveReaders() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

var lineBreaks = regexp.MustCompile(`\s*\n\s*`)

// line is an error in one line.
func line(err error) string {
	text := escape.Text(lineBreaks.ReplaceAllString(strings.TrimSpace(err.Error()), " "))
	if errors.Is(err, context.DeadlineExceeded) && text == context.DeadlineExceeded.Error() {
		return "no server answered in time"
	}
	return text
}

func rootCommand() *cobra.Command {
	root := serveCommand("distlock")
	root.Short = "A lock service with leases and fencing tokens"
	root.Long = `distlock hands out locks that expire, with fencing tokens that only ever rise.

Without a command it runs the server, as 'distlock serve' does, with the same
flags: see 'distlock serve --help'.`
	root.Example = `  distlock                                run the server on [::]:50051
  distlock run nightly -- ./backup.sh     run a command while holding a lock
  distlock lock ls                        see who holds what, and who waits`
	root.SilenceErrors, root.SilenceUsage = true, true
	root.CompletionOptions.DisableDefaultCmd = true
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages", ".FlagUsagesWrapped 81"))
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if wrong, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
			return usage("%s%s", strings.TrimSuffix(err.Error(), wrong.Unwrap().Error()), inWords(wrong))
		}
		if before := cmd.Flags().Args(); cmd.HasSubCommands() && len(before) > 0 { // the flag is of the command that was meant
			return noArgs(cmd, before)
		}
		return usage("%w; see '%s --help'", err, cmd.CommandPath())
	})
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if err := checkEmpty(cmd, args); err != nil {
			return err
		}
		return fromEnvironment(cmd)
	}
	root.Flags().Bool("install-completion", false, "install completion for this shell")
	root.Flags().Bool("show-completion", false, "print its completion script")
	serve := serveCommand("serve")
	serve.Short = "Run the server"
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd == root {
			serve.Flags().VisitAll(func(f *pflag.Flag) {
				root.Flags().Lookup(f.Name).Hidden = f.Name != "help" && !strings.HasSuffix(f.Name, "version")
			})
		}
		help(cmd, args)
	})
	root.AddCommand(serve, runCommand(), lockCommand(), leaseCommand(), clusterCommand(), doctorCommand(), certCommand(), policyCommand(), tokenCommand(), configCommand(), benchCommand(),
		versionCommand(), completionCommand())
	return root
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

// checkText refuses the text that a flag was set to if it, or an element of a list, is
// empty, or if it is a path that a shell should have expanded. from is where the text comes
// from.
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

// hasVariable marks the flags that may come from the environment: those of the server,
// and those that say which server to ask and how. What a command does comes from its
// line alone, whatever else set a variable of that name: `run` for its command,
// Kubernetes for a Service, a shell of hours ago.
func hasVariable(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		flags.SetAnnotation(name, variable, []string{"DISTLOCK_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))})
	}
}

const variable = "variable"

// exclusive are pairs of flags of which one alone has a meaning: a flag that is given is
// not held against what the environment says for the other.
var exclusive = [][2]string{
	{"in-memory", "data-dir"}, {"in-memory", "peer-address"}, {"in-memory", "peer-listen"},
	{"in-memory", "initial-cluster"}, {"in-memory", "moved"}, {"in-memory", "join"}, {"initial-cluster", "join"},
	{"in-memory", "peer-cert"}, {"in-memory", "peer-key"}, {"in-memory", "peer-ca"},
	{"data-dir", "endpoints"}, // of cluster backup
}

// excluded reports whether one of the flags given excludes a flag.
func excluded(flag string, given map[string]bool) bool {
	return slices.ContainsFunc(exclusive, func(pair [2]string) bool {
		return pair[0] == flag && given[pair[1]] || pair[1] == flag && given[pair[0]]
	})
}

// source is where a flag's value comes from, if not from the command line.
const source = "source"

// take gives flags that were not given their values from elsewhere: a function that says
// the value of a flag, if there is one, and where it comes from.
func take(flags *pflag.FlagSet, value func(*pflag.Flag) (text, from string)) error {
	var failed error
	given, excluding := make(map[string]bool), make(map[string]bool)
	flags.Visit(func(f *pflag.Flag) {
		given[f.Name] = true
		excluding[f.Name] = f.Value.String() != f.DefValue // --in-memory=false excludes nothing
	})
	flags.VisitAll(func(f *pflag.Flag) {
		if given[f.Name] || failed != nil || excluded(f.Name, excluding) {
			return
		}
		text, from := value(f)
		if from == "" {
			return
		}
		if err := flags.Set(f.Name, text); err != nil {
			if wrong, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
				err = errors.New(inWords(wrong))
			}
			failed = usage("%s=%q: %w", from, text, err)
		} else {
			failed = checkText(f, from, text)
		}
		flags.SetAnnotation(f.Name, source, []string{from})
	})
	return failed
}

// fromEnvironment takes flags that were not given from their variables. An empty variable
// counts as unset, except where the default would be other locks.
func fromEnvironment(cmd *cobra.Command) error {
	return take(cmd.Flags(), func(f *pflag.Flag) (value, from string) {
		name := f.Annotations[variable]
		if len(name) == 0 {
			return "", ""
		}
		value, set := os.LookupEnv(name[0])
		if value == "" && !(set && (f.Name == "endpoints" || f.Name == "data-dir")) || f.Name == "port" && strings.Contains(value, "://") { // Kubernetes makes that for a Service named distlock
			return "", ""
		}
		return value, name[0]
	})
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: noArgs,
		Run: func(cmd *cobra.Command, _ []string) { fmt.Fprintln(cmd.OutOrStdout(), "distlock "+versionString()) },
	}
}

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

// suggestion returns the command that was probably meant by a word after cmd: one of that name
// elsewhere, preferably for locks, or one with a similar name; "" for none.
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

// exactly is cobra.ExactArgs with our words.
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

// optionalArg returns the argument that atMostOne allows, or "".
func optionalArg(args []string) string { return append(args, "")[0] }
