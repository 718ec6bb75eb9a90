package main

import (
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/distlock/distlock/internal/escape"
)

// messages are on their way to standard error. A goroutine of its own writes them:
// whoever speaks may have leases to keep or a command to end, and a terminal that
// Ctrl-S holds, or a full pipe, takes nothing.
var messages = make(mail, 1000)

type mail chan message

type message struct {
	text    string
	written chan struct{} // closed when all before it is written, if not nil
}

func init() { go messages.write() }

func (m mail) write() {
	for x := range m {
		if x.written != nil {
			close(x.written)
			continue
		}
		os.Stderr.WriteString(x.text)
	}
}

// say tells what the user should know and may miss.
func say(format string, args ...any) { messages.say(escape.Text(fmt.Sprintf(format, args...))) }

func (m mail) say(text string) { m.send("distlock: " + text + "\n") }

// send does not block: what nobody reads is dropped.
func (m mail) send(text string) bool {
	select {
	case m <- message{text: text}:
		return true
	default:
		return false
	}
}

// settle returns when everything is written, or when that takes longer; 0 is no bound.
func (m mail) settle(within time.Duration) {
	var over <-chan time.Time
	if within > 0 {
		over = time.After(within)
	}
	written := make(chan struct{})
	select {
	case m <- message{written: written}:
	case <-over:
		return
	}
	select {
	case <-written:
	case <-over:
	}
}

// lastWords bounds the wait for the messages at the end of the process; 0 is no bound.
// Who has caught all signals sets it: none would end that wait.
var lastWords time.Duration

// logged is where a server's log goes: to messages, and with a warning after a gap.
type logged struct {
	logger *zap.Logger
	lost   atomic.Int64
}

func (l *logged) Write(line []byte) (int, error) {
	if !messages.send(string(escape.JSON(line))) { // all values in it are JSON, in both formats
		l.lost.Add(1)
	} else if lost := l.lost.Swap(0); lost > 0 {
		l.logger.Warn("lines of this log were lost: nobody read them in time", zap.Int64("lines", lost))
	}
	return len(line), nil
}

func (l *logged) Sync() error {
	messages.settle(time.Second)
	return nil
}

func newLogger(format, level string) (*zap.Logger, error) {
	l, ok := map[string]zapcore.Level{"debug": zap.DebugLevel, "info": zap.InfoLevel, "warn": zap.WarnLevel, "error": zap.ErrorLevel}[level]
	if !ok {
		return nil, usage("--log-level must be debug, info, warn or error, and is %q", level)
	}
	cfg := zap.NewProductionEncoderConfig()
	cfg.EncodeTime = zapcore.RFC3339TimeEncoder
	cfg.EncodeDuration = zapcore.StringDurationEncoder
	encoder := zapcore.NewJSONEncoder(cfg)
	switch format {
	case "json":
	case "console":
		cfg.EncodeLevel = zapcore.CapitalLevelEncoder
		cfg.ConsoleSeparator = " "
		encoder = zapcore.NewConsoleEncoder(cfg)
	default:
		return nil, usage("--log-format must be console or json, and is %q", format)
	}
	to := &logged{}
	to.logger = zap.New(zapcore.NewCore(encoder, to, l))
	return to.logger, nil
}
