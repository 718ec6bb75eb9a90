package main

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/userfile"
	"github.com/distlock/distlock/internal/yamlfile"
)

// configFile is the server's configuration file. Its keys are the names of flags.
type configFile struct {
	path string // "" for none
	text []byte
	keys int
	// For the keys that no flag or variable overrides:
	lines map[string]int
	names map[string]string // of files, which they have
}

func (f *serveFlags) addFile(flags *pflag.FlagSet) {
	flags.StringVar(&f.file.path, "config", "", "`FILE` with settings; flags and variables win")
	bindEnv(flags, "config")
}

// settings are the flags that a configuration file may have, with their defaults.
func settings() *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(serveFlags).add(flags)
	return flags
}

// maxReportedErrors limits how many errors are reported for one file.
const maxReportedErrors = 100

// read reads the file, and gives flags that neither the command line nor the environment
// set their values. It returns all that is wrong in the file.
func (c *configFile) read(flags *pflag.FlagSet) (wrong errorList) {
	if c.path == "" {
		return nil
	}
	var err error
	if c.text, err = userfile.ReadWhole(c.path); err != nil {
		return errorList{fmt.Errorf("configuration: %w", err)}
	}
	if len(c.text) == 0 { // on a full disk, say; a server with its defaults is open to everybody
		return errorList{fmt.Errorf("configuration: %s is empty: a file without settings has a comment", c.path)}
	}
	c.lines, c.names = make(map[string]int), make(map[string]string)
	report := func(err error) {
		if mistake, ok := errors.AsType[*userfile.FileError](err); ok {
			mistake.File = c.path
		}
		wrong = append(wrong, err)
	}
	content, err := yamlfile.Parse(c.text, "a configuration")
	switch {
	case err != nil:
		report(err)
		return wrong
	case content == nil: // comments alone, say
		return nil
	}
	known, values, lines := settings(), make(map[string]string), make(map[string]int)
	for pair, err := range yamlfile.Pairs(content, "a configuration") {
		if len(wrong) == maxReportedErrors {
			return append(wrong, fmt.Errorf("%s has more mistakes: is it another file?", c.path))
		}
		if err != nil {
			report(err)
			continue
		}
		flag := known.Lookup(pair.Key.Value)
		if flag == nil {
			report(unknownKeyError(pair.Key, known))
			continue
		}
		if isEmpty(pair.Value) && !namesFile(flag) && listsAllSettings(content) {
			continue
		}
		if values[flag.Name], err = settingOf(known, flag, pair.Value); err != nil {
			report(err)
		}
		lines[flag.Name] = pair.Key.Line
	}
	if wrong != nil {
		return wrong
	}
	c.keys = len(lines)
	err = fillFlags(flags, func(flag *pflag.Flag) (value, from string) {
		line := lines[flag.Name]
		if line == 0 {
			return "", ""
		}
		c.lines[flag.Name] = line
		if namesPath(flag) {
			c.names[flag.Name] = values[flag.Name]
		}
		return values[flag.Name], fmt.Sprintf("%s:%d", c.path, line)
	})
	if err != nil {
		return errorList{err}
	}
	return nil
}

// has reports whether the server has all these settings from the file.
func (c *configFile) has(keys ...string) bool {
	return !slices.ContainsFunc(keys, func(key string) bool { return c.lines[key] == 0 })
}

// unknownKeyError suggests a similar key for an unknown one.
func unknownKeyError(key *yaml.Node, known *pflag.FlagSet) error {
	typed := strings.ReplaceAll(strings.ToLower(key.Value), "_", "-")
	typed = strings.TrimPrefix(strings.TrimLeft(typed, "-"), "distlock-")
	names := &cobra.Command{} // which knows how far words are apart
	known.VisitAll(func(f *pflag.Flag) {
		names.AddCommand(&cobra.Command{Use: f.Name, Run: func(*cobra.Command, []string) {}})
	})
	for ; typed != "" && len(typed) < 50 && names.SuggestionsMinimumDistance <= len(typed)/3; names.SuggestionsMinimumDistance++ {
		if near := names.SuggestionsFor(typed); len(near) > 0 {
			return yamlfile.Wrong(key, "unknown key %s: did you mean %s?", key.Value, near[0])
		}
	}
	return yamlfile.Wrong(key, "unknown key %.200q: the keys are the flags of 'distlock serve --help'", key.Value)
}

// isEmpty reports whether a setting has no value, as when a template's variable is unset.
func isEmpty(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && n.Value == "" || n.Kind == yaml.SequenceNode && len(n.Content) == 0
}

