package replica

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// hangTimeout is how long a write may take before the disk counts as hung.
const hangTimeout = time.Second

// Hangs reports whether a write in progress has hung.
func (r *Replica) Hangs() bool { return r.disk.Writing() > hangTimeout }

// Writing returns how long the write in progress has taken; 0 if there is none. If the disk has
// been idle, it also starts a probe without waiting for it, so that a later call sees a hung disk.
func (r *Replica) Writing() time.Duration {
	took := r.disk.Writing()
	r.diskProbe.start(hangTimeout)
	return took
}

// Writes returns nil if the disk is writable now, and otherwise the reason. It waits for a probe
// until ctx is done.
func (r *Replica) Writes(ctx context.Context) error {
	if write := r.diskProbe.start(hangTimeout); write != nil && !r.Hangs() {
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
	began time.Time
	done  chan struct{}
	err   error // set before done is closed
}

// refresh updates the sync time of an idle disk. It waits until the probe ends or has taken timeout.
func (p *diskProbe) refresh(timeout time.Duration) {
	const maxAge = 250 * time.Millisecond
	if write := p.start(maxAge); write != nil {
		select {
		case <-write.done:
		case <-time.After(timeout - time.Since(write.began)):
		}
	}
}

// start returns the probe in progress, or starts one. It returns nil if the disk has been idle for
// less than minIdle.
func (p *diskProbe) start(minIdle time.Duration) *probeWrite {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.latest != nil && !isClosed(p.latest.done) {
		return p.latest
	}
	if p.disk.Quiet() < minIdle {
		return nil
	}
	write := &probeWrite{began: time.Now(), done: make(chan struct{})}
	if !p.life.tryGo(func() {
		write.err = p.disk.Try(p.touch)
		close(write.done)
	}) {
		return nil
	}
	p.latest = write
	return write
}
