package auth

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/escape"
)

// The outcomes of an Event.
const (
	Allowed = "allowed" // the policy allowed it; what came of it is not known
	Denied  = "denied"  // refused: by the policy, a cap, or for want of an identity
	Done    = "done"
	Failed  = "failed" // allowed, and did not succeed
)

// Event is one line of an audit, in JSON. docs/policy.md describes the fields.
type Event struct {
	Time      time.Time `json:"time"` // Record sets it if it is zero
	Principal string    `json:"principal"`
	Verb      string    `json:"verb,omitempty"`
	Name      string    `json:"name,omitempty"`  // of the lock
	Names     []string  `json:"names,omitempty"` // of all locks that were broken
	Lease     uint64    `json:"lease,omitempty"`
	Member    string    `json:"member,omitempty"`
	Outcome   string    `json:"outcome"`
	Reason    string    `json:"reason,omitempty"` // of a refusal or failure
	From      string    `json:"from,omitempty"`   // address of the caller
	Note      string    `json:"note,omitempty"`   // the caller's own words: nobody has checked them
	// LeftOut is, in a line of its own, how many refusals of the principal were not
	// recorded since its last.
	LeftOut int `json:"leftOut,omitempty"`
}

const (
	auditQueue = 4096 // events not yet written, at most
	auditBatch = 64 << 10

	// Of a principal's refusals so many are recorded in each window, and the rest
	// counted, with those of so many principals apart.
	refusalsPerWindow = 10
	refusalWindow     = time.Second
	refusedPrincipals = 1000

	auditWarning = 10 * time.Second // between warnings

	// maxText bounds each text of an event, in bytes: no principal is longer.
	maxText = len(certPrefix) + 2048
)

// Audit writes events, each as a line of JSON, in a goroutine of its own: Record never
// waits. A nil *Audit records nothing. Safe for concurrent use.
type Audit struct {
	path   string // "-": standard output; empty: the logger
	clock  clockwork.Clock
	logger *zap.Logger

	queue chan Event
	roll  chan time.Duration // a refusal was left out: how long its window still lasts
	wake  chan struct{}      // there is a next file
	stop  chan struct{}
	done  chan struct{}

	next     atomic.Pointer[os.File] // of Reopen
	failures atomic.Int64

	mu       sync.Mutex
	closed   bool
	window   time.Time      // when it began
	refusals map[string]int // in it, by principal

	// The writer's own.
	sink   io.Writer
	file   *os.File // nil if the sink needs no closing
	torn   bool     // the sink ends within a line
	failed error    // the last one since the last warning
	told   int64    // failures at the last warning
	warned time.Time
}

// OpenAudit starts an audit into the file at path, which is made for its owner alone or
// appended to; "-" is standard output, and "" the logger, which also gets the warnings.
func OpenAudit(path string, clock clockwork.Clock, logger *zap.Logger) (*Audit, error) {
	a := newAudit(path, clock, logger)
	switch path {
	case "":
	case "-":
		a.sink = os.Stdout
	default:
		file, err := openAuditFile(path)
		if err != nil {
			return nil, err
		}
		a.use(file)
	}
	go a.write()
	return a, nil
}

