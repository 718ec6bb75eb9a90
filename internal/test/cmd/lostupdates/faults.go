package main

import (
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"
)

type faultKind string

const (
	pauseHolder   faultKind = "pause holder"
	isolateHolder faultKind = "isolate holder" // from the servers, but not from the database
	killLeader    faultKind = "kill leader"
	pauseLeader   faultKind = "pause leader"
	isolateLeader faultKind = "isolate leader" // together with the holders, from all other hosts
	killServers   faultKind = "kill all servers"
)

var faultKinds = []faultKind{pauseHolder, isolateHolder, killLeader, pauseLeader, isolateLeader}

// recoveryTime is the least time without faults before and after each fault.
const recoveryTime = 3 * time.Second

// fault is an entry in the schedule.
type fault struct {
	kind   faultKind
	delay  time.Duration // after the previous fault
	length time.Duration
	member int // stands in for the leader in a system without one
}

// schedule returns rounds of faults, each with every kind in random order. A fault lasts two to three TTLs.
func schedule(seed uint64, rounds int, kinds []faultKind) []fault {
	random := rand.New(rand.NewPCG(seed, 0))
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	var faults []fault
	for range rounds {
		for _, i := range random.Perm(len(kinds)) {
			faults = append(faults, fault{kinds[i], recoveryTime + upTo(time.Second), 2*leaseTTL + upTo(leaseTTL), random.IntN(members)})
		}
	}
	return faults
}

// inject starts a fault, and returns the function that ends it.
func inject(kind faultKind, leader *host, holders, all []*host) (undo func() error, err error) {
	switch kind {
	case pauseHolder:
		return pause(holders)
	case isolateHolder:
		return partition(holders, all)
	case killLeader:
		return leader.restart, leader.kill()
	case pauseLeader:
		return pause([]*host{leader})
	case killServers:
		servers := all[:members]
		return func() error { return forEach(servers, (*host).restart) }, forEach(servers, (*host).kill)
	default:
		return partition(append(holders, leader), all)
	}
}

func pause(hosts []*host) (undo func() error, err error) {
	send := func(signal syscall.Signal) error {
		return forEach(hosts, func(h *host) error { return h.process.Process.Signal(signal) })
	}
	return func() error { return send(syscall.SIGCONT) }, send(syscall.SIGSTOP)
}

// partition cuts the minority off from the other hosts, in both directions.
func partition(minority, all []*host) (undo func() error, err error) {
	majority := slices.DeleteFunc(slices.Clone(all), func(h *host) bool { return slices.Contains(minority, h) })
	err = errors.Join(
		forEach(minority, func(h *host) error { return h.dropPacketsTo(majority) }),
		forEach(majority, func(h *host) error { return h.dropPacketsTo(minority) }))
	return func() error { return forEach(all, (*host).heal) }, err
}

// forEach calls fn for all hosts concurrently, so that a fault starts everywhere at about the same time.
func forEach(hosts []*host, fn func(*host) error) error {
	done := make(chan error)
	for _, h := range hosts {
		go func() { done <- fn(h) }()
	}
	var err error
	for range hosts {
		err = errors.Join(err, <-done)
	}
	return err
}
