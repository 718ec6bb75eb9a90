package history

import (
	"bytes"
	"context"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/goleak"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/tune"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

func TestMain(m *testing.M) {
	tune.UseMemory()
	goleak.VerifyTestMain(m)
}

// rig is a member in a synctest bubble: a log, a store and a history.
type rig struct {
	*testing.T
	*History
	cfg   Config
	store *lease.Store
	logs  *observer.ObservedLogs

	log      []machine.Batch
	snapshot int // the number of batches that a restart does not replay
	requests machine.RequestID

	commits atomic.Int64 // how many more commits succeed
	free    atomic.Uint64
	stall   atomic.Pointer[chan struct{}]
}

func withRig(t *testing.T, change func(*Config), test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.InfoLevel)
		r := &rig{T: t, logs: logs}
		r.free.Store(1 << 40)
		r.cfg = Config{
			Path: filepath.Join(t.TempDir(), "history.db"), Identity: "first", MaxAge: 168 * time.Hour, MaxBytes: 1 << 30,
			Clock: clockwork.NewRealClock(), Logger: zap.New(core), beforeCommit: r.beforeCommit,
			DiskSpace: func() (uint64, uint64) { return r.free.Load(), 1 << 40 },
		}
		if change != nil {
			change(&r.cfg)
		}
		r.start()
		defer func() { r.Close(context.Background()) }()
		test(r)
	})
}

func (r *rig) beforeCommit() error {
	if stall := r.stall.Load(); stall != nil {
		<-*stall
	}
	if r.commits.Add(-1) < 0 {
		return syscall.ENOSPC
	}
	return nil
}

// replayed returns the state after the first n batches.
func (r *rig) replayed(n int) *machine.Machine {
	m := machine.New(0)
	for _, b := range r.log[:n] {
		m.Apply(b)
	}
	return m
}

// start starts like a server: it loads the snapshot and replays the rest of the log.
func (r *rig) start() {
	h, store := New(), lease.NewStore(0)
	r.History, r.store = h, store
	r.commits.Store(math.MaxInt64)
	store.Subscribe(h)
	store.Restore(r.replayed(r.snapshot))
	h.Start(r.cfg, func() { store.Subscribe(h) })
	synctest.Wait()
	for _, b := range r.log[r.snapshot:] {
		store.Apply(b)
	}
	synctest.Wait()
}

func (r *rig) restart() {
	r.Close(context.Background())
	r.start()
}

// kill stops the history without another write.
func (r *rig) kill() {
	synctest.Wait()
	r.commits.Store(0)
	r.Close(context.Background())
}

func (r *rig) apply(commands ...machine.Command) machine.Outcome {
	b := machine.Batch{Stamp: now(), Commands: commands}
	r.log = append(r.log, b)
	return r.store.Apply(b)
}

func now() int64 { return time.Now().UnixNano() }

// pass lets time pass, and the recorder finish its work.
func (r *rig) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (r *rig) request(owner string, names ...string) *machine.Acquire {
	r.requests++
	return &machine.Acquire{
		Caller: machine.Caller{Principal: "cert:" + owner}, Request: r.requests, Names: names, Mode: machine.Exclusive,
		Wait: true, TTL: machine.Duration(time.Hour), Owner: owner,
	}
}

// acquire returns the command that ends the hold or wait.
func (r *rig) acquire(owner string, names ...string) *machine.Abandon {
	c := r.request(owner, names...)
	r.apply(c)
	return &machine.Abandon{Caller: c.Caller, Request: c.Request}
}

// churn acquires and releases n locks, in batches of 100 that are a pause apart.
func (r *rig) churn(n int, pause time.Duration, name func(i int) string) {
	for i := 0; i < n; {
		var commands []machine.Command
		for ; len(commands) < 200 && i < n; i++ {
			c := r.request("worker", name(i))
			commands = append(commands, c, &machine.Abandon{Caller: c.Caller, Request: c.Request})
		}
		r.apply(commands...)
		r.pass(pause)
	}
}

// query returns all pages.
func (r *rig) query(q Query) Page {
	r.Helper()
	page, _ := r.queryPages(r.Context(), q)
	return page
}

// querySlowly is like query, but has no time for any page. It also returns the number of pages.
func (r *rig) querySlowly(q Query) (Page, int) {
	r.Helper()
	r.query(Query{Name: "none"}) // waits for the recorder, because the deadline would pass meanwhile
	ctx, cancel := context.WithTimeout(r.Context(), time.Nanosecond)
	defer cancel()
	return r.queryPages(ctx, q)
}

func (r *rig) queryPages(ctx context.Context, q Query) (Page, int) {
	r.Helper()
	if q.Until == 0 {
		q.Until = forever
	}
	if q.Limit == 0 {
		q.Limit = 1000
	}
	var entries []*Entry
	for pages := 1; ; pages++ {
		page, err := r.Query(ctx, q)
		if err != nil {
			r.Fatal(err)
		}
		if entries = append(entries, page.Entries...); !page.More {
			page.Entries = entries
			return page, pages
		}
		before := q.after
		if !q.Continue(page.Token(len(page.Entries))) || bytes.Equal(before, q.after) {
			r.Fatalf("page %d does not advance beyond %q", pages, before)
		}
	}
}

func (r *rig) tokens(name string) (list []fence.Token) {
	r.Helper()
	for _, e := range r.query(Query{Name: name}).Entries {
		list = append(list, e.Token)
	}
	return list
}

func (r *rig) revision() (n uint64) {
	r.store.Read(func(m *machine.Machine) { n = m.Revision() })
	return n
}

// events returns all events from a revision on, or else the oldest revision that is available.
func (r *rig) events(from uint64) (all []machine.Event, oldest uint64) {
	r.Helper()
	for before := r.revision() + 1; from < before; {
		page, err := r.Events(r.Context(), from, before)
		if err != nil {
			r.Fatal(err)
		}
		if from < page.Oldest {
			return nil, page.Oldest
		}
		all, from = append(all, page.Events...), page.Through+1
	}
	return all, 0
}

func (r *rig) fileSize() int64 {
	info, err := os.Stat(r.cfg.Path)
	if err != nil {
		r.Fatal(err)
	}
	return info.Size()
}
