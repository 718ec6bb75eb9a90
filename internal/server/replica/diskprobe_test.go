package replica

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/lease/machine"
)

// TestHungDiskIsDetected checks that a hung disk is detected through a blocked log write or,
// when idle, through a probe that all callers share. The probe adds no log entry.
func TestHungDiskIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		soon := func() context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
			t.Cleanup(cancel)
			return ctx
		}
		says := func(r *Replica, want string) {
			t.Helper()
			if err := r.Writes(soon()); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
		until := make(chan struct{})
		r := open(t, Config{Dir: t.TempDir(), WrapLog: func(l raft.LogStore) raft.LogStore { return &hangingLog{l, until} }})
		defer r.Close()
		waitForLevel(t, r, machine.NewestLevel) // no other entry is in flight
		last := r.raft.LastIndex()
		if err := r.Writes(t.Context()); err != nil || r.Hangs() {
			t.Errorf("a disk that works: %v", err)
		}

		var touches atomic.Int64
		touched := make(chan error)
		r.diskProbe.touch = func() error { touches.Add(1); return <-touched }
		works := func(when string) {
			t.Helper()
			if err := r.Writes(t.Context()); err != nil {
				t.Errorf("%s: %v", when, err)
			}
		}
		eventually(t, "nothing was written for a moment", func() bool { return r.disk.Quiet() > hangTimeout })
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() { says(r, "the disk is stalled") })
		}
		all.Wait()
		eventually(t, "Hangs reports it", r.Hangs)
		if n := touches.Load(); n != 1 {
			t.Errorf("%d writes for 20 calls", n)
		}
		if took := r.Writing(); took < hangTimeout {
			t.Errorf("the write in progress has taken %v", took)
		}
		touched <- nil
		eventually(t, "it works again", func() bool { return !r.Hangs() })
		works("it works again")
		eventually(t, "nothing was written for a moment", func() bool { return r.disk.Quiet() > hangTimeout })
		if took := r.Writing(); took != 0 {
			t.Errorf("Writing returned %v for an idle disk", took)
		}
		eventually(t, "Writing reports the probe", func() bool { return r.Writing() > 0 })
		touched <- nil
		eventually(t, "nothing was written for a moment", func() bool { return r.disk.Quiet() > hangTimeout })
		go func() { touched <- context.Canceled }()
		if err := r.Writes(t.Context()); err == nil || !strings.Contains(err.Error(), "the disk is not writable: context canceled") {
			t.Errorf("after a failed probe, Writes returned %v", err)
		}
		if now := r.raft.LastIndex(); now != last {
			t.Errorf("the log has %d more entries", now-last)
		}

		hung := make(chan struct{})
		go func() {
			defer close(hung)
			propose(r, &machine.GrantLease{TTL: 1, Owner: "hang"})
		}()
		eventually(t, "the log hangs", r.Hangs)
		says(r, "the disk is stalled")
		close(until)
		<-hung
		works("the log has resumed")
	})
}

// TestStalledFollowersAreDetected checks that the leader detects followers that still support it
// but cannot write.
func TestStalledFollowersAreDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, gates := newGatedCluster(t)
		l := c.leader()
		acquire(t, l.Replica, 0)
		if err := l.Commits(t.Context()); err != nil {
			t.Errorf("all write: %v", err)
		}
		others := func(write bool) {
			for id, g := range gates {
				if id != l.nodeID {
					g.set(write)
				}
			}
		}
		others(false)
		last, written := l.raft.LastIndex(), make(chan error, 1)
		go func() {
			_, err := propose(l.Replica, &machine.Declare{Name: "late"})
			written <- err
		}()
		eventually(t, "the leader has written it", func() bool { return l.raft.LastIndex() > last })
		ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
		defer cancel()
		if err := l.Commits(ctx); err == nil {
			t.Error("the leader does not notice that the others do not write")
		}
		others(true)
		if err := <-written; err != nil {
			t.Error(err)
		}
		if err := l.Commits(t.Context()); err != nil {
			t.Errorf("all write again: %v", err)
		}
	})
}
