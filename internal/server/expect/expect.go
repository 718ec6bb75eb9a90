// Package expect reads the operator's expectations, and judges them. Every view of health only shows
// the verdicts of Judge.
//
//	file -> Load -> []Expectation -> lease.Store.Expect -> the log -> lease.Ledger
//	                      \                                             /
//	                       `---------------> Judge <-------------------'
//
// It trusts the clocks of the leaders, and the outcomes that clients report. It never affects a grant.
package expect

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/distlock/distlock/internal/duration"
	"github.com/distlock/distlock/internal/userfile"
	"github.com/distlock/distlock/internal/yamlfile"
	"github.com/distlock/distlock/lease"
)

// Expectation says what healthy means for a lock or a prefix. A zero field is no rule.
type Expectation struct {
	lease.Subject
	SucceedsEvery, RunsAtMost, VacantAtMost time.Duration
	RefusedAtMost                           *float64 // in percent
}

// The keys of an entry.
const (
	keyLock     = "lock"
	keyPrefix   = "prefix"
	keySucceeds = "succeeds-every"
	keyRuns     = "runs-at-most"
	keyVacant   = "vacant-at-most"
	keyRefused  = "refused-at-most"
)

// timeRule is a rule whose limit is a duration.
type timeRule struct {
	key   string
	limit *time.Duration
}

func (e *Expectation) timeRules() []timeRule {
	return []timeRule{{keySucceeds, &e.SucceedsEvery}, {keyRuns, &e.RunsAtMost}, {keyVacant, &e.VacantAtMost}}
}

// Rules returns the rules in words, such as "succeeds every 26h, runs at most 2h".
func (e *Expectation) Rules() string {
	var list []string
	for _, rule := range e.timeRules() {
		if *rule.limit > 0 {
			list = append(list, strings.ReplaceAll(rule.key, "-", " ")+" "+formatLimit(*rule.limit))
		}
	}
	if e.RefusedAtMost != nil {
		list = append(list, fmt.Sprintf("refused at most %g%%", *e.RefusedAtMost))
	}
	return strings.Join(list, ", ")
}

// Load reads a file of expectations. Invalid content yields a *userfile.FileError.
func Load(path string) ([]Expectation, error) {
	text, err := userfile.ReadWhole(path)
	if err != nil {
		return nil, fmt.Errorf("expectations: %w", err)
	}
	list, err := parse(text)
	if fileErr, ok := errors.AsType[*userfile.FileError](err); ok {
		fileErr.File = path
	}
	return list, err
}

func parse(text []byte) (list []Expectation, err error) {
	content, err := yamlfile.Parse(text, "a file of expectations")
	if err != nil {
		return nil, err
	}
	if content == nil { // an editor may have truncated it, and be about to write it
		return nil, &userfile.FileError{Message: "the file is empty: to expect nothing, write []"}
	}
	if content.Kind != yaml.SequenceNode {
		return nil, yamlfile.Wrong(content, "the file must be a list: begin each entry with a dash, as in '- lock: NAME', and put no key above the entries")
	}
	lines := make(map[lease.Subject]int)
	err = yamlfile.EachItem(content, "the file", func(entry *yaml.Node) error {
		e, err := parseEntry(entry)
		switch {
		case err != nil:
			return err
		case lines[e.Subject] != 0:
			return yamlfile.Wrong(entry, "%.200q already has an entry on line %d: put all its rules there", e.Name, lines[e.Subject])
		case len(list) == lease.MaxSubjects:
			return yamlfile.Wrong(entry, "the file must have at most %d entries: remove some", lease.MaxSubjects)
		}
		lines[e.Subject], list = entry.Line, append(list, e)
		return nil
	})
	return list, err
}

func parseEntry(entry *yaml.Node) (e Expectation, err error) {
	fields, err := yamlfile.Fields(entry, "an entry", keyLock, keyPrefix, keySucceeds, keyRuns, keyVacant, keyRefused)
	if err != nil {
		return e, err
	}
	if e.Subject, err = parseSubject(entry, fields); err != nil {
		return e, err
	}
	for _, rule := range e.timeRules() {
		value := fields[rule.key]
		if value == nil {
			continue
		}
		if e.IsPrefix {
			return e, yamlfile.Wrong(value, "%s applies to one lock: write %s instead of %s, with an entry for each lock", rule.key, keyLock, keyPrefix)
		}
		*rule.limit, err = duration.Parse(value.Value)
		if err != nil || value.Kind != yaml.ScalarNode || *rule.limit < time.Second {
			return e, yamlfile.Wrong(value, "%s must be a duration of at least 1s, such as 90s, 26h or 8d, got %s", rule.key, yamlfile.Shown(value))
		}
	}
	if value := fields[keyRefused]; value != nil {
		if e.RefusedAtMost, err = parsePercent(value); err != nil {
			return e, err
		}
	}
	if e.Rules() == "" {
		return e, yamlfile.Wrong(entry, "%.200q has no rule: add %s, %s, %s or %s", e.Name, keySucceeds, keyRuns, keyVacant, keyRefused)
	}
	return e, nil
}

func parseSubject(entry *yaml.Node, fields map[string]*yaml.Node) (s lease.Subject, err error) {
	s.IsPrefix = fields[keyPrefix] != nil
	if s.IsPrefix == (fields[keyLock] != nil) {
		return s, yamlfile.Wrong(entry, "an entry must have either %s or %s: begin each entry with a dash and one of them", keyLock, keyPrefix)
	}
	key := keyLock
	if s.IsPrefix {
		key = keyPrefix
	}
	value := fields[key]
	if s.Name, err = yamlfile.Text(value, key); err != nil {
		return s, err
	}
	isQuoted := value.Style == yaml.DoubleQuotedStyle // which allows an unusual name
	switch pasted := yamlfile.PastingMistake(s.Name); {
	case s.Name == "" || len(s.Name) > lease.MaxName:
		return s, yamlfile.Wrong(value, "%s must be 1 to %d bytes long, got %d", key, lease.MaxName, len(s.Name))
	case strings.HasSuffix(s.Name, "*"), !isQuoted && strings.Contains(s.Name, "*"):
		return s, yamlfile.Wrong(value, "%s takes no pattern, got %.200q: name one lock, or use %s with the part before the *", key, s.Name, keyPrefix)
	case isQuoted:
	case pasted != "":
		return s, yamlfile.Wrong(value, "%s", pasted)
	case !s.IsPrefix && strings.HasSuffix(s.Name, "/"):
		return s, yamlfile.Wrong(value, "%.200q looks like a prefix: write %s instead of %s, or put the name in double quotes", s.Name, keyPrefix, keyLock)
	}
	return s, nil
}

func parsePercent(value *yaml.Node) (*float64, error) {
	number, hasSign := strings.CutSuffix(value.Value, "%")
	percent, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if isInRange := percent >= 0 && percent < 100; err != nil || !hasSign || !isInRange {
		return nil, yamlfile.Wrong(value, "%s must be a percentage below 100%%, such as 5%%, got %s", keyRefused, yamlfile.Shown(value))
	}
	return &percent, nil
}

// Subjects returns the arguments of lease.Store.Expect.
func Subjects(list []Expectation) (subjects []lease.Subject, elections map[string]bool) {
	elections = make(map[string]bool)
	for _, e := range list {
		subjects = append(subjects, e.Subject)
		if e.VacantAtMost > 0 {
			elections[e.Name] = true
		}
	}
	return subjects, elections
}
