// Package machine is the pure state machine of distlock: leases, locks,
// queues, grants and the wait-for graph. It has no clock, no goroutine, no
// I/O and no randomness: the same batches give the same state, byte for byte.
//
// A log entry is decoded into a Batch of Commands. Machine.Apply executes each
// one that the Level supports, grants the waiters that it unblocks, and returns
// an Outcome: one Result per command, and the Events. Snapshot and Restore save
// and load the whole state.
//
//	DecodeBatch -> Batch -> Machine.Apply -> Outcome{Results, Events}
//
// A Machine belongs to one goroutine. Copy gives another goroutine a View in
// constant time: the tables are copy-on-write, and a record is replaced, never
// changed, once a view may have it.
//
// The machine trusts the Caller of a command, and checks only what its own tables
// depend on: authentication and size limits are the server's job. Like package
// lease, it is internal to the server.
package machine

import (
	"cmp"
	"slices"
	"unique"

	"github.com/tidwall/btree"

	"github.com/distlock/distlock/fence"
)

// Machine is the replicated state. Apply is its only way to change.
type Machine struct {
	state

	// For look-ups only, so not ordered and not in a View.
	tokens   map[fence.Token]*acquisition // granted ones under leases of clients
	own      tokenSet                     // of those with a lease of their own, which hold finds by lease or lock
	requests map[RequestID]LeaseID        // live leases by the request that made them
	sameIDs  map[requestOf]LeaseID        // those whose id is another's in requests; nil while there are none
	shares   map[string]*share            // of the principals that have something
	latest   *share                       // the share used last, which stays in shares even when empty; may be nil
	terms    lately[leaseTerms]
	parties  lately[parties]

	// Arrays from which events and results take their parts, to save allocations.
	lockArray []HeldLock
	holdArray []Hold

	// Of the batch being applied.
	stamp  int64
	by     *Caller   // of the command being applied; never nil
	broke  bool      // it has ended what another principal had
	ending *Recalled // the recall that it ends
	events []Event
	dirty  []string // locks to settle once the command is done
}

// View is a Machine as it was when Copy made it: any goroutine may list and
// snapshot it while the Machine goes on.
type View struct{ state }

// state is the part of a Machine that can be read, with the methods for that.
// The tables are copy-on-write. Keys stand beside the pointers to records, so
// that a search touches no record on its way. What most leases and locks have
// exactly once is in their record: an own lease's acquisition, a lock's sole
// holder.
type state struct {
	level    Level
	minted   uint64 // highest token minted
	leaseIDs uint64 // highest lease id minted
	revision uint64 // of the last event
	places   uint64 // highest place in a queue given out

	waits  int // acquisitions that wait
	grants int // acquisitions that are granted
	holds  int // locks held, each counted once for each holder

	leases  *btree.Map[LeaseID, *lease]
	acqs    *btree.BTreeG[under]          // under leases of clients, by lease, request
	locks   *btree.Map[string, *lock]     // by name
	holders *btree.BTreeG[place]          // of locks with several holders, by lock name, token
	queues  *btree.BTreeG[place]          // by lock name, place
	actors  *btree.BTreeG[place]          // acquisitions by actor, place
	ended   *btree.BTreeG[span]           // sequence numbers, by lease
	delays  *btree.BTreeG[delayOf]        // lock-delays by lock name, id
	marks   *btree.Map[LeaseID, Duration] // the time left of leases, see Mark
	notes   *btree.Map[fence.Token, note] // what few holds have
	memory  memory
	grace   grace
}

// lease is the record of a live lease: an own lease, which is made and ends
// with an acquisition, or the lease of a client's session.
type lease struct {
	id      LeaseID
	terms   unique.Handle[leaseTerms]
	since   int64       // stamp of its grant
	session *session    // nil for an own lease
	acq     acquisition // of an own lease
}

// leaseTerms are fields that many leases have in common.
type leaseTerms struct {
	owner     string
	ttl       Duration
	principal string // to whom it belongs; "" when it was made without one
}

