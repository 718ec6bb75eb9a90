package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock/internal/escape"
)

// printer writes a command's result in the format of --output.
type printer struct {
	output  string
	formats []string // allowed values of output
	null    bool     // terminate names with a NUL byte
}

// The sets of output formats that commands support.
var (
	basicFormats = []string{"table", "json", "yaml"}
	wideFormats  = []string{"table", "wide", "json", "yaml"}
	listFormats  = []string{"table", "wide", "name", "json", "jsonl", "yaml"}
)

// addFormat adds --output.
func (p *printer) addFormat(cmd *cobra.Command, formats []string) *cobra.Command {
	p.formats = formats
	cmd.Flags().StringVarP(&p.output, "output", "o", "table", "output format: "+joinWithOr(formats))
	completeFlag(cmd, "output", formats...)
	bindEnv(cmd.Flags(), "output")
	if slices.Contains(formats, "name") {
		cmd.Flags().BoolVarP(&p.null, "null", "0", false, "with -o name, end each name with a NUL byte, for xargs -0")
	}
	return cmd
}

// checkFormat rejects an unsupported format.
func (p *printer) checkFormat() error {
	if p.output != "" && !slices.Contains(p.formats, p.output) {
		return usage("--output must be %s, got %q", joinWithOr(p.formats), p.output)
	}
	if p.null && p.output != "name" {
		return usage("--null requires -o name")
	}
	return nil
}

// joinWithOr formats words as "a, b or c".
func joinWithOr(words []string) string {
	last := len(words) - 1
	return strings.Join(words[:last], ", ") + " or " + words[last]
}

// print writes v as JSON or YAML, or calls table.
func (p *printer) print(w io.Writer, v any, table func(w io.Writer)) error {
	switch p.output {
	case "json":
		return writeJSON(w, v)
	case "yaml":
		return writeYAML(w, v)
	}
	text := &bufferedOutput{to: w}
	table(text)
	_, err := w.Write(text.Bytes())
	return err
}

// bufferedOutput buffers output and remembers its destination, so that widthOf can measure it.
type bufferedOutput struct {
	bytes.Buffer
	to io.Writer
}

func writeJSON(w io.Writer, v any) error {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return err
	}
	_, err := w.Write(escape.JSON(text.Bytes()))
	return err
}

// formatDuration rounds a duration for display.
func formatDuration(d time.Duration) string {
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
	h := d.Round(time.Minute)
	return fmt.Sprintf("%dh%dm", int(h.Hours()), int(h.Minutes())%60)
}

func ago(t time.Time) string { return formatDuration(time.Since(t)) }

func orDash(s string) string { return cmp.Or(s, "-") }

func modeName(shared bool) string {
	if shared {
		return "shared"
	}
	return "exclusive"
}

// pluralize formats a count with its noun, as in "1 lease" or "2 leases".
func pluralize(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return strconv.Itoa(n) + " " + what
}

// showMore prints how many items the server omitted from a list, if any.
func showMore(w io.Writer, n int, what string) {
	if n > 0 {
		fmt.Fprintf(w, "and %d more %s\n", n, what)
	}
}

// output wraps standard output. It remembers the first write error, which fails the command.
type output struct {
	file   *os.File
	failed atomic.Pointer[error]
}

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	n, err := o.file.Write(p)
	if err != nil {
		err = fmt.Errorf("cannot write to standard output: %w", cmp.Or(errors.Unwrap(err), err)) // without its path
		o.failed.CompareAndSwap(nil, &err)
	}
	return n, err
}

func (o *output) err() error {
	if err := o.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// widthOf returns a terminal's width in columns, or 0 for any other writer.
func widthOf(w io.Writer) int {
	switch w := w.(type) {
	case *output:
		return terminalWidth(w.file)
	case *bufferedOutput:
		return widthOf(w.to)
	}
	return 0
}

// printable escapes a value so that different values look different.
func printable(s string) string { return escape.Value(s) }

// quoteNames quotes up to ten names for use in a message.
func quoteNames(names []string) string {
	var quoted []string
	for _, name := range names[:min(len(names), 10)] {
		quoted = append(quoted, strconv.Quote(name))
	}
	if more := len(names) - len(quoted); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(quoted, ", "), more)
	}
	return strings.Join(quoted, ", ")
}

// printStream prints values as they arrive, until the command is interrupted or its reader exits.
func printStream[T any](cmd *cobra.Command, p *printer, values iter.Seq2[T, error], show func(io.Writer, T)) error {
	go exitWhenReaderCloses(os.Stdout)
	for v, err := range values {
		if err := cmp.Or(cmd.Context().Err(), err); err != nil {
			return err
		}
		if err := p.print(cmd.OutOrStdout(), v, func(w io.Writer) { show(w, v) }); err != nil {
			return err
		}
	}
	return nil
}
