// Package closuretext words a closure or a minimum hold time, for the server's messages and for the commands.
// It does not decide what is closed, and leaves the time format and the escaping of user text to a Style.
package closuretext

import (
	"cmp"
	"fmt"
	"strconv"
	"time"
)

// Closure is what a text says about a closure or a minimum hold time. Fields that the reader may not see are empty.
type Closure struct {
	Slot          string // the slot's name or number; "" for the whole lock
	By, Principal string // of the operator or, for a minimum hold time, of the grant
	Reason        string
	MinHold       bool
	Until         time.Time
	Remaining     time.Duration
}

// Style formats the parts of a text. The zero value writes times in UTC, and escapes nothing.
type Style struct {
	Time     func(time.Time) string
	Duration func(time.Duration) string // if set, a minimum hold time shows what is left of it instead of its end
	Name     func(string) string        // escapes the result of Closer
	Text     func(string) string        // escapes a slot and a reason
}

// Message returns the style of the server's messages.
func Message() Style { return Style{Text: strconv.Quote} }

// Closer names a closure's operator or a minimum hold time's owner, without escaping it. It is "" if that is unknown.
func Closer(by, principal string) string {
	if principal == "anonymous" || principal == by {
		principal = ""
	}
	if by != "" && principal != "" {
		return by + " (" + principal + ")"
	}
	return cmp.Or(by, principal)
}

// Phrase describes a closure of a lock that the reader knows, as in "slot pixel7 closed by dana until 09:00 (cracked)".
func (s Style) Phrase(c Closure) string {
	if c.Slot == "" {
		return s.predicate(c)
	}
	return "slot " + escape(s.Text, c.Slot) + " " + s.predicate(c)
}

// Sentence also names the lock, as in `slot "pixel7" of lock "phones" is closed by dana until 09:00 ("cracked")`.
func (s Style) Sentence(lock string, c Closure) string {
	text := fmt.Sprintf("lock %q is %s", lock, s.predicate(c))
	if c.Slot == "" {
		return text
	}
	return fmt.Sprintf("slot %q of %s", c.Slot, text)
}

func (s Style) predicate(c Closure) string {
	who := escape(s.Name, Closer(c.By, c.Principal))
	if c.MinHold && s.Duration != nil {
		grant := "its last grant"
		if who != "" {
			grant = "the grant to " + who
		}
		return "closed for another " + s.Duration(c.Remaining) + " by the minimum hold time of " + grant
	}
	text := "closed"
	if who != "" {
		text += " by " + who
	}
	text += " " + s.until(c)
	if c.MinHold {
		return text + " (minimum hold time)"
	}
	if c.Reason != "" {
		text += " (" + escape(s.Text, c.Reason) + ")"
	}
	return text
}

func (s Style) until(c Closure) string {
	if s.Time == nil {
		return "until " + c.Until.UTC().Format(time.RFC3339)
	}
	return "until " + s.Time(c.Until)
}

func escape(fn func(string) string, text string) string {
	if fn == nil || text == "" {
		return text
	}
	return fn(text)
}
