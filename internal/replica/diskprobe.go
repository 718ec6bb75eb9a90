package replica

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock/internal/replica/datadir"
)

// hangTimeout is how long a write may take before the disk counts as hung.
const hangTimeout = time.Second

// Hangs reports whether a write in progress has hung.
func (r *Replica) Hangs() bool { return r.disk.Writing() > hangTimeout }

// Writing returns how long the write in progress has taken; 0 if there is none. If the disk has
// been idle, it also starts a probe without waiting for it, so that a later call sees a hung disk.
func (r *Replica) Writing() time.Duration {
	took := r.disk.Writing()
	r.diskProbe.start()
	return took
}

// Writes returns nil if the disk is writable now, and otherwise the reason. It waits for a probe
// until ctx is done.
func (r *Replica) Writes(ctx context.Context) error {
	if write := r.diskProbe.start(); write != nil && !r.Hangs() {
		select {
		case <-write.done:
			if write.err != nil {
				return fmt.Errorf("the disk is not writable: %w", datadir.Cause(write.err))
			}
		case <-ctx.Done():
		}
	}
	if took := r.disk.Writing(); took > hangTimeout || took > 0 && ctx.Err() != nil {
		return fmt.Errorf("the disk is stalled: a write has taken %v so far", took.Round(100*time.Millisecond))
	}
	return nil
}

// diskProbe tests an idle disk by syncing the lock file. Concurrent callers share one write.
type diskProbe struct {
	*core
	touch func() error // tests replace it

	mu     sync.Mutex
	latest *probeWrite
}

type probeWrite struct {
	done chan struct{}
	err  error // set before done is closed
}

// start returns the probe in progress, or starts one. It returns nil if the disk was written
// recently, or is being written.
func (p *diskProbe) start() *probeWrite {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.latest != nil && !isClosed(p.latest.done) {
		return p.latest
	}
	if p.disk.Quiet() < hangTimeout {
		return nil
	}
	write := &probeWrite{done: make(chan struct{})}
	if !p.life.tryGo(func() {
		write.err = p.disk.Try(p.touch)
		close(write.done)
	}) {
		return nil
	}
	p.latest = write
	return write
}
