package cmdline

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/distlock/distlock/internal/escape"
)

// stderrQueue holds text for standard error, which a single goroutine writes. Callers must not
// block on Ctrl-S or a full pipe, because they may have leases to renew or a command to stop.
var stderrQueue = make(chan message, 1000)

type message struct {
	text    string
	written chan struct{} // if not nil, closed once all earlier messages are written
	erase   func() string // if not nil, returns what removes text before the next message
}

func init() {
	go func() {
		var erase func() string
		for m := range stderrQueue {
			if m.written != nil {
				close(m.written)
				continue
			}
			if erase != nil {
				m.text = erase() + m.text
			}
			erase = m.erase
			os.Stderr.WriteString(m.text)
		}
	}()
}

// Notify prints a notice on standard error, or drops it if standard error is blocked.
func Notify(format string, args ...any) {
	QueueStderr("distlock: " + escape.Text(fmt.Sprintf(format, args...)) + "\n")
}

// QueueStderr queues text without blocking. It returns false if the text was dropped.
func QueueStderr(text string) bool {
	select {
	case stderrQueue <- message{text: text}:
		return true
	default:
		return false
	}
}

// WriteTransient writes text that erase removes before the next message. It waits until the text is
// written or ctx is done, so that updates do not pile up while standard error is blocked.
func WriteTransient(ctx context.Context, text string, erase func() string) {
	written := make(chan struct{})
	for _, m := range []message{{text: text, erase: erase}, {written: written}} {
		select {
		case stderrQueue <- m:
		case <-ctx.Done():
			return
		}
	}
	select {
	case <-written:
	case <-ctx.Done():
	}
}

// FlushStderr waits up to timeout for the queue to drain. A timeout of 0 means no limit.
func FlushStderr(timeout time.Duration) {
	var expired <-chan time.Time
	if timeout > 0 {
		expired = time.After(timeout)
	}
	written := make(chan struct{})
	select {
	case stderrQueue <- message{written: written}:
		select {
		case <-written:
		case <-expired:
		}
	case <-expired:
	}
}

// ExitFlushTimeout limits the wait for standard error at exit; 0 means no limit. Commands that
// catch all signals set it, because no signal could interrupt that wait.
var ExitFlushTimeout time.Duration
