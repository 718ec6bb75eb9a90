package history

import (
	"cmp"
	"slices"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

const (
	// Every hold is listed as long as the rate stays below one hold per perHold, with bursts of up to
	// burst/perHold holds.
	perHold = time.Millisecond
	burst   = 20 * time.Second
	// A released hold may be counted instead of listed if its wait and hold together took less than
	// ShortHold.
	ShortHold = time.Second
	// maxCountedLocks limits the locks that have their own count in one window.
	maxCountedLocks = 256
	// maxFailures and maxFailuresPerLock limit the short holds that one window lists because their work failed.
	maxFailures        = 256
	maxFailuresPerLock = 16
	// maxListed limits the events in one transaction. Each event can dirty a separate page, and a
	// sync of the log has to wait until all those pages are written.
	maxListed = 1024
)

// rate is a token bucket. It uses the events' stamps as its clock, so that a fast log replay does
// not look like a high rate. Counted holds consume tokens too, because listing a sample of a
// sustained flood would only evict older history.
type rate struct {
	debt  time.Duration
	stamp int64
}

func (r *rate) count(stamp int64) {
	elapsed := time.Duration(max(stamp-r.stamp, 0))
	r.debt, r.stamp = min(max(r.debt-elapsed, 0)+perHold, burst+time.Second), stamp
}

func (r *rate) isHigh() bool { return r.debt > burst }

// window collects consecutive events for one transaction. The zero value is empty.
type window struct {
	listed []*machine.Event
	// pending holds the acquisitions that started while the rate was high. They may still be counted
	// instead of listed.
	pending map[acquisitionID]acquisition
	counts  map[string]*Entry // by lock
	unnamed Period            // counted holds of the locks that are not in counts
	omitted uint64            // the last revision that is not listed; 0 for none

	failures       int            // short holds that are listed because their work failed
	failuresByLock map[string]int // the same, by the hold's first lock

	inherited   int    // how many acquisitions were pending at the end of the previous window
	bytes       int    // estimated size of listed and pending
	first, last int64  // stamps of the first and the last event
	revision    uint64 // of the last event
}

type acquisitionID struct {
	lease   machine.LeaseID
	request machine.RequestID
}

// acquisition holds the events of a request so far. One of the two may be nil.
type acquisition struct{ queued, granted *machine.Event }

func (w *window) add(e *machine.Event, r *rate) {
	if w.revision == 0 {
		w.first, w.pending, w.counts = e.Stamp, make(map[acquisitionID]acquisition), make(map[string]*Entry)
		w.failuresByLock = make(map[string]int)
	}
	if w.last, w.revision = e.Stamp, e.Revision; len(e.Locks) == 0 {
		return
	}
	w.bytes += sizeOf(e)
	id := acquisitionID{e.Lease, e.Request}
	var a acquisition
	switch {
	case e.Kind == machine.EventQueued || e.Kind == machine.EventGranted && !e.Waited:
		if r.count(e.Stamp); !r.isHigh() {
			w.list(e)
			return
		}
	case e.Kind == machine.EventRecalled: // a recalled hold is never counted
		w.list(w.pending[id].queued, w.pending[id].granted, e)
		delete(w.pending, id)
		return
	case e.Kind == machine.EventGranted || e.Kind == machine.EventHoldEnded:
		if a = w.pending[id]; a != (acquisition{}) {
			break
		}
		fallthrough
	default:
		w.list(e)
		return
	}
	switch e.Kind {
	case machine.EventQueued:
		w.pending[id] = acquisition{queued: e}
	case machine.EventGranted:
		w.pending[id] = acquisition{a.queued, e}
	default:
		delete(w.pending, id)
		w.end(a, e)
	}
}

// isFull reports whether the window must be written. At a high rate, every window lists the holds
// that it inherited, the first hold on each counted lock, and some failures. Their events are exempt from
// maxListed, because windows would otherwise become too short to count any hold.
func (w *window) isFull(maxBytes int) bool {
	const eventsPerHold = 3
	return w.bytes >= maxBytes || len(w.listed) >= maxListed+eventsPerHold*(w.inherited+len(w.counts)+w.failures)
}

// end counts or lists a pending hold that has ended.
func (w *window) end(a acquisition, e *machine.Event) {
	start := cmp.Or(a.queued, a.granted)
	if e.Cause != machine.EndReleased || e.Stamp-start.Stamp >= int64(ShortHold) || w.isFirst(e) || w.admitFailure(e) {
		w.list(a.queued, a.granted, e)
		return
	}
	w.omitted = e.Revision
	w.bytes -= sizeOf(a.queued) + sizeOf(a.granted) + sizeOf(e)
	for _, k := range e.Locks {
		p := Period{start.Stamp, max(start.Stamp, e.Stamp), 1}
		switch c := w.counts[k.Name]; {
		case c == nil && w.unnamed.Holds == 0:
			w.unnamed = p
		case c == nil:
			w.unnamed = w.unnamed.join(p)
		case c.Counted == 0:
			c.Start, c.End, c.Counted, c.order = p.From, p.To, 1, start.Revision
		default:
			c.Start, c.End, c.Counted = min(c.Start, p.From), max(c.End, p.To), c.Counted+1
		}
	}
}

// isFirst reports whether a short hold is the window's first on any of its locks, and starts a
// count for each such lock, up to maxCountedLocks. The first hold is listed, so that a few busy
// locks do not hide the quiet ones.
func (w *window) isFirst(e *machine.Event) (first bool) {
	for _, k := range e.Locks {
		if len(w.counts) < maxCountedLocks && w.counts[k.Name] == nil {
			w.counts[k.Name], first = &Entry{Name: k.Name, Cause: machine.EndReleased}, true
		}
	}
	return first
}

// admitFailure reports whether a short hold's work failed and the window has room to list it, and
// then takes that room. The limit per lock keeps one failing lock from hiding the others.
func (w *window) admitFailure(e *machine.Event) bool {
	name := e.Locks[0].Name
	if e.Outcome == nil || e.Outcome.Succeeded || w.failures == maxFailures || w.failuresByLock[name] == maxFailuresPerLock {
		return false
	}
	w.failures++
	w.failuresByLock[name]++
	return true
}

func (w *window) list(events ...*machine.Event) {
	for _, e := range events {
		if e != nil {
			w.listed = append(w.listed, e)
		}
	}
}

// finish lists the pending acquisitions, and sorts all events by revision.
func (w *window) finish() {
	for _, a := range w.pending {
		w.list(a.queued, a.granted)
	}
	slices.SortFunc(w.listed, func(a, b *machine.Event) int { return cmp.Compare(a.Revision, b.Revision) })
}

// entryBytes estimates the size of an entry in the file, without its text.
const entryBytes = 100

// sizeOf estimates the bytes that an event adds to the file; e may be nil.
func sizeOf(e *machine.Event) (n int) {
	if e == nil {
		return 0
	}
	for _, k := range e.Locks {
		n += entryBytes + len(k.Name) + len(e.Owner) + len(e.Principal)
		if e.Outcome != nil {
			n += len(e.Outcome.Detail)
		}
	}
	return n
}
