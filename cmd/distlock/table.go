package main

import (
	"bytes"
	"fmt"
	"io"
	"iter"
	"strings"
	"unicode"

	"github.com/mattn/go-runewidth"

	"github.com/distlock/distlock/internal/escape"
)

// column is a column of a table. On a terminal it may be cut to least columns,
// so that a row fits into a line; 0 is for never.
type column struct {
	name  string
	least int
}

// table writes rows in columns, as they come: the first ones decide how wide the
// columns are.
type table struct {
	w       io.Writer
	columns []column
	widths  []int // nil until the header has been written
	first   [][]string
}

// decisive is how many rows are looked at for the widths.
const decisive = 1000

const gap, uncut = 2, 80 // between two columns; of one, where nothing is cut

func (t *table) row(cells []string) error {
	for i := range cells {
		cells[i] = printable(cells[i])
	}
	if t.widths != nil {
		return t.write(cells)
	}
	if t.first = append(t.first, cells); len(t.first) < decisive {
		return nil
	}
	return t.flush()
}

// flush writes what has been kept for the widths.
func (t *table) flush() error {
	if t.widths != nil {
		return nil
	}
	header := make([]string, len(t.columns))
	t.widths = make([]int, len(t.columns))
	for i, c := range t.columns {
		header[i] = c.name
		t.widths[i] = runewidth.StringWidth(c.name)
		for _, cells := range t.first {
			t.widths[i] = max(t.widths[i], runewidth.StringWidth(cells[i]))
		}
	}
	if width := widthOf(t.w); width > 0 {
		t.shrink(width)
	} else {
		for i := range t.widths { // one long name does not push the rest of all rows away
			t.widths[i] = min(t.widths[i], uncut)
		}
	}
	if err := t.write(header); err != nil {
		return err
	}
	for _, cells := range t.first {
		if err := t.write(cells); err != nil {
			return err
		}
	}
	t.first = nil
	return nil
}

// shrink narrows the widest columns that may be cut, until a row fits.
func (t *table) shrink(width int) {
	for {
		total, widest := gap*(len(t.columns)-1), -1
		for i, c := range t.columns {
			total += t.widths[i]
			if c.least > 0 && t.widths[i] > c.least && (widest < 0 || t.widths[i] > t.widths[widest]) {
				widest = i
			}
		}
		if total <= width || widest < 0 {
			return
		}
		t.widths[widest]--
	}
}

func (t *table) write(cells []string) error {
	var line strings.Builder
	cuts := widthOf(t.w) > 0
	for i, cell := range cells {
		if cuts && t.columns[i].least > 0 {
			cell = runewidth.Truncate(cell, t.widths[i], "…")
		}
		line.WriteString(cell)
		if i < len(cells)-1 {
			line.WriteString(strings.Repeat(" ", max(t.widths[i]-runewidth.StringWidth(cell), 0)+gap))
		}
	}
	_, err := io.WriteString(t.w, strings.TrimRight(line.String(), " ")+"\n")
	return err
}

// columns writes a whole table.
func columns(w io.Writer, of []column, rows [][]string) {
	t := &table{w: w, columns: of}
	for _, row := range rows {
		t.row(row)
	}
	t.flush()
}

// printable is a value as people see it: different values look different.
func printable(s string) string { return escape.Value(s) }

// splitsLines reports whether some program ends a line or a text at a character.
func splitsLines(r rune) bool { return unicode.IsControl(r) || r == '\u2028' || r == '\u2029' }

// listing describes how to write a list of T.
type listing[T any] struct {
	key           string // of the list in JSON; also what an empty table has none of
	columns, wide []column
	name          func(T) string
	row           func(item T, wide bool) []string
	skip          func(T) bool // nil to list all
}

// infallible adapts a slice for listing.write.
func infallible[T any](items []T) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for _, item := range items {
			if !yield(item, nil) {
				return
			}
		}
	}
}

// write writes items in p's format, each as it arrives.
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
	// Programs get exact names, except those that they could mistake for several.
	terminator, splits, why := "\n", splitsLines, "a control character left out: --null ends names with a zero byte instead of a newline"
	if p.null {
		terminator, splits, why = "\x00", func(r rune) bool { return r == 0 }, "a zero byte left out: no command accepts them as an argument, and -o json shows them"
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
		err = fmt.Errorf("%s with %s", counted(omitted, "name"), why)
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
