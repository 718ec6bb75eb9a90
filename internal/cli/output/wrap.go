package output

import (
	"io"
	"strings"

	"github.com/mattn/go-runewidth"
)

// WriteLine writes text as a line. On a terminal, it breaks the line between words.
func WriteLine(w io.Writer, text string) { io.WriteString(w, Wrap("", text, WidthOf(w))) }

// Wrap returns begin followed by text, in lines of width columns with a hanging indent. A width of 0 means no limit.
func Wrap(begin, text string, width int) string {
	return WrapWithIndent(begin, strings.Repeat(" ", len(begin)), text, width)
}

// WrapWithIndent is like Wrap, but starts the further lines with indent. It keeps repeated spaces, which may be a part of a name.
func WrapWithIndent(begin, indent, text string, width int) string {
	var done strings.Builder
	words := strings.Split(text, " ")
	line := begin + words[0]
	for _, word := range words[1:] {
		if width > 0 && runewidth.StringWidth(line)+1+runewidth.StringWidth(word) > width {
			done.WriteString(line + "\n")
			line = indent + word
		} else {
			line += " " + word
		}
	}
	return done.String() + line + "\n"
}