// lately makes handles, and has the last one: the same values mostly come many times in
// a row, and making a handle costs as much as a search in a table.
type lately[T comparable] struct {
	value  T
	handle unique.Handle[T]
}

func (l *lately[T]) of(value T) unique.Handle[T] {
	if value != l.value || l.handle == (unique.Handle[T]{}) {
		l.value, l.handle = value, unique.Make(value)
	}
	return l.handle
}

func (l *lease) owner() string { return l.terms.Value().owner }
func (l *lease) ttl() Duration { return l.terms.Value().ttl }
func (l *lease) own() bool     { return l.session == nil }

func (l *lease) principal() string { return l.terms.Value().principal }

// request is the request that made the lease; 0 for none.
func (l *lease) request() RequestID {
	if l.own() {
		return l.acq.request
	}
	return l.session.request
}

// session has the fields of a client's lease. It is replaced, never changed.
type session struct {
	request  RequestID // the request that made the lease
	metadata []Meta
	after    fence.Token // highest token minted before the lease was made

	// What it remembers of its requests (RIFL).
	lowest RequestID // sequence numbers below it are refused
	spans  int32     // number of its spans in the table: sequence numbers from lowest on that have ended

	// Holds lost under the live lease, oldest first; how many older ones were
	// left out, and their highest token.
	lost      []Lost
	dropped   uint64
	droppedTo fence.Token
}

// maxLost bounds the lost holds that are remembered per lease.
const maxLost = 64

// acquisition is one request for locks, waiting (token 0) or granted. It is
// replaced by a new record at its grant.
type acquisition struct {
	lease   LeaseID
	request RequestID
	place   uint64 // in its queues; order of arrival in the whole store
	token   fence.Token
	since   int64 // stamp of when it joined its queues, or of its grant
	*terms        // never nil; replaced, never changed
	name    [1]string
}

// names are the requested locks, in order. Nobody may change them.
func (a *acquisition) names() []string {
	if a.several != nil {
		return a.several
	}
	return a.name[:]
}

func (a *acquisition) setNames(names []string) {
	if len(names) == 1 {
		a.name[0] = names[0]
		return
	}
	a.editTerms().several = names
}

// editTerms gives the acquisition its own copy of its terms, and returns it.
func (a *acquisition) editTerms() *terms {
	a.terms = new(*a.terms)
	return a.terms
}

// terms are the terms of an acquisition. Most have plain terms and share them.
type terms struct {
	mode     Mode
	limit    uint32
	delay    Duration
	actor    string
	declared bool   // every lock had to be declared
	permits  uint32 // of the limit; 0 for one
	metadata []Meta
	several  []string      // the locks, when there are more than one
	floors   []fence.Token // by name, when they differ from token
	clocks   []uint64      // by name, when a lock is declared
}

var plain = [...]*terms{Exclusive: {mode: Exclusive}, Shared: {mode: Shared}}

func termsOf(mode Mode, limit, permits uint32, delay Duration, actor string, metadata []Meta, declared bool) *terms {
	if limit == 0 && delay == 0 && actor == "" && len(metadata) == 0 && !declared {
		return plain[mode]
	}
	return &terms{mode: mode, limit: limit, permits: permits, delay: delay, actor: actor, metadata: metadata, declared: declared}
}

// lock is the record of a lock that is held, waited for, delayed or declared.
// Its name is its key in the table.
type lock struct {
	sole    *acquisition // the holder, while holders is 1
	*traits              // never nil; replaced, never changed
	holders int32
	waiters int32
}

// traits are fields that most locks do not need: those share noTraits.
type traits struct {
	shared   int32  // holders and waiters in shared mode: while > 0 limit applies
	limit    uint32 // meaningful while shared > 0
	declared bool
	extra    uint32      // permits that its holders have beyond one each
	created  uint64      // the revision of its declaration; 0 for one below level 4
	delays   int32       // in the table
	clock    uint64      // of a declared lock
	expires  int64       // of a declared lock's last grant
	last     fence.Token // last token granted on it, unless the sole holder has it
}

var noTraits = &traits{}