// CheckAudit says what OpenAudit would refuse of a path. It makes no file.
func CheckAudit(path string) error {
	info, err := os.Stat(path)
	if path == "" || path == "-" || err == nil && !info.IsDir() && !info.Mode().IsRegular() { // who reads a pipe would notice
		return nil
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err == nil {
		return file.Close()
	}
	if _, none := os.Stat(filepath.Dir(path)); none == nil && errors.Is(err, os.ErrNotExist) { // OpenAudit makes it
		return nil
	}
	return fmt.Errorf("audit: %w", err)
}

func newAudit(path string, clock clockwork.Clock, logger *zap.Logger) *Audit {
	return &Audit{
		path: path, clock: clock, logger: logger,
		queue: make(chan Event, auditQueue), roll: make(chan time.Duration, 1), wake: make(chan struct{}, 1),
		stop: make(chan struct{}), done: make(chan struct{}),
		window: clock.Now(), refusals: make(map[string]int),
	}
}

func openAuditFile(path string) (*os.File, error) {
	how := os.O_WRONLY | os.O_APPEND | os.O_CREATE
	if info, err := os.Stat(path); err == nil && info.Mode()&os.ModeNamedPipe != 0 {
		how |= syscall.O_NONBLOCK // or it would wait for a reader, for ever
	}
	file, err := os.OpenFile(path, how, 0o600)
	if errors.Is(err, syscall.ENXIO) {
		return nil, fmt.Errorf("audit: nobody reads from %s: start its reader first", path)
	}
	if err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	return file, nil
}

// Record takes an event to be written. It never waits: what finds the queue full is
// counted as a failure. After Close it does nothing.
func (a *Audit) Record(e Event) {
	if a == nil {
		return
	}
	for _, text := range []*string{&e.Principal, &e.Name, &e.Member, &e.Reason, &e.From, &e.Note} {
		if len(*text) > maxText {
			*text = strings.ToValidUTF8((*text)[:maxText-len("…")], "") + "…"
		}
	}
	now := a.clock.Now()
	if e.Time.IsZero() {
		e.Time = now
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed || e.Outcome == Denied && a.leftOut(e.Principal, now) {
		return
	}
	a.put(e)
}

// put queues an event. The caller holds mu.
func (a *Audit) put(e Event) {
	select {
	case a.queue <- e:
	default:
		a.failures.Add(1)
	}
}

// others stand together for the principals of a window that are too many to count apart.
const others = "(others)"

// leftOut counts a refusal and reports whether it is one too many. The caller holds mu.
func (a *Audit) leftOut(principal string, now time.Time) bool {
	if now.Sub(a.window) >= refusalWindow {
		a.endWindow(now)
	}
	if _, ok := a.refusals[principal]; !ok && len(a.refusals) >= refusedPrincipals {
		principal = others
	}
	a.refusals[principal]++
	if a.refusals[principal] <= refusalsPerWindow {
		return false
	}
	select {
	case a.roll <- a.window.Add(refusalWindow).Sub(now): // the count is written, whether or not more come
	default:
	}
	return true
}

// endWindow records how many refusals were left out, and begins to count anew. The
// caller holds mu.
func (a *Audit) endWindow(now time.Time) {
	for principal, n := range a.refusals {
		if n > refusalsPerWindow {
			a.put(Event{Time: now, Principal: principal, Outcome: Denied, LeftOut: n - refusalsPerWindow})
		}
	}
	clear(a.refusals)
	a.window = now
}

// Reopen opens the file at the path anew, for whoever has moved the old one away: lines
// go there from the next one written on. After an error they go where they went.
func (a *Audit) Reopen() error {
	if a == nil || a.path == "" || a.path == "-" {
		return nil
	}
	file, err := openAuditFile(a.path)
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return file.Close()
	}
	if unused := a.next.Swap(file); unused != nil {
		unused.Close()
	}
	select {
	case a.wake <- struct{}{}:
	default:
	}
	return nil
}

// Failures is how many events could not be written so far.
func (a *Audit) Failures() int64 {
	if a == nil {
		return 0
	}
	return a.failures.Load()
}

// Close writes what was recorded, and ends the audit. It gives up waiting when ctx ends:
// a sink may be stuck.
func (a *Audit) Close(ctx context.Context) error {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	if !a.closed {
		a.endWindow(a.clock.Now())
		a.closed = true
		close(a.stop)
	}
	a.mu.Unlock()
	select {
	case <-a.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("audit: events are not written yet: %w", ctx.Err())
	}
}

// write is the audit's goroutine, which owns the sink.
func (a *Audit) write() {
	defer close(a.done)
	var window <-chan time.Time
	for {
		select {
		case e := <-a.queue:
			a.batch(e)
		case left := <-a.roll:
			if window == nil {
				window = a.clock.After(left)
			}
		case <-window:
			window = nil
			a.mu.Lock()
			now := a.clock.Now()
			if left := a.window.Add(refusalWindow).Sub(now); left > 0 { // another has begun meanwhile
				window = a.clock.After(left)
			} else {
				a.endWindow(now)
			}
			a.mu.Unlock()
		case <-a.wake:
			a.turn()
		case <-a.stop:
			for len(a.queue) > 0 { // nothing is queued any more
				a.batch(<-a.queue)
			}
			a.turn()
			a.warn()
			if a.file != nil {
				a.file.Close()
			}
			return
		}
		a.warn()
	}
}

// turn takes the file of Reopen, if there is one.
func (a *Audit) turn() {
	if file := a.next.Swap(nil); file != nil {
		a.file.Close()
		a.use(file)
	}
}

// use makes a file the sink.
func (a *Audit) use(file *os.File) { a.file, a.sink, a.torn = file, file, endsTorn(file) }

// endsTorn reports whether a file ends within a line, as a crash may leave it. One that
// cannot be read is taken for whole.
func endsTorn(file *os.File) bool {
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return false
	}
	reader, err := os.Open(file.Name()) // the audit's own file is for writing only
	if err != nil {
		return false
	}
	defer reader.Close()
	last := make([]byte, 1)
	_, err = reader.ReadAt(last, info.Size()-1)
	return err == nil && last[0] != '\n'
}

