package lease

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock/lease/machine"
)

// Limits of a name, a text, the reason of a recall and metadata, in bytes.
const (
	MaxName     = 512
	MaxText     = 256
	MaxReason   = 512
	MaxMetadata = 4096
)

// MaxDeclaredTTL bounds the TTL of the original protocol's acquire: 100 years,
// so that deadlines fit into 64 bits.
const MaxDeclaredTTL = 100 * 365 * 24 * time.Hour

// requireLevel refuses what members of an older version would not understand. Only a
// leader has read the whole log, and can tell.
func (m *Manager) requireLevel(level machine.Level, what string) error {
	if m.store.Level() >= level {
		return nil
	}
	switch s := m.Status(); {
	case !s.Leader:
		return &NotLeaderError{Hint: s.Hint}
	case s.Level < level:
		return &LevelError{What: what, Level: s.Level, Needs: level}
	}
	return nil
}

func (b *Bounds) checkTTL(ttl time.Duration) error {
	if ttl < b.MinTTL || ttl > b.MaxTTL {
		return &InvalidError{Field: "ttl", Msg: fmt.Sprintf("must be from %v to %v, and is %v", b.MinTTL, b.MaxTTL, ttl)}
	}
	return nil
}

func checkName(field, s string) error {
	switch {
	case s == "":
		return &InvalidError{Field: field, Msg: fmt.Sprintf("must not be empty: a lock's name is 1 to %d bytes", MaxName)}
	case len(s) > MaxName:
		return &InvalidError{Field: field, Msg: fmt.Sprintf("must be at most %d bytes, and is %d", MaxName, len(s))}
	case !utf8.ValidString(s):
		return &InvalidError{Field: field, Msg: "must be valid UTF-8"}
	}
	return nil
}

func checkText(field, s string) error {
	switch {
	case len(s) > MaxText:
		return &InvalidError{Field: field, Msg: fmt.Sprintf("must be at most %d bytes, and is %d", MaxText, len(s))}
	case !utf8.ValidString(s):
		return &InvalidError{Field: field, Msg: "must be valid UTF-8"}
	}
	return nil
}

func checkMetadata(list []machine.Meta) error {
	size := 0
	for _, m := range list {
		size += len(m.Key) + len(m.Value)
		if !utf8.ValidString(m.Key) || !utf8.ValidString(m.Value) {
			return &InvalidError{Field: "metadata", Msg: "must be valid UTF-8"}
		}
	}
	if size > MaxMetadata {
		return &InvalidError{Field: "metadata", Msg: fmt.Sprintf("must be at most %d bytes in all, and is %d", MaxMetadata, size)}
	}
	return nil
}

func checkRequestID(id RequestID) error {
	if id >= machine.AnonymousRequest {
		return &InvalidError{Field: "request_id", Msg: "must be below 2^63"}
	}
	return nil
}

// first returns the first of joined errors: one clear line.
func first(err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()[0]
	}
	return err
}

func sortedMetadata(list []machine.Meta) []machine.Meta {
	if len(list) == 0 {
		return nil
	}
	out := slices.Clone(list)
	slices.SortFunc(out, func(a, b machine.Meta) int { return strings.Compare(a.Key, b.Key) })
	return out
}

func limited(n uint32) string {
	if n == 0 {
		return "none"
	}
	return fmt.Sprint(n)
}

func quoted(s string) string { return strconv.Quote(s) }

// WithDefaults returns the bounds with the default for every field that is 0.
func (b Bounds) WithDefaults() Bounds {
	d := DefaultBounds()
	for _, f := range []struct{ field, value *time.Duration }{
		{&b.MinTTL, &d.MinTTL}, {&b.MaxTTL, &d.MaxTTL}, {&b.MaxLockDelay, &d.MaxLockDelay},
	} {
		if *f.field == 0 {
			*f.field = *f.value
		}
	}
	for _, f := range []struct{ field, value *int }{
		{&b.MaxNamesPerCall, &d.MaxNamesPerCall}, {&b.MaxLeases, &d.MaxLeases},
		{&b.MaxLocks, &d.MaxLocks}, {&b.MaxWaiters, &d.MaxWaiters}, {&b.MaxPending, &d.MaxPending},
	} {
		if *f.field == 0 {
			*f.field = *f.value
		}
	}
	return b
}
