package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distlock/distlock/internal/duration"
	"github.com/distlock/distlock/internal/pki"
)

// durationFlag is a duration that also accepts a plain number of seconds, like flock(1).
type durationFlag time.Duration

// durationVar adds a duration flag.
func durationVar(flags *pflag.FlagSet, to *time.Duration, name, shorthand string, value time.Duration, use string) {
	*to = value
	flags.VarP((*durationFlag)(to), name, shorthand, use)
}

func (d *durationFlag) Type() string { return "duration" }

// String returns "0" for zero, so that the help text omits the default.
func (d *durationFlag) String() string {
	if *d == 0 {
		return "0"
	}
	return time.Duration(*d).String()
}

func (d *durationFlag) Set(text string) error {
	if isBareNumber(text) {
		text += "s"
	}
	value, err := duration.Parse(text)
	if err != nil {
		return fmt.Errorf("%w, or a number of seconds", err)
	}
	*d = durationFlag(value)
	return nil
}

func isBareNumber(text string) bool { return !strings.ContainsFunc(text, unicode.IsLetter) }

// retentionFlag is a duration after which data is deleted. It rejects a bare number that was
// probably meant as days or hours.
type retentionFlag struct{ *durationFlag }

// errAmbiguous is wrapped by the error for such a number.
var errAmbiguous = errors.New("needs a unit")

// Set implements pflag.Value.
func (r retentionFlag) Set(text string) error {
	if err := r.durationFlag.Set(text); err != nil {
		return err
	}
	age := time.Duration(*r.durationFlag)
	plausibleSeconds := age <= 0 || age%time.Hour == 0 || age >= duration.Day
	if isBareNumber(text) && !plausibleSeconds {
		return fmt.Errorf("%w, because older data is deleted: write %sd for days, %[2]sh for hours or %[2]ss for seconds", errAmbiguous, text)
	}
	return nil
}

// expectedValue describes what a flag accepts, replacing the raw parser error from pflag.
func expectedValue(err *pflag.InvalidValueError) string {
	cause := err.Unwrap().Error()
	kind := err.GetFlag().Value.Type()
	switch {
	case !strings.HasPrefix(cause, "strconv.") && !strings.HasPrefix(cause, "time: "):
		return cause
	case kind == "bool":
		return "must be true or false"
	case kind == "duration":
		return "must be a duration such as 30s"
	case strings.HasPrefix(kind, "uint"):
		return "must be a whole number, 0 or more"
	}
	return "must be a whole number"
}

// bindEnv lets flags take their values from environment variables. Use it only for server settings
// and connection flags: `run`, Kubernetes or an old shell may have set other DISTLOCK_ variables,
// and those must not change what a command does.
func bindEnv(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		flags.SetAnnotation(name, envAnnotation, []string{"DISTLOCK_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))})
	}
}

// envAnnotation holds the name of a flag's environment variable.
const envAnnotation = "variable"

// exclusiveFlags lists mutually exclusive flags. If one flag of a pair is set, the other is not
// read from the environment or the configuration file.
var exclusiveFlags = [][2]string{
	{"in-memory", "data-dir"}, {"in-memory", "peer-address"}, {"in-memory", "peer-listen"},
	{"in-memory", "initial-cluster"}, {"in-memory", "moved"}, {"in-memory", "join"}, {"initial-cluster", "join"},
	{"in-memory", "peer-cert"}, {"in-memory", "peer-key"}, {"in-memory", "peer-ca"},
	{"data-dir", "endpoints"}, // in `cluster backup`
}

// isExcluded reports whether one of the given flags excludes flag.
func isExcluded(flag string, given map[string]bool) bool {
	return slices.ContainsFunc(exclusiveFlags, func(pair [2]string) bool {
		return pair[0] == flag && given[pair[1]] || pair[1] == flag && given[pair[0]]
	})
}

// sourceAnnotation records where a flag's value came from, unless that is the command line.
const sourceAnnotation = "source"

// fillFlags fills in the flags that are not set yet. value returns a flag's text and its source,
// or an empty source to leave the flag unchanged.
func fillFlags(flags *pflag.FlagSet, value func(*pflag.Flag) (text, from string)) error {
	var failed error
	given, excluding := make(map[string]bool), make(map[string]bool)
	flags.Visit(func(f *pflag.Flag) {
		given[f.Name] = true
		excluding[f.Name] = f.Value.String() != f.DefValue // --in-memory=false excludes nothing
	})
	flags.VisitAll(func(f *pflag.Flag) {
		if given[f.Name] || failed != nil || isExcluded(f.Name, excluding) {
			return
		}
		text, from := value(f)
		if from == "" {
			return
		}
		if err := flags.Set(f.Name, text); err != nil {
			if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
				err = errors.New(expectedValue(invalid))
			}
			failed = usage("%s=%q: %w", from, text, err)
		} else {
			failed = checkFlagValue(f, from, text)
		}
		flags.SetAnnotation(f.Name, sourceAnnotation, []string{from})
	})
	return failed
}

// fromEnvironment fills in flags from their environment variables. An empty variable counts as
// unset, except where falling back to the default would select a different set of locks.
func fromEnvironment(cmd *cobra.Command) error {
	return fillFlags(cmd.Flags(), func(f *pflag.Flag) (value, from string) {
		name := f.Annotations[envAnnotation]
		if len(name) == 0 {
			return "", ""
		}
		value, set := os.LookupEnv(name[0])
		if value == "" && !(set && (f.Name == "endpoints" || f.Name == "data-dir")) || f.Name == "port" && strings.Contains(value, "://") { // Kubernetes sets this for a Service named distlock
			return "", ""
		}
		return value, name[0]
	})
}

// lifetimeFlag is a duration that requires a unit, and also accepts whole years, such as 1y.
type lifetimeFlag time.Duration

const day = duration.Day

// Set implements pflag.Value.
func (l *lifetimeFlag) Set(text string) error {
	if number, isYears := strings.CutSuffix(text, "y"); isYears {
		if years, err := strconv.ParseUint(number, 10, 32); err == nil {
			text = fmt.Sprintf("%dd", 365*years)
		}
	}
	d, err := duration.Parse(text)
	tooLong := d > pki.MaxTTL || (err != nil && duration.IsDocumented(text))
	switch {
	case tooLong:
		return fmt.Errorf("must be at most %dd", pki.MaxTTL/day)
	case err != nil:
		return errors.New("must be a number with a unit, such as 90d, 1y or 12h")
	}
	*l = lifetimeFlag(d)
	return nil
}

// String returns "0" for zero, so that the help text omits the default.
func (l *lifetimeFlag) String() string {
	if *l == 0 {
		return "0"
	}
	if d := time.Duration(*l); d%day != 0 {
		return d.String()
	}
	return fmt.Sprintf("%dd", time.Duration(*l)/day)
}

// Type implements pflag.Value.
func (l *lifetimeFlag) Type() string { return "duration" }

// completeFlag makes tab completion offer fixed values for a flag.
func completeFlag(cmd *cobra.Command, flag string, values ...string) {
	cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
}
