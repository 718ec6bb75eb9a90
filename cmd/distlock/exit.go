package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/escape"
)

// Exit codes, beside those of the command that `run` runs.
const (
	exitFailed      = 1
	exitUsage       = 2
	exitNotAcquired = 75 // EX_TEMPFAIL of sysexits.h
	exitLost        = 76
	exitReplaced    = 77
	exitPermanent   = 78 // EX_CONFIG
)

// exitError is an error with an exit code of its own; a nil err says nothing.
// With a signal this process ends by it, so that a shell sees what happened.
type exitError struct {
	code   int
	err    error
	signal syscall.Signal
}

func (e *exitError) Error() string {
	if e.err == nil {
		return ""
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// faults are mistakes that are told together, a line each. The first has the exit code.
type faults []error

func (f faults) Error() string { return errors.Join(f...).Error() }

func (f faults) Unwrap() []error { return f }

func usage(format string, args ...any) error {
	return &exitError{code: exitUsage, err: fmt.Errorf(format, args...)}
}

// exitCode is an error's.
func exitCode(err error) int {
	var exit *exitError
	var e *client.Error
	var wrong interface{ WrongUsage() }
	switch {
	case errors.As(err, &exit):
		return exit.code
	case errors.As(err, &wrong):
		return exitUsage
	case errors.As(err, &e) && e.Reason == "LIMIT_DISAGREES": // a matter of what others have asked for
	case errors.Is(err, client.ErrUnavailable): // of a lock, too: nobody has said that it is not free
	case errors.Is(err, client.ErrNotAcquired):
		return exitNotAcquired
	case errors.Is(err, client.ErrInvalid):
		return exitUsage
	}
	return exitFailed
}

var lineBreaks = regexp.MustCompile(`\s*\n\s*`)

// line is an error in one line.
func line(err error) string {
	text := escape.Text(lineBreaks.ReplaceAllString(strings.TrimSpace(err.Error()), " "))
	if errors.Is(err, context.DeadlineExceeded) && text == context.DeadlineExceeded.Error() {
		return "no server answered in time"
	}
	return text
}

// untilSignal returns a context that one of the signals ends, and which one did; the
// next ends the process.
func untilSignal(parent context.Context, list ...os.Signal) (context.Context, func() syscall.Signal) {
	ctx, cancel := context.WithCancel(parent)
	signals := make(chan os.Signal, 1)
	for _, sig := range list {
		if !signal.Ignored(sig) { // by nohup, say, or a shell for its background
			signal.Notify(signals, sig)
		}
	}
	var got atomic.Int64
	go func() {
		defer cancel()
		defer signal.Stop(signals)
		select {
		case sig := <-signals:
			got.Store(int64(sig.(syscall.Signal)))
		case <-parent.Done():
		}
	}()
	return ctx, func() syscall.Signal { return syscall.Signal(got.Load()) }
}

// endedBy is a command's error, or the end by the signal that has caused it; 0 for none.
func endedBy(sig syscall.Signal, err error) error {
	if err == nil || sig == 0 {
		return err
	}
	return &exitError{code: 128 + int(sig), signal: sig}
}

// outliveReaders keeps this process from ending, as most do, when it writes to its
// standard output or error and their reader has gone. The signal is not ignored:
// commands that are started would ignore it too.
func outliveReaders() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }
