// Package virtualdisk delays the syncs of a server that runs in a synctest bubble, and cuts its power.
package virtualdisk

import (
	"os"
	"sync"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// Disk has a sync time that can change while syncs are in progress. Its Wrap methods fit the fields
// of replica.Config.
type Disk struct {
	mu       sync.Mutex
	syncTime time.Duration
	changed  chan struct{}
}

// New returns a disk with the given sync time.
func New(syncTime time.Duration) *Disk {
	return &Disk{syncTime: syncTime, changed: make(chan struct{})}
}

// Set changes the sync time, also for the syncs in progress, and returns the previous one.
func (d *Disk) Set(syncTime time.Duration) (previous time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	close(d.changed)
	previous, d.syncTime, d.changed = d.syncTime, syncTime, make(chan struct{})
	return previous
}

// Repair makes syncs instant, and waits for those in progress. Call it before closing the disk's server, which
// gives up if it still sees a hung write. It returns the previous sync time.
func (d *Disk) Repair() (previous time.Duration) {
	previous = d.Set(0)
	synctest.Wait()
	return previous
}

// CutPower copies to the new directory image what a power cut would leave of the server's directory: the
// writes that still wait for their sync are lost. Restart the server from the image. The old server cannot be
// killed, so disconnect it first; CutPower repairs its disk so that it can shut down.
func (d *Disk) CutPower(dir, image string) error {
	synctest.Wait()
	defer d.Repair()
	return os.CopyFS(image, os.DirFS(dir))
}

func (d *Disk) sync() {
	for began := time.Now(); ; {
		d.mu.Lock()
		syncTime, changed := d.syncTime, d.changed
		d.mu.Unlock()
		select {
		case <-time.After(syncTime - time.Since(began)):
			return
		case <-changed:
		}
	}
}

// WrapLog adds one sync to each write of entries.
func (d *Disk) WrapLog(store raft.LogStore) raft.LogStore { return log{store, d} }

// WrapVote adds two syncs to the write of a term or vote.
func (d *Disk) WrapVote(write func() error) error {
	d.sync()
	d.sync()
	return write()
}

// WrapProbe adds one sync to the probe of an idle disk.
func (d *Disk) WrapProbe(write func() error) error {
	d.sync()
	return write()
}

type log struct {
	raft.LogStore
	disk *Disk
}

// StoreLogs implements raft.LogStore.
func (l log) StoreLogs(logs []*raft.Log) error {
	l.disk.sync()
	return l.LogStore.StoreLogs(logs)
}