// editTraits gives the lock, which the caller owns, its own copy of its traits, and
// returns it.
func (l *lock) editTraits() *traits {
	l.traits = new(*l.traits)
	return l.traits
}

// share counts n more holders or waiters in shared mode, which agree on a
// limit, and the permits that holders have beyond one each.
func (l *lock) share(n int32, limit uint32, extra int64) {
	t := l.editTraits()
	t.shared, t.limit, t.extra = t.shared+n, limit, uint32(int64(t.extra)+extra)
}

// more is how many permits beyond one a shared acquisition takes.
func (a *acquisition) more() int64 { return max(int64(a.permits), 1) - 1 }

func (l *lock) setClock(clock uint64, expires int64) {
	t := l.editTraits()
	t.clock, t.expires = clock, expires
}

// last is the last token granted on the lock, if remembered.
func (l *lock) last() fence.Token {
	if l.sole != nil {
		return max(l.sole.token, l.traits.last)
	}
	return l.traits.last
}

func (l *lock) setLast(last fence.Token) {
	if last != l.last() {
		l.editTraits().last = last
	}
}

// mode is the mode that the holders share; there must be at least one.
func (l *lock) mode() Mode {
	if l.sole != nil {
		return l.sole.mode
	}
	return Shared // several holders are always shared
}

// place is an acquisition's entry in an ordered table: of a lock's holders by
// token, of its queue or of an actor's by place.
type place struct {
	key string
	n   uint64
	acq *acquisition
}

// entries yields the acquisitions under a key of a table, in order.
func entries(t *btree.BTreeG[place], key string) func(yield func(*acquisition) bool) {
	return func(yield func(*acquisition) bool) {
		t.Ascend(place{key: key}, func(p place) bool { return p.key == key && yield(p.acq) })
	}
}

// firstFrom returns the first acquisition under a key whose number is at least n, or nil.
func firstFrom(t *btree.BTreeG[place], key string, n uint64) (a *acquisition) {
	t.Ascend(place{key: key, n: n}, func(p place) bool {
		if p.key == key {
			a = p.acq
		}
		return false
	})
	return a
}

// lastBefore returns the last acquisition under a key whose number is below n, or nil.
func lastBefore(t *btree.BTreeG[place], key string, n uint64) (a *acquisition) {
	t.Descend(place{key: key, n: n}, func(p place) bool {
		if p.key == key && p.n < n {
			a = p.acq
		}
		return p.key == key && a == nil
	})
	return a
}

// delayOf is a lock-delay's entry in the table.
type delayOf struct {
	name string
	Delay
}

func lessDelay(a, b delayOf) bool {
	if a.name != b.name {
		return a.name < b.name
	}
	return a.ID < b.ID
}

// under is an acquisition's entry in the table of acquisitions.
type under struct {
	lease   LeaseID
	request RequestID
	acq     *acquisition
}

func table[T any](less func(a, b T) bool) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(less, btree.Options{NoLocks: true})
}

func lessPlace(a, b place) bool {
	if a.key != b.key {
		return a.key < b.key
	}
	return a.n < b.n
}

func lessUnder(a, b under) bool {
	if a.lease != b.lease {
		return a.lease < b.lease
	}
	return a.request < b.request
}

// New returns an empty machine at the newest level. Its first token, lease id and
// revision are base+1.
func New(base uint64) *Machine { return NewAt(base, NewestLevel) }

// NewAt is New at a level.
func NewAt(base uint64, level Level) *Machine {
	return &Machine{
		state: state{
			level: level, minted: base, leaseIDs: base, revision: base,
			leases:  &btree.Map[LeaseID, *lease]{},
			acqs:    table(lessUnder),
			locks:   &btree.Map[string, *lock]{},
			holders: table(lessPlace),
			queues:  table(lessPlace),
			actors:  table(lessPlace),
			ended:   table(lessSpan),
			delays:  table(lessDelay),
			marks:   &btree.Map[LeaseID, Duration]{},
			notes:   &btree.Map[fence.Token, note]{},
			memory:  newMemory(),
			grace:   grace{freed: &btree.Map[string, struct{}]{}},
		},
		tokens:   make(map[fence.Token]*acquisition),
		own:      make(tokenSet),
		requests: make(map[RequestID]LeaseID),
		shares:   make(map[string]*share),
		by:       &noCaller,
	}
}

