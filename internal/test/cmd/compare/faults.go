package main

import (
	"context"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock/internal/test/kit/slowdisk"
)

// fault is one row of the fault comparison.
type fault struct {
	id, title string
	syncDelay time.Duration // of every member, from a second before inject
	// inject causes the rest of the fault, which lasts until ctx ends. It may be nil.
	inject       func(ctx context.Context, c *cluster, leader int)
	showRecovery bool
}

var faults = []fault{
	{id: "A", title: "Syncs take 60 ms, and the leader is killed", syncDelay: 60 * time.Millisecond, inject: killLeader},
	{id: "B", title: "Syncs take 150 ms, and the leader is killed", syncDelay: 150 * time.Millisecond, inject: killLeader},
	{id: "C", title: "Syncs take 400 ms, and the leader is killed", syncDelay: 400 * time.Millisecond, inject: killLeader},
	{id: "D", title: "Syncs take 1.5 s", syncDelay: 1500 * time.Millisecond},
	{id: "E", title: "All disks hang for 12 s", inject: hangDisks},
	{id: "F", title: "Each member pauses for 300 ms, about every 1.2 s", inject: pauseMembers},
	{id: "G", title: "The same pauses, and syncs take 100 ms", syncDelay: 100 * time.Millisecond, inject: pauseMembers},
	{id: "H", title: "Only the leader's syncs take 400 ms", inject: slowLeaderDisk, showRecovery: true},
	{id: "I", title: "The leader freezes, as if its machine failed", inject: freezeLeader},
}

func faultIDs() (list []string) {
	for _, f := range faults {
		list = append(list, f.id)
	}
	return list
}

func killLeader(_ context.Context, c *cluster, leader int) { c.processes[leader].kill() }

func freezeLeader(_ context.Context, c *cluster, leader int) {
	c.processes[leader].signal(syscall.SIGSTOP)
}

func slowLeaderDisk(_ context.Context, c *cluster, leader int) {
	c.disks[leader].SetDelay(400 * time.Millisecond)
}

func hangDisks(ctx context.Context, c *cluster, _ int) {
	c.delaySyncs(slowdisk.Hang)
	sleep(ctx, 12*time.Second)
	c.delaySyncs(0)
}

// pauseMembers pauses the members independently. The seeds are fixed, so every system gets the same schedule.
func pauseMembers(ctx context.Context, c *cluster, leader int) {
	var group sync.WaitGroup
	for i := range c.processes {
		p, r := c.processes[(leader+i)%len(c.processes)], rand.New(rand.NewPCG(1, uint64(i)))
		group.Go(func() {
			for sleep(ctx, time.Duration(r.IntN(1800))*time.Millisecond) {
				p.signal(syscall.SIGSTOP)
				sleep(ctx, 300*time.Millisecond)
				p.signal(syscall.SIGCONT)
			}
		})
	}
	group.Wait()
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
