//go:build linux

// Package slowdisk changes how long fsync and fdatasync take in real processes, while they run.
//
// A Disk starts processes from a thread with a seccomp filter, which they inherit. The filter suspends each sync and
// notifies the Disk, which lets the kernel perform it after the delay. Other system calls are not intercepted, and
// there is no wrapper process, so signals reach the program itself. It needs Linux 5.19, but no privileges.
//
// Concurrent syncs do not queue behind each other. Writes with O_SYNC, msync and io_uring are not delayed.
package slowdisk

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"
)

// Hang is a delay that lasts until the next call of SetDelay.
const Hang time.Duration = math.MaxInt64

// Disk delays the syncs of the processes that it starts, and of their descendants.
type Disk struct {
	calls    chan func() // run on the filtered thread
	listener *os.File
	conn     syscall.RawConn // of listener

	mu      sync.Mutex
	delay   time.Duration
	changed chan struct{} // closed and replaced when delay changes
}

// New returns a disk without a delay.
func New() (*Disk, error) {
	d := &Disk{calls: make(chan func()), changed: make(chan struct{})}
	go func() {
		runtime.LockOSThread() // never unlocked, so that no other goroutine runs under the filter
		for call := range d.calls {
			call()
		}
	}()
	if err := d.onThread(d.listen); err != nil {
		close(d.calls)
		return nil, fmt.Errorf("cannot intercept syncs; use Linux 5.19 or later, with seccomp user notification: %w", err)
	}
	go d.serve()
	return d, nil
}

// Start starts cmd on this disk.
func (d *Disk) Start(cmd *exec.Cmd) error { return d.onThread(cmd.Start) }

// SetDelay sets the time that is added to each sync. It also applies to the syncs that are waiting.
func (d *Disk) SetDelay(delay time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.delay = delay
	close(d.changed)
	d.changed = make(chan struct{})
}

// Close frees the disk. End its processes first, because their syncs fail afterwards.
func (d *Disk) Close() {
	d.SetDelay(0)
	close(d.calls)
	d.listener.Close()
}

func (d *Disk) onThread(call func() error) error {
	result := make(chan error)
	d.calls <- func() { result <- call() }
	return <-result
}

func (d *Disk) listen() (err error) {
	d.listener, err = filterSyncs()
	if err != nil {
		return err
	}
	d.conn, err = d.listener.SyscallConn()
	return err
}

// serve delays syncs until the disk is closed.
func (d *Disk) serve() {
	drain := func(fd uintptr) {
		for id, ok := nextSync(fd); ok; id, ok = nextSync(fd) {
			go d.delaySync(id, time.Now())
		}
	}
	// Read also fails if a signal interrupts the kernel's poll. Control fails only after Close.
	for d.conn.Control(drain) == nil {
		d.conn.Read(func(fd uintptr) bool {
			drain(fd)
			return false
		})
	}
}

func (d *Disk) delaySync(id uint64, began time.Time) {
	for {
		d.mu.Lock()
		remaining, changed := d.delay-time.Since(began), d.changed
		d.mu.Unlock()
		if remaining <= 0 {
			d.conn.Control(func(fd uintptr) { resumeSync(fd, id) })
			return
		}
		select {
		case <-time.After(remaining):
		case <-changed:
		}
	}
}
