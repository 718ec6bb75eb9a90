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

// exitError is an error with its own exit code. A nil err prints nothing. If signal is set, the
// process dies of it, so that a shell sees what happened.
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

// errorList holds errors that are reported together, one per line. The first decides the exit
// code.
type errorList []error

func (f errorList) Error() string { return errors.Join(f...).Error() }

func (f errorList) Unwrap() []error { return f }

func usage(format string, args ...any) error {
	return &exitError{code: exitUsage, err: fmt.Errorf(format, args...)}
}

// exitCode maps an error to an exit code.
func exitCode(err error) int {
	var exit *exitError
	var e *client.Error
	var wrong interface{ WrongUsage() }
	switch {
	case errors.As(err, &exit):
		return exit.code
	case errors.As(err, &wrong):
		return exitUsage
	case errors.As(err, &e) && e.Reason == "LIMIT_DISAGREES": // depends on other clients' requests
	case errors.Is(err, client.ErrUnavailable): // also when acquiring: the lock may be free
	case errors.Is(err, client.ErrNotAcquired):
		return exitNotAcquired
	case errors.Is(err, client.ErrInvalid):
		return exitUsage
	}
	return exitFailed
}

var lineBreaks = regexp.MustCompile(`\s*\n\s*`)

// errorLine formats an error as one escaped line.
func errorLine(err error) string {
	text := escape.Text(lineBreaks.ReplaceAllString(strings.TrimSpace(err.Error()), " "))
	if errors.Is(err, context.DeadlineExceeded) && text == context.DeadlineExceeded.Error() {
		return "no server answered in time"
	}
	return text
}

// untilSignal returns a context that the first of the signals cancels, and a function that says
// which signal it was. A second signal ends the process.
func untilSignal(parent context.Context, list ...os.Signal) (context.Context, func() syscall.Signal) {
	ctx, cancel := context.WithCancel(parent)
	signals := make(chan os.Signal, 1)
	for _, sig := range list {
		if !signal.Ignored(sig) { // by nohup, or by a shell for a background job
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

// exitBySignal replaces an error with death by the signal that caused it, unless sig is 0.
func exitBySignal(sig syscall.Signal, err error) error {
	if err == nil || sig == 0 {
		return err
	}
	return &exitError{code: 128 + int(sig), signal: sig}
}

// catchSIGPIPE keeps this process alive when the reader of its output has gone. It does not ignore
// the signal, because child processes would inherit that.
func catchSIGPIPE() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }
