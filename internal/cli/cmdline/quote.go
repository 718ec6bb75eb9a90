package cmdline

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/distlock/distlock/internal/escape"
)

// plainWord matches words that no shell interprets. zsh expands a leading "=".
var plainWord = regexp.MustCompile(`^[\w./-][\w./:@,+=-]*$`)

// ShellQuote quotes untrusted text as one word for sh, bash, zsh and fish, unless it is plain. Backslashes
// go outside the quotes, because fish interprets them inside. Invisible characters need the $'...'
// form. A shell that lacks it passes other text or reports an error, but runs nothing.
func ShellQuote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	if !strings.ContainsFunc(word, escape.Hidden) {
		return "'" + strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`).Replace(word) + "'"
	}
	var text strings.Builder
	for _, b := range []byte(word) {
		if plainWord.Match([]byte{b}) {
			text.WriteByte(b)
		} else {
			fmt.Fprintf(&text, `\%03o`, b)
		}
	}
	return "$'" + text.String() + "'"
}