// Copy returns a view. Its cost does not depend on the size.
func (m *Machine) Copy() *View {
	v := &View{m.state}
	v.leases, v.acqs, v.locks = m.leases.IsoCopy(), m.acqs.IsoCopy(), m.locks.IsoCopy()
	v.holders, v.queues, v.actors = m.holders.IsoCopy(), m.queues.IsoCopy(), m.actors.IsoCopy()
	v.ended, v.delays, v.marks = m.ended.IsoCopy(), m.delays.IsoCopy(), m.marks.IsoCopy()
	v.notes = m.notes.IsoCopy()
	v.memory = m.memory.view()
	v.grace.freed = m.grace.freed.IsoCopy()
	return v
}

// Apply executes a batch. It cannot fail: refusals are results. Only the
// owning goroutine may call it.
func (m *Machine) Apply(b Batch) Outcome {
	// Most commands are an acquisition or its release, with two events each.
	m.stamp, m.events = b.Stamp, make([]Event, 0, 2*len(b.Commands))
	results := make([]Result, len(b.Commands))
	for i, c := range b.Commands {
		m.apply(c, b.Term, &results[i])
	}
	out := Outcome{Results: results, Events: m.events, Counts: m.Counts(), Term: b.Term}
	if len(out.Events) == 0 {
		out.Events = nil
	}
	m.by, m.events = &noCaller, nil
	return out
}

func (m *Machine) apply(c Command, term uint64, r *Result) {
	if !m.level.Supports(c) {
		*r = unsupported(c)
		return
	}
	m.by, m.broke, m.ending = m.level.CallerOf(c), false, nil
	before := len(m.events)
	*r = m.execute(c, term)
	if !m.broke {
		return
	}
	r.Broke = true
	for _, e := range m.events[before:] {
		if e.Kind == EventHoldEnded || e.Kind == EventRecalled || e.Kind == EventAbandoned {
			for _, k := range e.Locks {
				r.BrokenLocks = append(r.BrokenLocks, k.Name)
			}
		}
	}
}

func (m *Machine) execute(c Command, term uint64) Result {
	switch c := c.(type) {
	case *GrantLease:
		return m.grantLease(c)
	case *RevokeLease:
		return m.revokeLease(c)
	case *ExpireLeases:
		return m.expireLeases(c, term)
	case *Mark:
		return m.noteMarks(c, term)
	case *Clear:
		return m.clearMarks(c)
	case *Acquire:
		return m.acquire(c)
	case *Abandon:
		return m.abandon(c.Lease, []RequestID{c.Request}, false)
	case *AbandonAll:
		return m.abandon(c.Lease, c.Requests, c.EndLease)
	case *EndWait:
		return m.endWait(c)
	case *Release:
		return m.release(c)
	case *HandOver:
		return m.handOver(c)
	case *SetMetadata:
		return m.setMetadata(c)
	case *Recall:
		return m.recall(c)
	case *EndRecall:
		return m.endRecall(c, term)
	case *ForceRelease:
		return m.forceRelease(c)
	case *EndDelay:
		return m.endDelay(c)
	case *Declare:
		return m.declare(c)
	case *Undeclare:
		return m.undeclare(c)
	case *ReleaseClock:
		return m.releaseClock(c)
	case *Forget:
		m.memory.forget(c.Through)
		m.rotateTTLs()
		return Result{}
	case *Grace:
		return m.passGrace(c)
	}
	// The decoder lets no other command through, and the set is closed.
	panic("machine: a command outside the closed set")
}

// emit appends an event with the next revision. Events are large, so the caller
// fills in the rest in place, before it emits another one.
func (m *Machine) emit(kind EventKind) *Event {
	n := len(m.events)
	m.events = slices.Grow(m.events, 1)[:n+1]
	m.revision++
	e := &m.events[n]
	e.Revision, e.Kind, e.Stamp = m.revision, kind, m.stamp
	return e
}

