package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
)

// output is standard output. It remembers the first error: a command that could
// not say what it did has failed.
type output struct {
	file   *os.File
	failed atomic.Pointer[error]
}

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	n, err := o.file.Write(p)
	if err != nil {
		err = fmt.Errorf("standard output cannot be written: %w", cmp.Or(errors.Unwrap(err), err)) // without its path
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

// widthOf is the width of a terminal in columns; 0 for what is none, and takes
// any line.
func widthOf(w io.Writer) int {
	switch w := w.(type) {
	case *output:
		return terminalWidth(w.file)
	case *screen:
		return widthOf(w.to)
	}
	return 0
}
