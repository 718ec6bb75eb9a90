package output

import (
	"io"
	"slices"
	"strings"

	"github.com/mattn/go-runewidth"
)

// Column describes a table column. On a terminal, it may be truncated down to MinWidth so that
// each row fits on one line. A MinWidth of 0 disables truncation.
type Column struct {
	Name     string
	MinWidth int
}

// Optional is the MinWidth of a column that is omitted if it is empty in all sampled rows.
const Optional = -1

// table streams rows in aligned columns. The first sampleRows rows determine the column widths.
type table struct {
	w       io.Writer
	columns []Column
	widths  []int // nil until the header has been written; 0 for an omitted column
	sample  [][]string
}

// sampleRows is how many rows are buffered to compute the column widths.
const sampleRows = 1000

const gap, maxColumnWidth = 2, 80 // maxColumnWidth limits padding when not on a terminal

func (t *table) row(cells []string) error {
	for i := range cells {
		cells[i] = Printable(cells[i])
	}
	if t.widths != nil {
		return t.write(cells)
	}
	if t.sample = append(t.sample, cells); len(t.sample) < sampleRows {
		return nil
	}
	return t.flush()
}

// flush computes the column widths and writes the header and the buffered rows.
func (t *table) flush() error {
	if t.widths != nil {
		return nil
	}
	header := make([]string, len(t.columns))
	t.widths = make([]int, len(t.columns))
	for i, c := range t.columns {
		if c.MinWidth == Optional && !slices.ContainsFunc(t.sample, func(cells []string) bool { return cells[i] != "" }) {
			continue
		}
		header[i] = c.Name
		t.widths[i] = runewidth.StringWidth(c.Name)
		for _, cells := range t.sample {
			t.widths[i] = max(t.widths[i], runewidth.StringWidth(cells[i]))
		}
	}
	if width := WidthOf(t.w); width > 0 {
		t.shrink(width)
	} else {
		for i := range t.widths { // one long name must not widen every row
			t.widths[i] = min(t.widths[i], maxColumnWidth)
		}
	}
	if err := t.write(header); err != nil {
		return err
	}
	for _, cells := range t.sample {
		if err := t.write(cells); err != nil {
			return err
		}
	}
	t.sample = nil
	return nil
}

// shrink narrows the widest truncatable columns until a row fits in width.
func (t *table) shrink(width int) {
	for {
		total, widest := -gap, -1
		for i, c := range t.columns {
			if !t.omits(i) {
				total += t.widths[i] + gap
			}
			if c.MinWidth > 0 && t.widths[i] > c.MinWidth && (widest < 0 || t.widths[i] > t.widths[widest]) {
				widest = i
			}
		}
		if total <= width || widest < 0 {
			return
		}
		t.widths[widest]--
	}
}

func (t *table) omits(i int) bool { return t.columns[i].MinWidth == Optional && t.widths[i] == 0 }

func (t *table) write(cells []string) error {
	var line strings.Builder
	truncate := WidthOf(t.w) > 0
	for i, cell := range cells {
		switch {
		case t.omits(i):
			continue
		case t.columns[i].MinWidth == Optional:
			cell = OrDash(cell)
		case truncate && t.columns[i].MinWidth > 0:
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

// WriteTable writes a complete table.
func WriteTable(w io.Writer, cols []Column, rows [][]string) {
	t := &table{w: w, columns: cols}
	for _, row := range rows {
		t.row(row)
	}
	t.flush()
}
