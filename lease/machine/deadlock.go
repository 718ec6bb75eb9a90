package machine

import "slices"

// A request would deadlock if it had to wait for its own actor: for a hold or a
// waiter of the actor, or for an acquisition that itself waits for one, and so
// on. At each of its locks a waiting acquisition is blocked by the holders and
// by the waiters ahead; the search only follows the next waiter ahead, and from
// the head of the queue the holders. The actor of a blocking acquisition may
// itself wait with another acquisition. A hold without an actor assumes nothing
// and ends the path; a waiter without one is really blocked, so the path goes
// on through it.
//
// An actor is its principal's: nobody else can claim to be it, and so have others
// refused.
//
// Edges only disappear between requests (queues only shrink ahead of a waiter),
// so looking when a request enters is enough.

// maxSteps bounds how many of these relations one request's search looks at,
// from either end: about a millisecond.
const maxSteps = 4096

// circle returns the deadlock that a request would close, nil for none. known
// is false when the bound was reached first. It searches from both ends in
// turn, with more steps each time: the end with the smaller graph decides.
func (m *Machine) circle(c *Acquire) (path []Link, known bool) {
	if firstFrom(m.actors, m.actorFor(c), 0) == nil {
		return nil, true // nothing waits for an actor without acquisitions
	}
	for steps := 64; ; steps *= 4 {
		for _, find := range []func(*Acquire, int) ([]Link, bool){m.forward, m.backward} {
			if path, known := find(c, steps); known {
				return path, true
			}
		}
		if m.level.searchExhausted(steps) {
			return nil, false
		}
	}
}

// actorKey is an actor's key in the table of actors; "" for no actor.
func actorKey(principal, actor string) string {
	if actor == "" || principal == "" {
		return actor
	}
	return principal + "\x00" + actor
}

// actorOf returns the key of an acquisition's actor.
func (m *state) actorOf(a *acquisition) string {
	if a.actor == "" {
		return ""
	}
	return actorKey(m.lease(a.lease).principal(), a.actor)
}

// actorFor returns the key of the actor for which a request is made.
func (m *state) actorFor(c *Acquire) string {
	if l := m.lease(c.Lease); l != nil {
		return actorKey(l.principal(), c.Actor)
	}
	return actorKey(m.level.CallerOf(c).Principal, c.Actor)
}

// waiting is a step of a search: an acquisition that waits, with the lock and
// the step that led to it.
type waiting struct {
	acq   *acquisition // nil for the request itself
	by    string       // the lock; forward: where the step before waits; backward: where this one waits
	from  int          // the step before; -1 for none
	front *acquisition // backward: the acquisition in front of this one
}

// search is a walk along the waiting acquisitions.
type search struct {
	m      *Machine
	list   []waiting
	seen   map[uint64]bool // places
	actors map[string]bool // whose acquisitions were looked at
	left   int             // steps left
}

func (m *Machine) newSearch(steps int) *search {
	return &search{m: m, seen: make(map[uint64]bool), actors: make(map[string]bool), left: steps}
}

func (s *search) push(w waiting) {
	if !s.seen[w.acq.place] {
		s.seen[w.acq.place] = true
		s.list = append(s.list, w)
	}
}

// pushWaits adds the waiting acquisitions of an actor, once per search.
func (s *search) pushWaits(actor, name string, from int) {
	if actor == "" || s.actors[actor] {
		return
	}
	s.eachOf(actor, func(a *acquisition) bool {
		if a.token == 0 {
			s.push(waiting{acq: a, by: name, from: from})
		}
		return true
	})
}

// forward searches ahead of the request for an acquisition of its actor.
func (m *Machine) forward(c *Acquire, steps int) (path []Link, known bool) {
	s, own := m.newSearch(steps), m.actorFor(c)
	s.list = append(s.list, waiting{from: -1})
	for i := 0; i < len(s.list); i++ {
		names, before := c.Names, ^uint64(0)
		if a := s.list[i].acq; a != nil {
			names, before = a.names(), a.place
		}
		for _, name := range names {
			var found *acquisition
			s.m.inFront(name, before, func(y *acquisition) bool {
				if s.left--; s.left < 0 {
					return false
				}
				actor := m.actorOf(y)
				if actor == own {
					found = y
					return false
				}
				if y.token == 0 {
					s.push(waiting{acq: y, by: name, from: i})
				}
				s.pushWaits(actor, name, i)
				return s.left >= 0
			})
			if found != nil {
				return s.ahead(c, i, name, found), true
			}
			if s.left < 0 {
				return nil, false
			}
		}
	}
	return nil, true
}

