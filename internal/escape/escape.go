// Package escape makes user-supplied text, such as lock names and owners, safe to display. Escaped
// text cannot control a terminal, contain invisible characters, or reorder the text around it.
// The package does not defend against different letters that look alike.
package escape

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// blank lists the invisible characters that Unicode classifies as letters or symbols.
const blank = "\u2800\ufffc\U00013441\U00013442\U00016fe4\U0001d159"

// Hidden reports whether a character is invisible or changes how others are displayed. That covers
// control, format and bidirectional characters, variation selectors, fillers, all spaces except
// U+0020, and unassigned characters.
func Hidden(r rune) bool {
	if ' ' <= r && r <= '~' {
		return false
	}
	return !unicode.IsPrint(r) || unicode.In(r, unicode.Other_Default_Ignorable_Code_Point, unicode.Variation_Selector) || strings.ContainsRune(blank, r)
}

// Text replaces hidden characters in a message with Go escapes such as \n and \u200b. Values in
// the message must already be quoted or escaped with Value.
func Text(s string) string { return escaped(s, false) }

// Value escapes a single value so that different values look different. Unlike Text, it also doubles
// backslashes and escapes leading, trailing and repeated spaces.
func Value(s string) string { return escaped(s, true) }

func escaped(s string, value bool) string {
	var out strings.Builder
	done := 0 // s[:done] has been written to out
	for at, r := range s {
		var as string
		size := utf8.RuneLen(r)
		switch {
		case r == utf8.RuneError && !strings.HasPrefix(s[at:], string(r)): // an invalid byte
			as, size = fmt.Sprintf(`\x%02x`, s[at]), 1
		case Hidden(r):
			as = strings.Trim(strconv.QuoteRuneToASCII(r), "'")
		case value && r == '\\':
			as = `\\`
		case value && r == ' ' && (at == 0 || at == len(s)-1 || s[at-1] == ' '):
			as = `\x20`
		default:
			continue
		}
		out.WriteString(s[done:at] + as)
		done = at + size
	}
	return out.String() + s[done:]
}

// HasHidden reports whether valid UTF-8 has a hidden character other than a newline.
func HasHidden(text []byte) bool {
	unusual := slices.IndexFunc(text, func(b byte) bool { return b != '\n' && (b < ' ' || b > '~') }) // much faster than decoding characters
	return unusual >= 0 && bytes.ContainsFunc(text[unusual:], hiddenInLines)
}

func hiddenInLines(r rune) bool { return r != '\n' && Hidden(r) }

// JSON replaces hidden characters in valid JSON with escapes such as \u009b. They can occur only
// inside strings, so the parsed values do not change. Newlines are preserved.
func JSON(text []byte) []byte {
	if !HasHidden(text) {
		return text
	}
	out := make([]byte, 0, len(text)+len(text)/8)
	for _, r := range string(text) {
		if !hiddenInLines(r) {
			out = utf8.AppendRune(out, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			out = fmt.Appendf(out, `\u%04x`, unit)
		}
	}
	return out
}
