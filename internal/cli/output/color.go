package output

import (
	"io"
	"os"
	"strings"
)

const (
	red    = "\x1b[31m"
	green  = "\x1b[32m"
	yellow = "\x1b[33m"
	plain  = "\x1b[m"
)

// stateColors maps the words that name a state to their color.
var stateColors = map[string]string{
	"held": green, "holds": green, "still holds": green, "granted": green, "exclusive": green, "shared": green, "yes": green, "met": green,
	"waits": yellow, "still waits": yellow, "queued": yellow, "recalled": yellow, "delayed": yellow, "in lock-delay": yellow,
	"closed": yellow, "still closed": yellow,
	"expired": red, "force-released": red, "revoked": red, "overdue": red, "unavailable": red, "no": red, "unmet": red,
}

// State colors the state that text begins with, if w is a terminal and NO_COLOR is not set.
func State(w io.Writer, text string) string {
	if WidthOf(w) == 0 || os.Getenv("NO_COLOR") != "" || isDumb() {
		return text
	}
	for state, color := range stateColors {
		rest, found := strings.CutPrefix(text, state)
		if found && (rest == "" || strings.ContainsAny(rest[:1], " ,;:")) {
			return color + state + plain + rest
		}
	}
	return text
}

// isDumb reports whether the terminal lacks escape sequences.
func isDumb() bool { return os.Getenv("TERM") == "dumb" }
