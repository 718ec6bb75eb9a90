package machine

import (
	"fmt"

	"github.com/distlock/distlock/fence"
)

// This file writes and reads the parts of a snapshot that were added after level 1, in the order of their levels.
// Each function also knows what an older snapshot lacks. level.go says what each level changed.

// supportsTerms reports whether a snapshot at this level may contain an
// acquisition with these terms.
func (l Level) supportsTerms(t *terms) bool {
	return (!t.declared || l >= LevelBounds) && (t.permits == 0 || l >= LevelRecalls)
}

// laterTables returns the tables that follow those of level 1 in a snapshot.
func (l Level) laterTables() (list []snapshotTable) {
	for _, t := range []struct {
		since Level
		snapshotTable
	}{
		{LevelBounds, snapshotTable{(*state).writeSpans, (*Machine).readSpans}},
		{LevelMarks, snapshotTable{(*state).writeMarks, (*Machine).readMarks}},
		{LevelRecalls, snapshotTable{(*state).writeNotes, (*Machine).readNotes}},
		{levelGrace, snapshotTable{(*state).writeGrace, (*Machine).readGrace}},
		{LevelSteppedEnds, snapshotTable{(*state).writeEnding, (*Machine).readEnding}},
		{levelWantedFirst, snapshotTable{(*state).writeSearch, (*Machine).readSearch}},
		{LevelClosures, snapshotTable{(*state).writeClosures, (*Machine).readClosures}},
		{levelUnreplaced, snapshotTable{(*state).writeUnreplaced, (*Machine).readUnreplaced}},
		{LevelReplacing, snapshotTable{(*state).writeKeptPlaces, (*Machine).readKeptPlaces}},
	} {
		if l >= t.since {
			list = append(list, t.snapshotTable)
		}
	}
	return list
}

// Level 2.

// The first byte of a snapshot.
const (
	snapshotFirst   = 2 // level 1
	snapshotLeveled = 3 // the level follows
)

// ErrLevel means that a snapshot uses a level that this build does not support.
var ErrLevel = fmt.Errorf("this build supports levels only up to %d: %w", NewestLevel, ErrUnknownCommand)

func (l Level) encodeVersion(e *encoder) {
	if l < LevelBounds {
		e.byte(snapshotFirst)
		return
	}
	e.byte(snapshotLeveled)
	e.uint(uint64(l))
}

// readVersion returns the level of a snapshot. It leaves read errors in r.
func readVersion(r *reader) (Level, error) {
	switch v := r.byte(); {
	case r.err != nil || v == snapshotFirst:
		return FirstLevel, nil
	case v != snapshotLeveled:
		return 0, fmt.Errorf("snapshot version %d: %w", v, ErrUnknownCommand)
	}
	level := r.uint()
	switch {
	case r.err != nil:
	case level > uint64(NewestLevel):
		return 0, fmt.Errorf("snapshot at level %d: %w", level, ErrLevel)
	case level < uint64(LevelBounds):
		return 0, fmt.Errorf("snapshot at level %d: %w", level, ErrCorrupt)
	}
	return Level(level), nil
}

// hasInlineSpans reports whether a lease's record lists its ended requests individually. Later
// levels use a table of spans.
func (l Level) hasInlineSpans(s *session) bool { return l < LevelBounds && s.spans > 0 }

func (m *state) encodeInlineSpans(e *encoder, id LeaseID) {
	if m.level >= LevelBounds {
		return
	}
	var ended []RequestID
	for s := range m.spansOf(id) {
		for req := s.from; req <= s.to; req++ {
			ended = append(ended, req)
		}
	}
	encodeIDs(e, ended)
}

func (m *Machine) decodeInlineSpans(d *decoder, id LeaseID, s *session) {
	if m.level >= LevelBounds {
		return
	}
	var last span
	for _, req := range decodeIDs[RequestID](d) {
		switch {
		case req < s.lowest || s.spans > 0 && req <= last.to || req >= AnonymousRequest:
			d.fail("requests out of order")
			return
		case s.spans > 0 && req == last.to+1:
			last.to = req
		default:
			last = span{lease: id, from: req, to: req}
			s.spans++
		}
		m.ended.Set(last)
	}
}

