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
	"strings"
	"sync/atomic"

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

// writeJSON writes v as one line, with characters escaped that a terminal would interpret.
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

// err returns the first write error, or nil.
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
