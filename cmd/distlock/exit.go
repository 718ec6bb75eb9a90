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
	"github.com/distlock/distlock/internal/connerr"
	"github.com/distlock/distlock/internal/escape"
	"github.com/distlock/distlock/proto/reason"
)

// Exit codes. `distlock run` also passes on the exit code of its command.
const (
	exitFailed      = 1
	exitUsage       = 2
	exitNotAcquired = 75 // EX_TEMPFAIL of sysexits.h
	exitLost        = 76
	exitReplaced    = 77
	exitPermanent   = 78 // EX_CONFIG
)

// exitError is an error with a specific exit code. A nil err prints nothing. If signal is set, the
// process kills itself with that signal, so that the calling shell sees what happened.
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

// errorList holds errors that are reported together, one per line. The first one determines the
// exit code.
type errorList []error

func (f errorList) Error() string { return errors.Join(f...).Error() }

func (f errorList) Unwrap() []error { return f }

// usage returns the error for a mistake on the command line.
func usage(format string, args ...any) error {
	return &exitError{code: exitUsage, err: fmt.Errorf(format, args...)}
}

// exitCode maps an error to an exit code.
func exitCode(err error) int {
	var exit *exitError
	var e *client.Error
	var usageErr interface{ WrongUsage() }
	switch {
	case errors.As(err, &exit):
		return exit.code
	case errors.As(err, &usageErr):
		return exitUsage
	case errors.As(err, &e) && e.Reason == reason.LimitDisagrees: // depends on other clients' requests
	case errors.Is(err, client.ErrUnavailable): // even for an acquisition, because the lock may be free
	case errors.Is(err, client.ErrNotAcquired):
		return exitNotAcquired
	case errors.Is(err, client.ErrInvalid):
		return exitUsage
	}
	return exitFailed
}

// serverExitCode is like exitCode, but also tells a process manager when restarting will not help.
func serverExitCode(err error) int {
	var permanent interface{ Permanent() }
	if errors.As(err, &permanent) && exitCode(err) == exitFailed {
		return exitPermanent
	}
	return exitCode(err)
}

var lineBreaks = regexp.MustCompile(`\s*\n\s*`)

// errorLine formats an error as one escaped line.
func errorLine(err error) string {
	text := escape.Text(lineBreaks.ReplaceAllString(strings.TrimSpace(connerr.NameFlags(err.Error())), " "))
	if errors.Is(err, context.DeadlineExceeded) && text == context.DeadlineExceeded.Error() {
		return "no server answered in time"
	}
	return text
}

// cancelOnSignal returns a context that is canceled when one of the signals arrives, and a function
// that returns that signal. A second signal terminates the process.
func cancelOnSignal(parent context.Context, list ...os.Signal) (context.Context, func() syscall.Signal) {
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

// exitBySignal converts an error into termination by the signal that caused it, unless sig is 0.
func exitBySignal(sig syscall.Signal, err error) error {
	if err == nil || sig == 0 {
		return err
	}
	return &exitError{code: 128 + int(sig), signal: sig}
}

// catchSIGPIPE keeps this process alive when the reader of its output exits. It catches the signal
// instead of ignoring it, because child processes would inherit an ignored signal.
func catchSIGPIPE() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }
