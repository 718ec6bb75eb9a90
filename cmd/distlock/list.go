package main

import (
	"bytes"
	"fmt"
	"io"
	"iter"
	"strings"
	"unicode"
)

// listing describes how to write a list of T.
type listing[T any] struct {
	key           string // JSON key of the list; also the noun in "no locks"
	columns, wide []column
	name          func(T) string
	row           func(item T, wide bool) []string
	skip          func(T) bool // nil to list all
}

// write prints the items in p's format as they arrive.
func (l listing[T]) write(p *printer, w io.Writer, items iter.Seq2[T, error]) error {
	t := &table{w: w, columns: l.columns}
	switch p.output {
	case "wide":
		t.columns = l.wide
	case "json":
		if _, err := fmt.Fprintf(w, "{%q:[", l.key); err != nil {
			return err
		}
	}
	// Scripts get names verbatim, so omit any name that a script could mistake for several.
	terminator, splits, why := "\n", splitsLines, "a control character omitted: use --null to terminate names with a NUL byte instead of a newline"
	if p.null {
		terminator, splits, why = "\x00", func(r rune) bool { return r == 0 }, "a NUL byte omitted: such names cannot be passed as arguments; use -o json to see them"
	}
	count, omitted := 0, 0
	for item, err := range items {
		if err != nil {
			return err
		}
		if l.skip != nil && l.skip(item) {
			continue
		}
		var text bytes.Buffer
		switch p.output {
		case "json":
			if count > 0 {
				text.WriteByte(',')
			}
			if err = writeJSON(&text, item); err == nil {
				text.Truncate(text.Len() - len("\n"))
			}
		case "jsonl":
			err = writeJSON(&text, item)
		case "yaml":
			if count == 0 {
				text.WriteString(l.key + ":\n")
			}
			err = writeYAML(&text, []T{item})
		case "name":
			switch name := l.name(item); {
			case !p.null && widthOf(w) > 0:
				text.WriteString(printable(name) + terminator)
			case strings.ContainsFunc(name, splits):
				omitted++
			default:
				text.WriteString(name + terminator)
			}
		default:
			err = t.row(l.row(item, p.output == "wide"))
		}
		if err == nil {
			_, err = text.WriteTo(w)
		}
		if err != nil {
			return err
		}
		count++
	}
	var err error
	switch isTable := p.output == "table" || p.output == "wide"; {
	case omitted > 0:
		err = fmt.Errorf("%s with %s", pluralize(omitted, "name"), why)
	case p.output == "json":
		_, err = io.WriteString(w, "]}\n")
	case p.output == "yaml" && count == 0:
		_, err = fmt.Fprintf(w, "%s: []\n", l.key)
	case isTable && count == 0:
		_, err = fmt.Fprintln(w, "no", l.key)
	case isTable:
		err = t.flush()
	}
	return err
}

// splitsLines reports whether some program might treat r as the end of a line or string.
func splitsLines(r rune) bool { return unicode.IsControl(r) || r == '\u2028' || r == '\u2029' }

// sliceSeq adapts a slice for listing.write.
func sliceSeq[T any](items []T) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for _, item := range items {
			if !yield(item, nil) {
				return
			}
		}
	}
}