// crossed returns the deadlock that a hand-over would close, from the hold a to
// the waiter w; nil for none. Those whom w passes then wait for it, so its actor
// must not wait for one of them.
func (m *Machine) crossed(a, w *acquisition) (path []Link, known bool) {
	own := m.actorOf(w)
	if own == "" {
		return nil, true
	}
	s := m.newSearch(maxSteps)
	s.seen[w.place] = true // it waits no more
	s.pushWaits(own, "", -1)
	for i := 0; i < len(s.list) && s.left >= 0; i++ {
		x := s.list[i].acq
		for _, name := range x.names() {
			if x.place < w.place && slices.Contains(w.names(), name) {
				if from := s.list[i].from; from >= 0 {
					path = s.ahead(&Acquire{}, from, s.list[i].by, x)
				} else {
					path = []Link{{Actor: x.actor, Lease: x.lease}}
				}
				path[len(path)-1].Name = name
				return append(path, Link{Actor: w.actor, Lease: w.lease}), true
			}
			var look func(y *acquisition) bool
			look = func(y *acquisition) bool {
				s.left--
				switch {
				case y == w: // out of this queue
					m.inFront(name, w.place, look)
					return s.left >= 0
				case y == a: // over
					return s.left >= 0
				case y.token == 0:
					s.push(waiting{acq: y, by: name, from: i})
				}
				s.pushWaits(m.actorOf(y), name, i)
				return s.left >= 0
			}
			m.inFront(name, x.place, look)
		}
	}
	return nil, s.left >= 0
}

// inFront calls fn for the acquisitions directly in front of a waiter (by its
// place) at a lock, until fn returns false.
func (m *state) inFront(name string, before uint64, fn func(*acquisition) bool) {
	if next := lastBefore(m.queues, name, before); next != nil {
		fn(next)
		return
	}
	m.eachHolder(name, m.lock(name), fn)
}

// eachOf marks an actor as visited, and calls fn for its acquisitions until it
// returns false or no steps are left.
func (s *search) eachOf(actor string, fn func(*acquisition) bool) {
	s.actors[actor] = true
	for a := range entries(s.m.actors, actor) {
		if s.left--; s.left < 0 || !fn(a) {
			return
		}
	}
}

// ahead returns the circle: from the request over the steps to i, to own.
func (s *search) ahead(c *Acquire, i int, name string, own *acquisition) (path []Link) {
	last := uint64(0) // place of the link before
	for ; i >= 0; i = s.list[i].from {
		link := Link{Actor: c.Actor, Name: name, Lease: c.Lease}
		before := ^uint64(0)
		if a := s.list[i].acq; a != nil {
			link.Actor, link.Lease, before = a.actor, a.lease, a.place
		}
		// What is in front of a waiter is also in front of everyone behind that
		// waiter in the same queue.
		if n := len(path); n > 0 && path[n-1].Name == name && last < before {
			path = path[:n-1]
		}
		path, last = append(path, link), before
		name = s.list[i].by
	}
	slices.Reverse(path)
	return append(path, Link{Actor: own.actor, Lease: own.lease})
}

// backward searches, behind the acquisitions of the request's actor, for a lock
// of the request.
func (m *Machine) backward(c *Acquire, steps int) (path []Link, known bool) {
	s, own := m.newSearch(steps), m.actorFor(c)
	var met *acquisition
	var at string
	// blocks adds the waiters directly behind an acquisition. It reports false
	// when the search is over.
	blocks := func(a *acquisition, from int) bool {
		for _, name := range a.names() {
			if s.left--; s.left < 0 {
				return false
			}
			if _, found := slices.BinarySearch(c.Names, name); found {
				met, at = a, name
				return false
			}
			if w := m.behind(name, a); w != nil {
				s.push(waiting{w, name, from, a})
			}
		}
		return true
	}
	// all calls blocks for every acquisition of an actor.
	all := func(actor string, from int) {
		s.eachOf(actor, func(a *acquisition) bool { return blocks(a, from) })
	}
	all(own, -1)
	last := -1
	for i := 0; i < len(s.list) && met == nil && s.left >= 0; i++ {
		last = i
		w := s.list[i].acq
		if actor := m.actorOf(w); actor == "" {
			blocks(w, i)
		} else if !s.actors[actor] {
			all(actor, i)
		}
	}
	switch {
	case met != nil && m.actorOf(met) == own:
		return []Link{{Actor: c.Actor, Name: at, Lease: c.Lease}, {Actor: c.Actor, Lease: met.lease}}, true
	case met != nil:
		path = []Link{{Actor: c.Actor, Name: at, Lease: c.Lease}}
		for i := last; ; i = s.list[i].from {
			w := s.list[i]
			path = append(path, Link{Actor: w.acq.actor, Name: w.by, Lease: w.acq.lease})
			if w.from < 0 {
				return append(path, Link{Actor: c.Actor, Lease: w.front.lease}), true
			}
		}
	case s.left < 0:
		return nil, false
	}
	return nil, true
}

// behind returns the waiter directly behind an acquisition at a lock, or nil.
func (m *state) behind(name string, a *acquisition) *acquisition {
	if a.token != 0 {
		return firstFrom(m.queues, name, 0)
	}
	return firstFrom(m.queues, name, a.place+1)
}
