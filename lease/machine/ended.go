package machine

// span is a run of sequence numbers under a lease that have ended. Most
// requests end in order, so a lease has few spans, however many requests have
// ended.
type span struct {
	lease    LeaseID
	from, to RequestID // inclusive
}

// maxSpans bounds the spans of one lease: a million bytes of its snapshot.
const maxSpans = 1 << 16

func lessSpan(a, b span) bool {
	if a.lease != b.lease {
		return a.lease < b.lease
	}
	return a.from < b.from
}

// spanAt returns the last span of a lease that begins at or before an id.
func (m *state) spanAt(id LeaseID, req RequestID) (s span, ok bool) {
	m.ended.Descend(span{lease: id, from: req}, func(found span) bool {
		s, ok = found, found.lease == id
		return false
	})
	return s, ok
}

// endedAt reports whether a sequence number has ended under a live session.
func (m *state) endedAt(l *lease, req RequestID) bool {
	if req < l.session.lowest {
		return true
	}
	s, ok := m.spanAt(l.id, req)
	return ok && req <= s.to
}

// spansOf yields a lease's spans in order.
func (m *state) spansOf(id LeaseID) func(yield func(span) bool) {
	return func(yield func(span) bool) {
		m.ended.Ascend(span{lease: id}, func(s span) bool { return s.lease == id && yield(s) })
	}
}

// addEnded notes that a sequence number has ended. It does nothing if that
// needs another span and the lease has too many.
func (m *Machine) addEnded(l *lease, req RequestID) {
	before, joinsBefore := m.spanAt(l.id, req)
	if joinsBefore && req <= before.to {
		return
	}
	joinsBefore = joinsBefore && before.to+1 == req
	after, joinsAfter := m.ended.Get(span{lease: l.id, from: req + 1})
	joined := span{lease: l.id, from: req, to: req}
	more := int32(1)
	if joinsBefore {
		joined.from = before.from // takes its place
		more--
	}
	if joinsAfter {
		joined.to = after.to
		more--
	}
	if more > 0 && m.level.spansFull(l.session) {
		return
	}
	if joinsAfter {
		m.ended.Delete(after)
	}
	m.ended.Set(joined)
	if more != 0 {
		seq := *l.session
		seq.spans += more
		m.setSession(l, &seq)
	}
}

// raiseLowest moves the lowest open sequence number up.
func (m *Machine) raiseLowest(l *lease, lowest RequestID) *lease {
	if lowest <= l.session.lowest {
		return l
	}
	seq := *l.session
	seq.lowest = lowest
	m.dropSpans(l.id, &seq, lowest)
	return m.setSession(l, &seq)
}

// dropSpans drops a lease's spans below an id.
func (m *Machine) dropSpans(id LeaseID, seq *session, below RequestID) {
	for seq.spans > 0 {
		var first span
		for first = range m.spansOf(id) {
			break
		}
		if first.from >= below {
			return
		}
		m.ended.Delete(first)
		if first.to >= below {
			first.from = below
			m.ended.Set(first)
			return
		}
		seq.spans--
	}
}

// hasEnded reports whether a request under a live session has ended.
func (m *Machine) hasEnded(l *lease, req RequestID) bool {
	if m.level.IsRandom(req) {
		return m.memory.requestUnder(l.id, req) != nil
	}
	return m.endedAt(l, req)
}

// canEnd reports whether the end of a request that does not exist yet can be
// remembered.
func (m *Machine) canEnd(l *lease, req RequestID) bool {
	if m.level.IsRandom(req) || req >= AnonymousRequest || !m.level.spansFull(l.session) || m.endedAt(l, req) {
		return true
	}
	before, ok := m.spanAt(l.id, req)
	_, after := m.ended.Get(span{lease: l.id, from: req + 1})
	return after || ok && before.to+1 == req
}

// endedUnder marks a request as ended under a live lease, so that a late
// duplicate is refused.
func (m *Machine) endedUnder(l *lease, req RequestID) {
	switch {
	case l.own() || req == 0 || req >= AnonymousRequest:
	case m.level.IsRandom(req):
		if m.memory.requestUnder(l.id, req) == nil {
			who := m.handleOf(parties{principal: m.level.principalOfRandom(l)})
			m.remember(&past{revision: m.revision, lease: l.id, request: req, cause: EndReleased, parties: who, at: m.stamp})
		}
	case req >= l.session.lowest:
		m.addEnded(l, req)
	}
}
