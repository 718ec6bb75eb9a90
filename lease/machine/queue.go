package machine

import "slices"

// enterQueues gives an acquisition its place in the queue of each of its locks,
// in one step: because requests enter atomically, two of them cannot deadlock
// each other.
func (m *Machine) enterQueues(l *lease, a *acquisition) {
	for _, name := range a.names() {
		k := m.editLock(name)
		k.waiters++
		if a.mode == Shared {
			k.share(1, a.limit, 0)
		}
		m.queues.Set(place{name, a.place, a})
	}
	m.enter(l, a)
	m.countWait(l, 1)
	m.emitAcquisition(EventQueued, l, a)
}

// dequeue takes an acquisition of a lease out of its queues.
func (m *Machine) dequeue(l *lease, a *acquisition) {
	m.countWait(l, -1)
	for _, name := range a.names() {
		k := m.editLock(name)
		k.waiters--
		if a.mode == Shared {
			k.share(-1, k.limit, 0)
		}
		m.queues.Delete(place{key: name, n: a.place})
		m.dropIfIdle(name, k)
	}
}

// leaveQueues ends a waiting acquisition without a grant. The caller settles.
func (m *Machine) leaveQueues(l *lease, a *acquisition, cause EndCause, by string) {
	m.dequeue(l, a)
	m.remove(l, a)
	m.dirty = append(m.dirty, a.names()...)
	m.setCause(m.emitAcquisition(EventAbandoned, l, a), cause, by)
}

// endHold ends a granted acquisition. Its locks are delayed if it was lost.
// The caller settles.
func (m *Machine) endHold(l *lease, a *acquisition, cause EndCause, by string) {
	delayed := cause != EndReleased && cause != EndUndeclared && a.delay > 0
	for _, name := range a.names() {
		if !delayed && m.lock(name).onlyHeldOnce() {
			m.locks.Delete(name)
			m.holds--
			continue // nobody waits for it
		}
		m.dirty = append(m.dirty, name)
		k := m.editLock(name)
		m.removeHolder(name, k, a)
		if a.mode == Shared {
			k.share(-1, k.limit, -a.more())
		}
		if !delayed {
			m.dropIfIdle(name, k)
		}
	}
	m.remove(l, a)
	if l.own() {
		m.own.remove(a.token)
	} else {
		delete(m.tokens, a.token)
	}
	m.notes.Delete(a.token)
	m.grants--
	m.setCause(m.emitAcquisition(EventHoldEnded, l, a), cause, by)
	rev := m.revision
	if delayed {
		for _, name := range a.names() {
			m.startDelay(name, a.delay)
		}
	}
	if !l.own() { // an own lease is remembered together with its one hold
		m.remember(&past{revision: rev, lease: l.id, token: a.token, names: a.names(), cause: cause, parties: m.partiesOf(l, by), at: m.stamp})
	}
}

func (m *Machine) startDelay(name string, d Duration) {
	// The delay's id is its event's revision: unique, and the same on every
	// replica.
	delay := Delay{ID: m.revision + 1, Duration: d, Since: m.stamp}
	m.editLock(name).editTraits().delays++
	m.delays.Set(delayOf{name, delay})
	m.emitLock(EventDelayStarted, name).Delay = &delay
}

func (m *Machine) endDelay(c *EndDelay) Result {
	ended, ok := m.delays.Delete(delayOf{c.Name, Delay{ID: c.Delay}})
	if !ok {
		return Result{}
	}
	k := m.editLock(c.Name)
	k.editTraits().delays--
	m.dropIfIdle(c.Name, k)
	m.emitLock(EventDelayEnded, c.Name).Delay = &ended.Delay
	m.dirty = append(m.dirty, c.Name)
	m.settle()
	return Result{}
}

// delaysOf lists the latest lock-delays of a lock, in order, at most limit.
func (m *state) delaysOf(name string, k *lock, limit int) (list []Delay) {
	if k == nil || k.delays == 0 {
		return nil
	}
	m.delays.Descend(delayOf{name, Delay{ID: ^uint64(0)}}, func(d delayOf) bool {
		if d.name != name || len(list) == limit {
			return false
		}
		list = append(list, d.Delay)
		return true
	})
	slices.Reverse(list)
	return list
}

// settle grants everything that has become grantable at the locks in m.dirty,
// in the order in which they became dirty. A queue moves from its head only: a
// head that still waits for another lock keeps its place and blocks those
// behind it.
func (m *Machine) settle() {
	for i := 0; i < len(m.dirty); i++ {
		name := m.dirty[i]
		for {
			a := m.head(name)
			if a == nil || !m.grantable(a) {
				break
			}
			m.grantNext(a)
			for _, other := range a.names() {
				if other != name {
					m.dirty = append(m.dirty, other)
				}
			}
		}
	}
	m.dirty = m.dirty[:0]
}

// grantNext grants a waiter, whose locks all admit it.
func (m *Machine) grantNext(a *acquisition) {
	l, fresh := m.toChange(a)
	m.dequeue(l, a)
	m.grant(l, fresh)
}

// toChange returns copies, for changes, of an acquisition and of its own lease.
func (m *Machine) toChange(a *acquisition) (*lease, *acquisition) {
	l := m.lease(a.lease)
	if l.own() {
		fresh := *l
		return &fresh, &fresh.acq
	}
	fresh := *a
	return l, &fresh
}

// head returns the first waiter of a lock, or nil.
func (m *Machine) head(name string) *acquisition {
	if k := m.lock(name); k == nil || k.waiters == 0 {
		return nil
	}
	return firstFrom(m.queues, name, 0)
}

// grantable reports whether a waiting acquisition is at the head of each of
// its queues and each lock has room for it.
func (m *Machine) grantable(a *acquisition) bool {
	if m.minted >= maxTokens {
		return false
	}
	for _, name := range a.names() {
		if m.head(name) != a || !m.lock(name).admits(a.mode, a.limit, a.permits) || m.graceOf(name) > 0 {
			return false
		}
	}
	return true
}
