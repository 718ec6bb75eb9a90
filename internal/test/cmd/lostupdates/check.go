package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// injection records when a fault was in effect, and which clients held the locks just before.
type injection struct {
	kind       faultKind
	start, end time.Duration
	holders    []int
}

// result is the outcome of one workload on one system.
type result struct {
	System   string
	Workload workload

	Holds            int
	Overlaps         int // holds that began during another hold
	UnpausedOverlaps int // overlaps in which neither client was paused
	Acknowledged     int
	Lost             int // acknowledged elements that the final set lacks
	Rejected         int
	Hits             map[faultKind]int // faults that took effect during a hold

	DuringOutage     int // acknowledged updates that began and finished while all servers were down
	AfterTTL         int // those of them that began at least one TTL into the outage
	RejectedIsolated int // rejections of a holder that was cut off from the servers at the time
}

// check evaluates a workload's finished holds and its final set.
//
// A history is a linearizable mutex exactly if no holds overlap, because a hold spans only the time from the response
// to its acquire until just before its release.
func check(holds []hold, injections []injection, final []string) result {
	r := result{Holds: len(holds), Hits: make(map[faultKind]int)}
	for i, h := range holds {
		overlaps, unpaused := false, false
		for j, other := range holds {
			if i != j && other.covers(h.Acquired) {
				overlaps = true
				eitherPaused := h.wasPaused(injections) || other.wasPaused(injections)
				unpaused = unpaused || !eitherPaused
			}
		}
		r.Overlaps += count(overlaps)
		r.UnpausedOverlaps += count(unpaused)
		r.Acknowledged += count(h.Added != "")
		r.Lost += count(h.Added != "" && !slices.Contains(final, h.Added))
		r.Rejected += count(h.Rejected)
	}
	for _, in := range injections {
		r.Hits[in.kind] += count(slices.ContainsFunc(holds, in.hits))
		for _, h := range holds {
			r.countDuringFault(h, in)
		}
	}
	return r
}

func count(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

func (h hold) covers(t time.Duration) bool { return h.Acquired <= t && t < h.Finished }

// wasPaused includes the wait for the lock, because a client can be paused before it has seen its grant.
func (h hold) wasPaused(injections []injection) bool {
	return slices.ContainsFunc(injections, func(in injection) bool {
		return in.kind == pauseHolder && slices.Contains(in.holders, h.Client) && h.Requested <= in.start && in.start < h.Finished
	})
}

// hits reports whether a fault took effect during a hold. A fault that targets clients must also have chosen this one.
func (in injection) hits(h hold) bool {
	targetsClients := in.kind == pauseHolder || in.kind == isolateHolder
	if targetsClients && !slices.Contains(in.holders, h.Client) {
		return false
	}
	return h.covers(in.start)
}

// violation returns an error if a result proves nothing, or if distlock broke a guarantee.
func (r result) violation() error {
	name := setName(r.System, r.Workload)
	switch {
	case r.Hits[pauseHolder] == 0:
		return fmt.Errorf("%s: no pause hit a holder; run more rounds", name)
	case r.System != "distlock":
		return nil
	case r.Workload == guardedSet && r.Lost > 0:
		return fmt.Errorf("%s: lost %d updates despite the guard", name, r.Lost)
	case r.UnpausedOverlaps > 0:
		return fmt.Errorf("%s: %d holds overlapped without an injected pause; this is a bug unless the machine stalled", name, r.UnpausedOverlaps)
	}
	return nil
}

// report prints the results as a Markdown table, and returns their violations.
func report(w io.Writer, bySystem [][]result) error {
	fmt.Fprint(w, "| System | Workload | Holds | Overlaps | Without a pause | Acknowledged | Lost | Rejected |")
	for _, kind := range faultKinds {
		fmt.Fprintf(w, " Hits: %s |", kind)
	}
	fmt.Fprint(w, "\n|---|---|---|---|---|---|---|---|")
	for range faultKinds {
		fmt.Fprint(w, "---|")
	}
	var err error
	for _, r := range slices.Concat(bySystem...) {
		fmt.Fprintf(w, "\n| %s | %s | %d | %d | %d | %d | %d | %d |",
			r.System, r.Workload, r.Holds, r.Overlaps, r.UnpausedOverlaps, r.Acknowledged, r.Lost, r.Rejected)
		for _, kind := range faultKinds {
			fmt.Fprintf(w, " %d |", r.Hits[kind])
		}
		err = errors.Join(err, r.violation())
	}
	fmt.Fprintln(w)
	return err
}