func (l Level) encodeDropped(e *encoder, s *session) {
	if l >= LevelBounds {
		e.uint(s.dropped)
		e.uint(uint64(s.droppedTo))
	}
}

func (l Level) decodeDropped(d *decoder, s *session) {
	if l >= LevelBounds {
		s.dropped, s.droppedTo = d.uint(), fence.Token(d.uint())
	}
}

// Level 3.

func (l Level) encodeDelayMark(e *encoder, delay *Delay) {
	if l >= LevelMarks {
		e.int(int64(delay.Left))
	}
}

func (l Level) decodeDelayMark(d *decoder, delay *Delay) {
	if l >= LevelMarks {
		delay.Left = Duration(d.int())
	}
}

// Level 4.

func (l Level) encodeCreated(e *encoder, t *traits) {
	if t.declared && l >= levelCreated {
		e.uint(t.created)
	}
}

func (l Level) decodeCreated(d *decoder, t *traits) {
	if t.declared && l >= levelCreated {
		t.created = d.uint()
	}
}

// Level 5.

func (l Level) encodePrincipal(e *encoder, principal string) {
	if l >= levelPrincipals {
		e.principal(principal)
	}
}

func (l Level) decodePrincipal(d *decoder) string {
	if l < levelPrincipals {
		return ""
	}
	return d.principal()
}

// Level 6.

func (l Level) encodeNameBytes(e *encoder, n uint64) {
	if l >= LevelRecalls {
		e.uint(n)
	}
}

func (l Level) readNameBytes(r *reader) uint64 {
	if l < LevelRecalls {
		return 0
	}
	return r.uint()
}

// Level 9.

// maySkip reports whether the tombstone numbers in a snapshot may jump between from and to.
// From level 6, a generation may end early. From level 9, its first tombstones may be
// forgotten before the previous generation is.
func (l Level) maySkip(from, to uint64) bool {
	return to > from && (l >= LevelRecalls && to%MinRemembered == 0 || l >= levelFairMemory && to/MinRemembered != from/MinRemembered)
}

// Level 10.

func (l Level) encodeOptions(e *encoder, a *acquisition) {
	if l < LevelHoldLimits {
		return
	}
	o := a.options
	e.bools(o.HoldLimit() > 0, o != nil && o.Slots != nil, o.minHold() > 0, o.IsStandby(), o.replace() != nil, a.list != nil)
	if o != nil {
		o.encode(e)
	}
	if a.list != nil {
		encodeList(e, a)
	}
}

func (o *Options) encode(e *encoder) {
	if o.replacement != nil {
		e.replacement(o.replacement)
	}
	if o.AtLeast > 0 {
		e.int(int64(o.AtLeast))
	}
	if o.AtMost > 0 {
		e.int(int64(o.AtMost))
		e.bools(o.Unaware)
	}
	for _, list := range o.Slots {
		e.uint(uint64(len(list)))
		for _, slot := range list {
			e.uint(uint64(slot))
		}
	}
}

// decodeOptions reports whether the list of the slots' names follows.
func (l Level) decodeOptions(d *decoder, a *acquisition) (hasList bool) {
	if l < LevelHoldLimits {
		return false
	}
	flags := d.below(64)
	if hasList = flags&32 != 0; hasList && l < LevelPools {
		d.fail("unknown flags")
	}
	limited, hasSlots, hasMinHold, isStandby, hasReplace := flags&1 != 0, flags&2 != 0, flags&4 != 0, flags&8 != 0, flags&16 != 0
	if hasReplace {
		l.decodeReplacement(d, a)
	}
	if isStandby {
		l.decodeStandby(d, a)
	}
	if hasMinHold {
		l.decodeMinHold(d, a)
	}
	if limited {
		o := a.editOptions()
		o.AtMost = Duration(d.int())
		if o.Unaware, _ = d.bools(); o.AtMost <= 0 {
			d.fail("invalid maximum hold time")
		}
	}
	if !hasSlots {
		return hasList
	}
	all := make([][]Slot, len(a.names()))
	for i := range all {
		for range d.count(1) {
			all[i] = append(all[i], Slot(d.below(lastSlot+1)))
		}
	}
	a.editOptions().Slots = all
	return hasList
}

