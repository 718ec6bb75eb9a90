package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distlock/distlock/internal/pki"
)

// durationFlag is a duration that may also be a number of seconds, as flock(1)
// has it.
type durationFlag time.Duration

func durationVar(flags *pflag.FlagSet, to *time.Duration, name, shorthand string, value time.Duration, use string) {
	*to = value
	flags.VarP((*durationFlag)(to), name, shorthand, use)
}

func (d *durationFlag) Type() string { return "duration" }

// String is "0" for none: help shows no such default.
func (d *durationFlag) String() string {
	if *d == 0 {
		return "0"
	}
	return time.Duration(*d).String()
}

func (d *durationFlag) Set(text string) error {
	if !strings.ContainsAny(text, "hmsuµn") {
		text += "s"
	}
	value, err := time.ParseDuration(text)
	if err != nil {
		return errors.New("it must be a duration as in 30s, or a number of seconds")
	}
	*d = durationFlag(value)
	return nil
}

// expectedValue says what a flag's value must be, where pflag has only a parser's error.
func expectedValue(err *pflag.InvalidValueError) string {
	cause := err.Unwrap().Error()
	kind := err.GetFlag().Value.Type()
	switch {
	case !strings.HasPrefix(cause, "strconv.") && !strings.HasPrefix(cause, "time: "):
		return cause
	case kind == "bool":
		return "it must be true or false"
	case kind == "duration":
		return "it must be a duration as in 30s"
	case strings.HasPrefix(kind, "uint"):
		return "it must be a whole number, 0 or more"
	}
	return "it must be a whole number"
}

// bindEnv lets flags take their values from the environment. Only server settings and connection
// flags may: `run`, Kubernetes or an old shell may have set other DISTLOCK_ variables, which must
// not change what a command does.
func bindEnv(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		flags.SetAnnotation(name, envAnnotation, []string{"DISTLOCK_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))})
	}
}

const envAnnotation = "variable"

// exclusive lists pairs of flags that exclude each other. If one is given, the environment and the
// configuration file are ignored for the other.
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

// sourceAnnotation is where a flag's value comes from, if not from the command line.
const sourceAnnotation = "source"

// fillFlags sets the flags that were not given. value returns a flag's text and its source, or no
// source to leave the flag alone.
func fillFlags(flags *pflag.FlagSet, value func(*pflag.Flag) (text, from string)) error {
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
				err = errors.New(expectedValue(wrong))
			}
			failed = usage("%s=%q: %w", from, text, err)
		} else {
			failed = checkText(f, from, text)
		}
		flags.SetAnnotation(f.Name, sourceAnnotation, []string{from})
	})
	return failed
}

// fromEnvironment fills flags from their variables. An empty variable counts as unset, except
// where the default would select different locks.
func fromEnvironment(cmd *cobra.Command) error {
	return fillFlags(cmd.Flags(), func(f *pflag.Flag) (value, from string) {
		name := f.Annotations[envAnnotation]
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

// lifetime is a duration that may be in days and years: 90d, 1y.
type lifetime time.Duration

const day = 24 * time.Hour

// Set implements pflag.Value.
func (l *lifetime) Set(text string) error {
	for unit, of := range map[string]time.Duration{"d": day, "y": 365 * day} {
		if n, err := strconv.ParseUint(strings.TrimSuffix(text, unit), 10, 32); err == nil && strings.HasSuffix(text, unit) {
			if n > uint64(pki.MaxTTL/of) {
				return fmt.Errorf("at most %dd are possible", pki.MaxTTL/day)
			}
			*l = lifetime(time.Duration(n) * of)
			return nil
		}
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return errors.New("it is a number with a unit, as in 90d, 1y or 12h")
	}
	*l = lifetime(d)
	return nil
}

// String implements pflag.Value.
func (l *lifetime) String() string {
	if d := time.Duration(*l); d == 0 || d%day != 0 {
		return d.String()
	}
	return fmt.Sprintf("%dd", time.Duration(*l)/day)
}

// Type implements pflag.Value.
func (l *lifetime) Type() string { return "duration" }
