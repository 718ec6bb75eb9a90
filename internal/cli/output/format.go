package output

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/distlock/distlock/internal/escape"
)

// Duration rounds a duration for display.
func Duration(d time.Duration) string {
	switch {
	case d <= 0:
		return "0s"
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d < time.Hour:
		return d.Round(time.Second).String()
	}
	if minutes := d.Round(time.Minute) / time.Minute; minutes < 48*60 {
		return fmt.Sprintf("%dh%dm", minutes/60, minutes%60)
	}
	hours := d.Round(time.Hour) / time.Hour
	return fmt.Sprintf("%dd%dh", hours/24, hours%24)
}

// Latency rounds a measurement to significant digits, because Duration would hide the microseconds.
func Latency(d time.Duration, digits int) string {
	unit := time.Duration(1)
	for range len(strconv.FormatInt(int64(d), 10)) - digits {
		unit *= 10
	}
	return d.Round(unit).String()
}

// Size formats a number of bytes with three significant digits.
func Size(bytes uint64) string {
	units := []string{"KiB", "MiB", "GiB", "TiB"}
	n, unit := float64(bytes)/1024, 0
	for n >= 999.5 && unit < len(units)-1 { // a fourth digit would need an exponent
		n, unit = n/1024, unit+1
	}
	return fmt.Sprintf("%.3g %s", n, units[unit])
}

// JoinWords formats a list as "a, b and c", with the given conjunction.
func JoinWords(words []string, conjunction string) string {
	if last := len(words) - 1; last > 0 {
		return strings.Join(words[:last], ", ") + " " + conjunction + " " + words[last]
	}
	return strings.Join(words, "")
}

// Ago formats the time since t.
func Ago(t time.Time) string { return Duration(time.Since(t)) }

// OrDash returns the table cell for a value that may be empty.
func OrDash(s string) string { return cmp.Or(s, "-") }

// Pluralize formats a count with its noun, as in "1 lease" or "2 leases".
func Pluralize(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return strconv.Itoa(n) + " " + what
}

// ShowMore prints how many items the server omitted from a list, if any.
func ShowMore(w io.Writer, n int, what string) {
	if n > 0 {
		fmt.Fprintf(w, "and %d more %s\n", n, what)
	}
}

// Printable escapes a value so that different values look different.
func Printable(s string) string { return escape.Value(s) }

// QuoteNames quotes up to ten names for use in a message.
func QuoteNames(names []string) string {
	var quoted []string
	for _, name := range names[:min(len(names), 10)] {
		quoted = append(quoted, strconv.Quote(name))
	}
	if more := len(names) - len(quoted); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(quoted, ", "), more)
	}
	return strings.Join(quoted, ", ")
}
