package main

import (
	"io"
	"strings"

	"github.com/mattn/go-runewidth"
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

// sampleRows is how many rows are looked at for the widths.
const sampleRows = 1000

const gap, maxColumnWidth = 2, 80 // between two columns; of one, where nothing is cut

func (t *table) row(cells []string) error {
	for i := range cells {
		cells[i] = printable(cells[i])
	}
	if t.widths != nil {
		return t.write(cells)
	}
	if t.first = append(t.first, cells); len(t.first) < sampleRows {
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
			t.widths[i] = min(t.widths[i], maxColumnWidth)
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
