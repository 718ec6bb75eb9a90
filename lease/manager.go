// Package lease is the lease manager. It turns operations into commands for the
// state machine, batches them for the Log, runs the timers of leases, lock-delays
// and waits, and replies. The machine makes every decision, and the log makes it
// durable; the manager adds the clock.
//
// An Operation arrives through Manager.Do or in the Batch of a Port, and is validated
// on the caller's goroutine. One goroutine, the loop, does the rest:
//
//	write:         call -> inbox -> flight -> Log.Propose -> Store.Apply -> inbox -> Reply
//	read, renewal: confirmation -> inbox -> Log.Confirm -> inbox -> Reply
//
// An acquisition that has to wait is parked until an event of the machine grants
// it. Watchers and Views read the Store without the loop.
//
// The manager trusts the Caller of an operation: authentication and authorization
// are the server's job. The package is internal to the server, and its names may
// change at any time. Programs that use distlock import client, fence or proto.
package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"

	"github.com/distlock/distlock/lease/machine"
)

// Config configures a Manager. Clock, Log and Store are required.
type Config struct {
	Clock  clockwork.Clock
	Log    Log
	Store  *Store // the store that the Log applies to
	Bounds Bounds
	Logger *zap.Logger
	// Observer is told what happens; may be nil.
	Observer Observer
	// Overlap is how many pending commands are enough for another batch while one
	// is in the log. A smaller batch costs more than it gains; 0 means 64.
	Overlap int
}

const defaultOverlap = 64

// Manager serves leases and locks on the node that leads. All methods may be
// called from any goroutine; Run is called once. The loop owns its state: other
// goroutines reach it by the inbox, and read only what the loop publishes.
type Manager struct {
	clock    clockwork.Clock
	log      Log
	store    *Store
	bounds   Bounds
	logger   *zap.Logger
	observer Observer
	overlap  int       // Config.Overlap
	start    time.Time // times in the manager are durations since it

	inbox     inbox
	ports     atomic.Uint32 // number of the newest port
	ready     chan struct{} // closed by the loop
	ended     chan struct{} // closed by the loop: it is over
	queued    atomic.Int64  // commands that wait for the next batch, as of the loop's last turn
	longest   atomic.Int64  // when the oldest parked call arrived, likewise; never for none
	replies   sync.Pool     // of channels for Do
	deadlines deadlines     // published by the loop

	leadership atomic.Pointer[Leadership] // published by the loop
}

// New returns a manager. Run starts it.
func New(cfg Config) (*Manager, error) {
	if cfg.Clock == nil || cfg.Log == nil || cfg.Store == nil {
		return nil, errors.New("lease: Config needs a Clock, a Log and a Store")
	}
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	if cfg.Observer == nil {
		cfg.Observer = unobserved{}
	}
	m := &Manager{
		clock: cfg.Clock, log: cfg.Log, store: cfg.Store, logger: cfg.Logger, observer: cfg.Observer,
		bounds:  cfg.Bounds.WithDefaults(),
		overlap: cmp.Or(cfg.Overlap, defaultOverlap),
		start:   cfg.Clock.Now(),
		inbox:   inbox{wake: make(chan struct{}, 1)},
		ready:   make(chan struct{}),
		ended:   make(chan struct{}),
	}
	m.longest.Store(int64(never))
	m.leadership.Store(&Leadership{})
	return m, nil
}

// now is the time since the manager was made, on the monotonic clock.
func (m *Manager) now() time.Duration { return m.clock.Since(m.start) }

// Ready is closed once this node has led for the first time.
func (m *Manager) Ready() <-chan struct{} { return m.ready }

// Run serves. It returns nil after ctx has ended, and the log's error when the
// log stops. Calls that are unanswered by then get an error.
func (m *Manager) Run(ctx context.Context) error { return newLoop(m).run(ctx) }

// Drain prepares the end: every parked waiter gets ErrStopping and keeps its
// place; new work gets ErrStopping too. What is in the log is still answered.
func (m *Manager) Drain() { m.inbox.put(drain{}) }

// Do hands an operation to the loop and waits for its answer; it returns the
// answer's Err as error too. When ctx ends first the operation goes on, and may
// or may not take effect; for an Acquire see AcquireRequest.Attempt. An Acquire
// with a Request and without Attempt that ends with the cause ErrDetached keeps
// its place for a repeat, for one TTL.
//
// Errors: *InvalidError, *ExhaustedError, *HeldError, *WaitTimeoutError,
// *Refusal, *NotLeaderError, ErrStopping, ErrSuperseded, ErrOutcomeUnknown,
// ErrLogFailed, ctx's cause.
func (m *Manager) Do(ctx context.Context, op Operation) (Reply, error) {
	t, err := op.task(m)
	if err == nil {
		err = m.checkBacklog(t)
	}
	if err != nil {
		return Reply{Err: err}, err
	}
	done, ok := m.replies.Get().(chan Reply)
	if !ok {
		done = make(chan Reply, 1)
	}
	from := t.from()
	from.done, from.since = done, m.now()
	if !m.inbox.put(t) {
		err := m.stopErr()
		return Reply{Err: err}, err
	}
	var r Reply
	answered := false
	select {
	case r = <-done:
		answered = true
		m.replies.Put(done) // nothing else is sent to it
	case <-ctx.Done():
	}
	if ctx.Err() != nil && r.Err == nil { // nobody hears the answer, if there is one
		cause := context.Cause(ctx)
		if c, ok := t.(*call); ok && c.acquires() && (!answered || c.attempt == 0) {
			m.inbox.put(&leave{call: c, lost: errors.Is(cause, ErrDetached)})
		}
		return Reply{Err: cause}, cause
	}
	r.complete()
	return r, r.Err
}

// stopErr says why the loop is over.
func (m *Manager) stopErr() error {
	if err := m.log.Err(); err != nil {
		return logFailed(err)
	}
	return ErrStopping
}

// logFailed wraps err in ErrLogFailed, unless it is wrapped already.
func logFailed(err error) error {
	if errors.Is(err, ErrLogFailed) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrLogFailed, err)
}

// Status is the state of a node at a glance.
type Status struct {
	Leader bool
	Term   uint64
	Hint   string // client address of the leader, when another leads
	machine.Counts
	Revision  uint64
	LastToken uint64
	Level     machine.Level // of the commands that the cluster uses
	Grace     time.Duration // left of the grace period after a restore; 0 when it is over
}

// Status works on any node, and is not linearizable.
func (m *Manager) Status() Status {
	lead := m.leadership.Load()
	s := Status{Leader: lead.Leader, Term: lead.Term, Hint: lead.Hint}
	var grace machine.Duration
	m.store.Read(func(x *machine.Machine) {
		s.Counts, s.Revision, s.LastToken, s.Level = x.Counts(), x.Revision(), uint64(x.LastToken()), x.Level()
		grace = x.Grace()
	})
	s.Grace = m.graceLeft(grace)
	return s
}

// Tidy makes what the store keeps take less memory: see Store.Tidy.
func (m *Manager) Tidy() { m.store.Tidy() }

// Pending counts the commands that wait for the next batch, as of the loop's
// last turn.
func (m *Manager) Pending() int { return int(m.queued.Load()) }

// LongestWait returns how long the acquisition has waited that has asked this
// leader before all others that wait; 0 for none.
func (m *Manager) LongestWait() time.Duration {
	if since := time.Duration(m.longest.Load()); since != never {
		return max(m.now()-since, 0)
	}
	return 0
}

// Bounds returns what the manager accepts.
func (m *Manager) Bounds() Bounds { return m.bounds }