func (l Level) encodeHoldMark(e *encoder, n *note) {
	if l >= LevelHoldLimits {
		e.int(int64(n.left))
	}
}

func (l Level) decodeHoldMark(d *decoder, n *note) {
	if l >= LevelHoldLimits {
		n.left = Duration(d.int())
	}
}

// Level 11.

func (l Level) decodeMinHold(d *decoder, a *acquisition) {
	a.editOptions().AtLeast = Duration(d.int())
	if l < LevelMinHolds || a.options.AtLeast <= 0 || a.mode != Exclusive {
		d.fail("invalid minimum hold time")
	}
}

func (l Level) encodeDelayKind(e *encoder, delay *Delay) {
	if l >= LevelMinHolds {
		e.bools(delay.MinHold)
	}
}

func (l Level) decodeDelayKind(d *decoder, delay *Delay) {
	if l >= LevelMinHolds {
		delay.MinHold = d.below(2) == 1
	}
}

// storesReason reports whether a snapshot includes the reason for an end with this cause.
func (l Level) storesReason(cause EndCause) bool {
	switch cause {
	case EndForceReleased:
		return l >= LevelBreakReasons
	case EndRevoked:
		return l >= LevelRevokeReasons
	}
	return cause == EndRecalled
}

// Level 12.

func (l Level) encodeGrant(e *encoder, delay *Delay) {
	if !delay.MinHold || l < LevelUnused {
		return
	}
	g := delay.Grant
	e.bools(g != nil, g != nil && g.Own)
	if g != nil {
		e.uint(uint64(g.Token))
		e.uint(uint64(g.Lease))
		e.uint(uint64(g.Request))
		e.string(g.Owner)
		e.principal(g.Principal)
	}
}

func (l Level) decodeGrant(d *decoder, delay *Delay) {
	if !delay.MinHold || l < LevelUnused {
		return
	}
	switch known, own := d.bools(); {
	case known:
		delay.Grant = &Grant{
			Token: fence.Token(d.uint()), Lease: LeaseID(d.uint()), Own: own, Request: RequestID(d.uint()), Owner: d.string(), Principal: d.principal(),
		}
	case own:
		d.fail("invalid grant of a minimum hold time")
	}
}

// Level 16.

func (l Level) encodeNameHashes(e *encoder, p *tombstone) {
	if l.hashesOmittedNames() && p.omitsNames() {
		e.string(string(p.hashes))
	}
}

func (l Level) decodeNameHashes(d *decoder, p *tombstone) {
	if l.hashesOmittedNames() && p.omitsNames() {
		p.hashes = nameHashes(d.string())
	}
}

// Level 17.

func (l Level) decodeStandby(d *decoder, a *acquisition) {
	a.editOptions().Standby = true
	if l < LevelStandbys {
		d.fail("unknown flags")
	}
}

// Level 18.

func (l Level) encodeClosedList(e *encoder, s *ClosedSlot) {
	if l.hasPools() {
		e.string(s.List)
		e.uint(uint64(s.Count))
	}
}

func (l Level) decodeClosedList(d *decoder, s *ClosedSlot) {
	if l.hasPools() {
		s.List, s.Count = d.string(), uint32(d.below(1<<32))
	}
}

func (e *encoder) replacement(r *replacement) {
	e.replace(&r.Replace)
	e.uint(r.age)
	e.bools(r.caller.isSet(), r.caller.Apart)
	if r.caller.isSet() {
		e.caller(&r.caller)
	}
}

func (l Level) decodeReplacement(d *decoder, a *acquisition) {
	r := &replacement{Replace: *d.replace(), age: d.uint()}
	isSet, isApart := d.bools()
	if isSet {
		r.caller = d.caller()
	}
	r.caller.Apart, a.editOptions().replacement = isApart, r
	if l < LevelReplacing || r.age > a.position || r.Within < 0 {
		d.fail("invalid replacement")
	}
}