// emitLock emits an event about a lock.
func (m *Machine) emitLock(kind EventKind, name string) *Event {
	e := m.emit(kind)
	e.Locks = []HeldLock{{Name: name}}
	return e
}

// emitLease emits an event about a lease.
func (m *Machine) emitLease(kind EventKind, l *lease) *Event {
	e, terms := m.emit(kind), l.terms.Value()
	e.Lease, e.Request, e.Own = l.id, l.request(), l.own()
	e.Owner, e.Principal = terms.owner, terms.principal
	return e
}

// emitAcquisition emits an event about a hold or a waiter.
func (m *Machine) emitAcquisition(kind EventKind, l *lease, a *acquisition) *Event {
	e := m.emitLease(kind, l)
	e.Request, e.Token, e.Mode = a.request, a.token, a.mode
	n := len(a.names())
	if n > cap(m.lockArray) {
		m.lockArray = make([]HeldLock, 0, max(n, 2*together))
	}
	e.Locks, m.lockArray = a.appendLocks(m.lockArray[:0:n]), m.lockArray[n:n]
	return e
}

// setCause records in an event why something ended, and who ended it.
func (m *Machine) setCause(e *Event, cause EndCause, by string) {
	e.Cause, e.By, e.ByPrincipal = cause, by, m.by.Principal
	if cause == EndRecalled {
		e.Recall = m.ending
	}
}

func refuse(r Refusal) Result { return Result{Refusal: &r} }

// invalid refuses a command because of one of its fields.
func invalid(field string, id LeaseID) Result {
	return refuse(Refusal{Reason: ReasonInvalid, Field: field, Lease: id})
}

func (m *state) lease(id LeaseID) *lease {
	l, _ := m.leases.Get(id)
	return l
}

// acquisition returns the acquisition of a lease and request, or nil.
func (m *state) acquisition(id LeaseID, req RequestID) *acquisition {
	if l := m.lease(id); l != nil && l.own() {
		if l.acq.request == req {
			return &l.acq
		}
		return nil
	}
	u, _ := m.acqs.Get(under{lease: id, request: req})
	return u.acq
}

// enter puts an acquisition into the tables: under its lease and request, and
// under its actor. An own lease has the acquisition in its record, so the lease
// is entered.
func (m *Machine) enter(l *lease, a *acquisition) {
	if a.actor != "" {
		m.actors.Set(place{actorKey(l.principal(), a.actor), a.place, a})
	}
	if l.own() {
		m.leases.Set(l.id, l)
		return
	}
	m.acqs.Set(under{a.lease, a.request, a})
}

// remove is the reverse of enter. The caller must also drop an own lease.
func (m *Machine) remove(l *lease, a *acquisition) {
	if a.actor != "" {
		m.actors.Delete(place{key: actorKey(l.principal(), a.actor), n: a.place})
	}
	if !l.own() {
		m.acqs.Delete(under{lease: a.lease, request: a.request})
	}
}

func (m *state) eachLease(yield func(LeaseID, *lease) bool) { m.leases.Scan(yield) }
func (m *state) eachLock(yield func(string, *lock) bool)    { m.locks.Scan(yield) }

// eachOf calls fn for a lease's acquisitions in order of request, until it
// returns false.
func (m *state) eachOf(l *lease, fn func(*acquisition) bool) {
	if l.own() {
		fn(&l.acq)
		return
	}
	m.acqs.Ascend(under{lease: l.id}, func(u under) bool { return u.lease == l.id && fn(u.acq) })
}

// ofLease returns the lease's acquisitions by token, then place: the order of their
// events.
func (m *state) ofLease(l *lease) (list []*acquisition) {
	m.eachOf(l, func(a *acquisition) bool {
		list = append(list, a)
		return true
	})
	slices.SortFunc(list, func(a, b *acquisition) int {
		return cmp.Or(cmp.Compare(a.token, b.token), cmp.Compare(a.place, b.place))
	})
	return list
}

