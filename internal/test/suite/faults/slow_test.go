//go:build full && linux

package faults

import (
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/slowdisk"
)

// randomSyncTime returns up to 400 ms. Short times are more likely, because they race with the servers' timeouts.
func randomSyncTime(r *rand.Rand) time.Duration {
	return time.Duration(r.IntN(pick(r, 50, 150, 400)+1)) * time.Millisecond
}

func setSyncTime(members []*process.Member, d time.Duration) {
	for _, m := range members {
		m.Disk.SetDelay(d)
	}
}

// setUnevenSyncTimes gives each member its own random sync time.
func setUnevenSyncTimes(members []*process.Member, r *rand.Rand) {
	for _, m := range members {
		m.Disk.SetDelay(randomSyncTime(r))
	}
}

// diskFaults returns the faults for the disks of a group that uses slow disks.
func diskFaults(g *process.Group) []fault {
	of := func(name string, cause func(r *rand.Rand, hold func())) fault {
		return fault{name, func(r *rand.Rand, hold func()) {
			cause(r, hold)
			hold()
			setSyncTime(g.Members, 0)
		}}
	}
	return []fault{
		of("disks fast", func(*rand.Rand, func()) {}),
		of("disks slow", func(r *rand.Rand, _ func()) { setSyncTime(g.Members, randomSyncTime(r)) }),
		of("disks uneven", func(r *rand.Rand, _ func()) { setUnevenSyncTimes(g.Members, r) }),
		of("disks changing", func(r *rand.Rand, hold func()) {
			setUnevenSyncTimes(g.Members, r)
			hold()
			setUnevenSyncTimes(g.Members, r)
		}),
		of("one disk slow", func(r *rand.Rand, _ func()) { pick(r, g.Members...).Disk.SetDelay(randomSyncTime(r)) }),
		of("one disk hangs", func(r *rand.Rand, _ func()) { pick(r, g.Members...).Disk.SetDelay(slowdisk.Hang) }),
		of("all disks hang", func(*rand.Rand, func()) { setSyncTime(g.Members, slowdisk.Hang) }),
	}
}

// shortPauses returns a fault that stops each member independently for up to 300 ms, about once a second.
func shortPauses(g *process.Group) fault {
	return fault{"short pauses", func(r *rand.Rand, hold func()) {
		done := make(chan struct{})
		var group sync.WaitGroup
		for _, m := range g.Members {
			r := rand.New(rand.NewPCG(r.Uint64(), 0))
			group.Go(func() {
				for {
					select {
					case <-done:
						return
					case <-time.After(time.Duration(r.IntN(1800)) * time.Millisecond):
					}
					m.Signal(syscall.SIGSTOP)
					time.Sleep(time.Duration(r.IntN(301)) * time.Millisecond)
					m.Signal(syscall.SIGCONT)
				}
			})
		}
		hold()
		close(done)
		group.Wait()
	}}
}