// batch writes an event and those that follow it already.
func (a *Audit) batch(e Event) {
	a.turn()
	if a.sink == nil {
		a.logger.Info("audit", e.fields()...)
		return
	}
	var lines bytes.Buffer
	if a.torn { // the part of a line stays by itself
		lines.WriteByte('\n')
	}
	to := json.NewEncoder(&lines)
	to.SetEscapeHTML(false)
	to.Encode(e)                                       // strings, numbers and a time: it cannot fail
	for len(a.queue) > 0 && lines.Len() < auditBatch { // only this goroutine receives
		to.Encode(<-a.queue)
	}
	text := escape.JSON(lines.Bytes())
	n, err := a.sink.Write(text)
	if err == nil {
		a.torn = false
		return
	}
	if n > 0 {
		part := n - 1 - bytes.LastIndexByte(text[:n], '\n')
		a.torn = part > 0 && !a.takeBack(part)
	}
	lost := bytes.Count(text[n:], []byte("\n"))
	if n == 0 && text[0] == '\n' {
		lost--
	}
	a.failures.Add(int64(lost))
	a.failed = err
}

// takeBack cuts the part of a line off the file's end. It reports whether it could: a
// pipe keeps what it has.
func (a *Audit) takeBack(part int) bool {
	if a.file == nil {
		return false
	}
	info, err := a.file.Stat()
	return err == nil && info.Mode().IsRegular() && a.file.Truncate(info.Size()-int64(part)) == nil
}

// warn tells, once in a while, of events that were lost.
func (a *Audit) warn() {
	lost, now := a.failures.Load(), a.clock.Now()
	if lost == a.told || !a.warned.IsZero() && now.Sub(a.warned) < auditWarning {
		return
	}
	why := "they came faster than they could be written"
	if a.failed != nil {
		why = a.failed.Error()
	}
	a.logger.Warn("the audit has lost events", zap.Int64("events", lost-a.told), zap.Int64("in all", lost), zap.String("why", why))
	a.told, a.warned, a.failed = lost, now, nil
}

// fields are the event as the logger has it.
func (e Event) fields() []zap.Field {
	fields := []zap.Field{zap.Time("at", e.Time), zap.String("principal", e.Principal), zap.String("outcome", e.Outcome)}
	for _, f := range []struct{ key, value string }{
		{"verb", e.Verb}, {"name", e.Name}, {"member", e.Member}, {"reason", e.Reason}, {"from", e.From}, {"note", e.Note},
	} {
		if f.value != "" {
			fields = append(fields, zap.String(f.key, f.value))
		}
	}
	if len(e.Names) > 0 {
		fields = append(fields, zap.Strings("names", e.Names))
	}
	if e.Lease != 0 {
		fields = append(fields, zap.Uint64("lease", e.Lease))
	}
	if e.LeftOut != 0 {
		fields = append(fields, zap.Int("leftOut", e.LeftOut))
	}
	return fields
}