// listsAllSettings reports whether a file lists all settings, as `config show --all -o yaml` of earlier
// builds and -o json write them: "" and [] are defaults there. The names are those of such settings.
func listsAllSettings(content *yaml.Node) bool {
	for _, name := range []string{"advertise-address", "join", "metrics-address", "moved", "node-id", "peer-address", "peer-listen", "tls-client-auth", "tls-mode"} {
		if !slices.ContainsFunc(content.Content, func(n *yaml.Node) bool { return n.Value == name }) {
			return false
		}
	}
	return true
}

// wholeNumber matches only decimal numbers: YAML and Go read 010 as 8.
var wholeNumber = regexp.MustCompile(`^-?(0|[1-9][0-9]*)$`)

// settingOf converts a YAML value to the text that its flag takes, and validates it by setting the
// flag.
func settingOf(flags *pflag.FlagSet, flag *pflag.Flag, n *yaml.Node) (text string, err error) {
	if isEmpty(n) {
		return "", &exitError{code: exitUsage, err: yamlfile.Wrong(n, emptyText, flag.Name)}
	}
	switch flag.Value.Type() {
	case "string":
		if text, err = yamlfile.Text(n, flag.Name); err != nil && n.Kind == yaml.SequenceNode && n.Style == yaml.FlowStyle { // [::]
			err = yamlfile.Wrong(n, "%s must be text, and is a list: put it in quotes", flag.Name)
		}
	case "stringSlice":
		if n.Kind == yaml.ScalarNode { // one item, or a list as the flag takes it
			return yamlfile.Text(n, flag.Name)
		}
		var list []string
		err = yamlfile.EachItem(n, flag.Name, func(item *yaml.Node) error {
			one, err := yamlfile.Text(item, "each of "+flag.Name)
			if isEmpty(item) {
				err = &exitError{code: exitUsage, err: yamlfile.Wrong(item, emptyText, "an element of "+flag.Name)}
			}
			list = append(list, one)
			return err
		})
		text = asList(list)
	default:
		kind, fits := flag.Value.Type(), false
		switch n.Tag {
		case "!!bool":
			fits = kind == "bool"
		case "!!int":
			fits = kind != "bool" && wholeNumber.MatchString(n.Value)
		case "!!str": // in quotes, as templates write it
			fits = kind == "duration" || kind != "bool" && wholeNumber.MatchString(n.Value) || kind == "bool" && (n.Value == "true" || n.Value == "false")
		case "!!float":
			fits = kind == "duration"
		}
		if text = n.Value; !fits || flags.Set(flag.Name, text) != nil {
			unquote := ""
			if n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle) != 0 {
				unquote = ", in quotes"
			}
			err = yamlfile.Wrong(n, "%s must be %s, and is %s%s", flag.Name, kinds[kind], yamlfile.Shown(n), unquote)
		}
	}
	return text, err
}

// kinds are the types of flags that are not text or lists, in words.
var kinds = map[string]string{
	"bool": "true or false", "int": "a whole number such as 5000", "int64": "a whole number such as 5000",
	"duration": "a time such as 500ms, 30s or 1h",
}

// asList is a list as a flag takes it.
func asList(list []string) string {
	if len(list) == 0 {
		return ""
	}
	var b strings.Builder
	w := csv.NewWriter(&b)
	w.Write(list)
	w.Flush()
	return strings.TrimSuffix(b.String(), "\n")
}

// flagName finds flags in messages.
var flagName = regexp.MustCompile(`--([a-z][a-z-]*[a-z])`)

// locate adds line numbers to errors, and sorts by them.
func (c *configFile) locate(wrong []error) (list errorList) {
	for _, err := range wrong {
		list = append(list, c.located(err))
	}
	slices.SortStableFunc(list, func(a, b error) int { return cmp.Compare(lineOf(a), lineOf(b)) })
	return list
}

func lineOf(err error) int {
	if mistake, ok := errors.AsType[*userfile.FileError](err); ok {
		return mistake.Line
	}
	return 0
}

// located adds the line number to an error that names a setting from the file, or a file that such
// a setting names.
func (c *configFile) located(err error) error {
	if field, ok := errors.AsType[*server.FieldError](err); ok {
		err = usage("%s", field.Named(flagOf))
	}
	code, text := exitCode(err), err.Error()
	var lines []int // of what the message names
	if code == exitUsage {
		for _, m := range flagName.FindAllStringSubmatch(text, -1) {
			if c.has(m[1]) {
				lines = append(lines, c.lines[m[1]])
			}
		}
	} else {
		for key, name := range c.names {
			if regexp.MustCompile(`(^|\s)` + regexp.QuoteMeta(name) + `(:|\s|$)`).MatchString(text) {
				lines = append(lines, c.lines[key])
			}
		}
		if len(lines) > 1 { // two settings name one file
			lines = []int{0}
		}
	}
	if lines == nil {
		return err
	}
	if code == exitUsage {
		text = flagName.ReplaceAllString(text, "$1")
	}
	return &exitError{code: code, err: &userfile.FileError{File: c.path, Line: lines[0], Message: text}}
}