// eachHolder calls fn for a lock's holders in order of token, until it returns
// false.
func (m *state) eachHolder(name string, k *lock, fn func(*acquisition) bool) {
	switch {
	case k == nil || k.holders == 0:
	case k.sole != nil:
		fn(k.sole)
	default:
		entries(m.holders, name)(fn)
	}
}

// addHolder adds a new grant to a lock that the caller owns.
func (m *Machine) addHolder(name string, k *lock, a *acquisition) {
	if k.sole != nil {
		m.holders.Set(place{name, uint64(k.sole.token), k.sole})
		k.sole = nil
	}
	if k.holders == 0 {
		k.sole = a
	} else {
		m.holders.Set(place{name, uint64(a.token), a})
	}
	k.setLast(a.token)
	k.holders++
	m.holds++
}

// removeHolder is the reverse of addHolder.
func (m *Machine) removeHolder(name string, k *lock, a *acquisition) {
	k.holders--
	m.holds--
	if k.sole != nil {
		last := k.last()
		k.sole = nil
		k.setLast(last)
		return
	}
	m.holders.Delete(place{key: name, n: uint64(a.token)})
	if k.holders == 1 {
		k.sole = firstFrom(m.holders, name, 0)
		m.holders.Delete(place{key: name, n: uint64(k.sole.token)})
	}
}

// holder returns the hold with a token on a lock, or nil.
func (m *state) holder(name string, token fence.Token) *acquisition {
	k := m.lock(name)
	if k != nil && k.sole != nil && k.sole.token == token {
		return k.sole
	}
	p, _ := m.holders.Get(place{key: name, n: uint64(token)})
	return p.acq
}

// hold returns the live hold with a token, or nil. The caller knows its lease or
// one of its locks; if both are given, the lease must be right.
func (m *Machine) hold(id LeaseID, name string, token fence.Token) *acquisition {
	if !m.own.has(token) {
		return m.tokens[token]
	}
	if id == 0 {
		return m.holder(name, token)
	}
	if l := m.lease(id); l != nil && l.own() && l.acq.token == token {
		return &l.acq
	}
	return nil
}

// held reports whether there is a live hold with a token.
func (m *Machine) held(token fence.Token) bool { return m.own.has(token) || m.tokens[token] != nil }

// addToken makes a granted acquisition known by its token.
func (m *Machine) addToken(l *lease, a *acquisition) {
	if l.own() {
		m.own.add(a.token)
	} else {
		m.tokens[a.token] = a
	}
}

// tokenSet is a set of tokens: a bit for each, in words of 64 neighbours.
type tokenSet map[fence.Token]uint64

func (s tokenSet) has(t fence.Token) bool { return s[t/64]>>(t%64)&1 == 1 }
func (s tokenSet) add(t fence.Token)      { s[t/64] |= 1 << (t % 64) }

func (s tokenSet) remove(t fence.Token) {
	if left := s[t/64] &^ (1 << (t % 64)); left != 0 {
		s[t/64] = left
	} else {
		delete(s, t/64)
	}
}

// editLock returns a copy of the lock for changes, or a new lock, and puts it
// in the table. The copy belongs to the caller until the next Copy.
func (m *Machine) editLock(name string) *lock {
	fresh := &lock{traits: noTraits}
	if old, ok := m.locks.Set(name, fresh); ok {
		*fresh = *old
	} else {
		fresh.setLast(m.memory.last(name))
	}
	return fresh
}

func (m *state) lock(name string) *lock {
	l, _ := m.locks.Get(name)
	return l
}

// onlyHeldOnce reports whether the lock exists only because of a single hold.
func (l *lock) onlyHeldOnce() bool {
	return l.holders == 1 && l.waiters == 0 && l.delays == 0 && !l.declared
}

// dropIfIdle forgets a lock that nothing keeps in existence.
func (m *Machine) dropIfIdle(name string, l *lock) {
	if l.holders == 0 && l.waiters == 0 && l.delays == 0 && !l.declared {
		m.locks.Delete(name)
	}
}
