package lease

import (
	"container/list"
	"context"
	"slices"
	"sort"
	"strings"

	"github.com/distlock/distlock/lease/machine"
)

// Watcher reads events in order from the store's ring. It keeps only a
// position, so a slow watcher costs no memory; one that falls out of the ring
// gets a *RangeError. It belongs to one goroutine.
type Watcher struct {
	store    *Store
	prefix   string
	next     uint64
	reported uint64 // the last revision that Next returned
	ready    bool   // Next does not wait

	manager *Manager // the watch ends when it stops; may be nil

	// The store's mutex guards these fields. While the watcher waits, no event before next
	// matches it.
	alarm       chan struct{} // has a buffer of one
	prefixEntry *list.Element // its entry in its prefix's list; nil unless it is waiting
	orderEntry  *list.Element // its entry in the list of all waiting watchers
}

// Watch returns a watcher of the locks whose names begin with prefix, starting
// at revision from; 0 means from now on. Errors: *RangeError.
func (s *Store) Watch(prefix string, from uint64) (*Watcher, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	switch from = s.firstFrom(from); {
	case from == 0:
		from = s.machine.Revision() + 1
	case from < s.oldest || from > s.machine.Revision()+1:
		return nil, &RangeError{Asked: from, Oldest: s.oldest}
	}
	return &Watcher{store: s, prefix: prefix, next: from, reported: from - 1, alarm: make(chan struct{}, 1)}, nil
}

// firstFrom maps revision 1 to the first revision of a new store, because a watch may begin before the store
// has that. Any other skipped revision belongs to another store.
func (s *Store) firstFrom(revision uint64) uint64 {
	if revision == 1 {
		return s.skipped + 1
	}
	return revision
}

// CaughtUp counts the watchers that have seen everything and wait for more.
func (m *Manager) CaughtUp() int {
	m.store.mu.RLock()
	defer m.store.mu.RUnlock()
	return m.store.waiting.ordered.Len()
}

const (
	// maxScan limits the events that one Next scans, and therefore returns.
	maxScan = 1024
	// maxSilent is how many revisions a watcher may skip before it reports progress. A watcher
	// of quiet locks must be able to resume from a revision that is still in the ring.
	maxSilent = ringSize / 2
	// maxProgress limits the watchers that one batch wakes to report progress. With thousands
	// of watchers, each reports less often.
	maxProgress = 1
)

// Next waits for events and returns them, along with the revision up to which the watcher has
// seen everything. It returns no events if many revisions have passed without a match. Errors:
// *RangeError, and those of Ready.
func (w *Watcher) Next(ctx context.Context) ([]Event, uint64, error) {
	for {
		if err := w.Ready(ctx); err != nil {
			return nil, 0, err
		}
		w.ready = false
		events, err := w.scan()
		if err != nil || len(events) > 0 || w.next-w.reported > maxSilent {
			w.reported = w.next - 1
			return events, w.reported, err
		}
		if err := ctx.Err(); err != nil {
			return nil, 0, err
		}
	}
}

// Ready waits until Next has something to scan. It buffers no events, so a caller under
// backpressure holds only its position. Errors: ctx's; ErrStopping or ErrLogFailed once no
// more events will come.
func (w *Watcher) Ready(ctx context.Context) error {
	if !w.ready && w.startWaiting() {
		var ended chan struct{}
		if w.manager != nil {
			ended = w.manager.ended
		}
		select {
		case <-w.alarm:
		case <-ended:
			w.stopWaiting()
			return w.manager.stopErr()
		case <-ctx.Done():
			w.stopWaiting()
			return ctx.Err()
		}
	}
	w.ready = true
	return nil
}

// scan returns the matching events from next on.
func (w *Watcher) scan() (events []Event, err error) {
	s := w.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	last := s.machine.Revision()
	w.next = s.firstFrom(w.next)
	if w.next < s.oldest || w.next > last+1 {
		return nil, &RangeError{Asked: w.next, Oldest: s.oldest}
	}
	end := min(last, w.next+maxScan-1)
	at := sort.Search(len(s.recent), func(i int) bool { return s.recent[i][0].Revision > w.next }) - 1
	for ; w.next <= end; at++ {
		batch := s.recent[at]
		for _, e := range batch[w.next-batch[0].Revision:] {
			if w.next > end {
				break
			}
			w.next++
			if slices.ContainsFunc(e.Locks, func(k machine.HeldLock) bool { return strings.HasPrefix(k.Name, w.prefix) }) {
				events = append(events, e)
			}
		}
	}
	return events, nil
}

// startWaiting registers the watcher as waiting. It returns false if there are events to scan.
func (w *Watcher) startWaiting() bool {
	s := w.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.next != s.machine.Revision()+1 {
		return false
	}
	select { // drain a signal left over from a canceled wait
	case <-w.alarm:
	default:
	}
	s.waiting.add(w)
	return true
}

// stopWaiting unregisters a waiting watcher.
func (w *Watcher) stopWaiting() {
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	w.store.waiting.remove(w)
}

// waitingWatchers indexes the caught-up watchers by prefix, so that an event wakes the
// matching ones and costs nothing for the others. The store's mutex guards it.
type waitingWatchers struct {
	byPrefix map[string]*list.List
	lengths  map[int]int // number of prefixes by length
	ordered  list.List   // oldest first, for progress reports
}

func (g *waitingWatchers) add(w *Watcher) {
	if g.byPrefix == nil {
		g.byPrefix, g.lengths = make(map[string]*list.List), make(map[int]int)
	}
	l := g.byPrefix[w.prefix]
	if l == nil {
		l = list.New()
		g.byPrefix[w.prefix] = l
		g.lengths[len(w.prefix)]++
	}
	w.prefixEntry, w.orderEntry = l.PushBack(w), g.ordered.PushBack(w)
}

func (g *waitingWatchers) remove(w *Watcher) {
	if w.prefixEntry == nil {
		return
	}
	l := g.byPrefix[w.prefix]
	l.Remove(w.prefixEntry)
	g.ordered.Remove(w.orderEntry)
	w.prefixEntry, w.orderEntry = nil, nil
	if l.Len() > 0 {
		return
	}
	delete(g.byPrefix, w.prefix)
	if g.lengths[len(w.prefix)]--; g.lengths[len(w.prefix)] == 0 {
		delete(g.lengths, len(w.prefix))
	}
}

// wake wakes a watcher and advances it to next. No earlier event may match it.
func (g *waitingWatchers) wake(w *Watcher, next uint64) {
	g.remove(w)
	w.next = next
	w.alarm <- struct{}{}
}

// notify wakes the watchers that match one of the events, and then those that are due for a
// progress report.
func (g *waitingWatchers) notify(events []Event) {
	if g.ordered.Len() == 0 {
		return
	}
	for i := range events {
		for _, k := range events[i].Locks {
			for n := range g.lengths {
				if n > len(k.Name) {
					continue
				}
				for l := g.byPrefix[k.Name[:n]]; l != nil && l.Len() > 0; {
					g.wake(l.Front().Value.(*Watcher), events[i].Revision)
				}
			}
		}
	}
	last := events[len(events)-1].Revision
	for range maxProgress {
		e := g.ordered.Front()
		if e == nil || last-e.Value.(*Watcher).reported <= maxSilent {
			return
		}
		g.wake(e.Value.(*Watcher), last+1)
	}
}

// wakeAll wakes all waiting watchers.
func (g *waitingWatchers) wakeAll() {
	for e := g.ordered.Front(); e != nil; e = g.ordered.Front() {
		w := e.Value.(*Watcher)
		g.wake(w, w.next)
	}
}
