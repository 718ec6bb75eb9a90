package machine

import (
	"slices"
	"sort"
	"unique"

	"github.com/tidwall/btree"

	"github.com/distlock/distlock/fence"
)

// MinRemembered is how many of the requests, leases and holds that ended last
// are remembered at least, until Forget or until the names of others have maxNames;
// at most twice as many are. From level 9 on some of them can be older ones, of
// principals that have few, see carry.
const MinRemembered = 1 << 16

// maxNames is when a generation has enough, in bytes of the names of its holds. It
// is a variable for tests.
var maxNames uint64 = 64 << 20

// pastsTogether is the number of pasts in a chunk. It divides MinRemembered.
const pastsTogether = 1 << 8

// past is something that ended and is remembered: a request with an own lease,
// a request with a random id under a lease, a lease, a lost hold, or several of
// them at once.
type past struct {
	n        uint64 // number in order of end
	revision uint64 // of the store at the end
	lease    LeaseID
	leaseEnd bool // the lease ended, not only a hold under it
	request  RequestID
	token    fence.Token
	names    []string // of the hold, when it was lost
	cause    EndCause
	parties  unique.Handle[parties] // use who and partiesOf
	at       int64
}

// parties say whose a past is, and who ended it, for what reason. Many pasts have the same ones.
type parties struct{ principal, by, byPrincipal, reason string }

// partiesOf returns the parties of the end of a lease, or of a hold under it, by
// the command being applied.
func (m *Machine) partiesOf(l *lease, by string) unique.Handle[parties] {
	return m.handleOf(parties{l.principal(), by, m.by.Principal, m.reason()})
}

// handleOf returns the zero handle for nobody.
func (m *Machine) handleOf(w parties) (h unique.Handle[parties]) {
	if w != (parties{}) {
		h = m.parties.of(w)
	}
	return h
}

func (p *past) who() parties {
	if p.parties == (unique.Handle[parties]{}) {
		return parties{}
	}
	return p.parties.Value()
}

func (p *past) ended() *Ended {
	w := p.who()
	return &Ended{Cause: p.cause, By: w.by, At: p.at, Revision: p.revision, Principal: w.principal, ByPrincipal: w.byPrincipal, Reason: w.reason}
}

// underLease reports whether the past is of a request under a lease that may
// still live.
func (p *past) underLease() bool { return p.request != 0 && p.lease != 0 && !p.leaseEnd }

// lost reports whether the past is of a hold that did not end cleanly.
func (p *past) lost() bool { return p.token != 0 && p.cause != EndReleased }

// memory remembers pasts in the order of their end, and finds them by lease,
// request and token. It keeps two generations, each of up to MinRemembered
// pasts, or fewer with long names. When a third begins, the first is dropped as a whole with its indexes,
// which is cheaper than removing each past from them.
type memory struct {
	count      uint64 // the n of the last one
	young, old generation
}

// generation is MinRemembered consecutive pasts, less forgotten ones. A View
// has them without the indexes.
type generation struct {
	// The pasts from first on and before next; none when both are equal. The
	// first chunk begins at a multiple of pastsTogether, so no chunk is ever
	// copied to make room. A past in a chunk is never changed.
	first, next uint64
	chunks      []*[pastsTogether]past
	names       uint64 // bytes of its pasts' names since level 6, also of forgotten ones
	// traces keep the last token of every lock that had a lost hold of this
	// generation, so that the holder can be told whether the lock was granted
	// since.
	traces *btree.Map[string, fence.Token]

	// The indexes have the pasts from began on, also forgotten ones.
	began   uint64
	indexes [3]index

	// The weights are of the pasts from weighed on, also forgotten ones; owners numbers
	// their principals.
	weighed uint64
	weights []weight
	owners  map[string]uint32
}

// The indexes of a generation.
const (
	ofLeases = iota
	ofRequests
	ofTokens
)

// requestOf is what a request is remembered by: whose it is, or under which lease.
type requestOf struct {
	principal string
	lease     LeaseID
	request   RequestID
}

func newMemory() memory { return memory{young: newGeneration(), old: newGeneration()} }

func newGeneration() generation {
	return generation{traces: &btree.Map[string, fence.Token]{}}
}

// view returns the part of the memory that a View has.
func (m *memory) view() memory {
	return memory{count: m.count, young: m.young.view(), old: m.old.view()}
}

func (g *generation) view() generation {
	// Clipped: the machine and the view must not see what the other appends.
	return generation{first: g.first, next: g.next, chunks: slices.Clip(g.chunks), names: g.names, traces: g.traces.IsoCopy()}
}

func (m *memory) len() int { return m.old.len() + m.young.len() }

func (g *generation) len() int { return int(g.next - g.first) }

// each calls fn for the pasts in order, until it returns false.
func (m *memory) each(fn func(*past) bool) {
	for _, g := range []*generation{&m.old, &m.young} {
		for n := g.first; n < g.next; n++ {
			if !fn(g.at(n)) {
				return
			}
		}
	}
}

// rememberRequest remembers the end of a request of the caller's that never got
// its own lease.
func (m *Machine) rememberRequest(req RequestID) {
	m.remember(&past{
		revision: m.revision, request: req, cause: EndReleased, parties: m.handleOf(parties{principal: m.by.Principal}), at: m.stamp,
	})
}

func (m *Machine) remember(p *past) {
	if m.memory.young.names >= maxNames {
		m.memory.count |= MinRemembered - 1 // the next number begins a generation
	}
	if m.level.carriesPasts() && (m.memory.count+1)%MinRemembered == 0 {
		m.memory.carry()
	}
	m.memory.remember(p)
	m.memory.young.names += m.level.nameBytes(p)
}

func (p *past) nameBytes() (n uint64) {
	for _, name := range p.names {
		n += uint64(len(name))
	}
	return n
}

// carry begins a generation with those pasts of the dropped one whose principals have
// few there: a principal that ends a lot makes the machine forget its own.
func (m *memory) carry() {
	dropped := m.old
	for _, p := range dropped.ofLight() {
		p.n = m.count + 1
		m.add(&p)
		m.young.names += p.nameBytes()
		if p.lost() {
			for _, name := range p.names {
				last, _ := dropped.traces.Get(name)
				m.young.traces.Set(name, max(m.last(name), last))
			}
		}
	}
}

// maxCarried bounds the weight of what a generation begins with, so that the command
// which begins it takes little longer than others.
const maxCarried = MinRemembered / 4

// ofLight returns the pasts of the principals that have no more than their fair share of
// maxCarried, in order. What some leave of their shares is shared among the others.
func (g *generation) ofLight() (list []past) {
	if g.len() == 0 {
		return nil
	}
	weights := g.weights[g.first-g.weighed:] // without forgotten ones, which a restored machine does not have
	sums := make([]uint64, len(g.owners))
	for _, w := range weights {
		sums[w.owner] += uint64(w.weight)
	}
	var sorted []uint64
	for _, sum := range sums {
		if sum > 0 {
			sorted = append(sorted, sum)
		}
	}
	slices.Sort(sorted)
	share, left := uint64(0), uint64(maxCarried)
	for i, sum := range sorted {
		if sum*uint64(len(sorted)-i) > left {
			break
		}
		share, left = sum, left-sum
	}
	for i := range weights {
		if sums[weights[i].owner] <= share {
			list = append(list, *g.at(g.first + uint64(i)))
		}
	}
	return list
}

// weight is what a past counts in the share of its principal.
type weight struct{ owner, weight uint32 }

// weigh records the weight of a new past.
func (g *generation) weigh(p *past) {
	if g.len() == 0 {
		g.weighed, g.weights, g.owners = p.n, g.weights[:0], make(map[string]uint32)
	}
	g.weights = append(g.weights, weight{g.ownerOf(p), uint32(1 + p.nameBytes()*MinRemembered/maxNames)})
}

// ownerOf returns the number of a new past's principal, which is usually that of
// the previous past.
func (g *generation) ownerOf(p *past) uint32 {
	if g.len() > 0 && g.at(g.next-1).parties == p.parties {
		return g.weights[len(g.weights)-1].owner
	}
	principal := p.who().principal
	owner, known := g.owners[principal]
	if !known {
		owner = uint32(len(g.owners))
		g.owners[principal] = owner
	}
	return owner
}

func (m *memory) remember(p *past) {
	p.n = m.count + 1
	m.add(p)
	if p.lost() {
		for _, name := range p.names {
			m.young.traces.Set(name, max(m.last(name), p.token))
		}
	}
}

// add stores a past and indexes it.
func (m *memory) add(p *past) {
	if p.n/MinRemembered != m.count/MinRemembered {
		m.old, m.young = m.young, m.old
		m.young.clear()
	}
	m.count = p.n
	m.young.append(p)
	m.young.index()
}

// index enters the last past into the indexes, which are made anew when they become
// too small.
func (g *generation) index() {
	size := len(g.indexes[0].slots)
	if 2*(g.next-g.began) <= uint64(size) {
		g.enter(g.at(g.next - 1))
		return
	}
	for i := range g.indexes {
		g.indexes[i] = newIndex(max(2*size, pastsTogether))
	}
	g.began = g.first
	for n := g.first; n < g.next; n++ {
		g.enter(g.at(n))
	}
}

func (g *generation) enter(p *past) {
	place := uint32(p.n % MinRemembered)
	if p.leaseEnd {
		g.indexes[ofLeases].put(hashMinted(uint64(p.lease)), place)
	}
	if p.request != 0 {
		g.indexes[ofRequests].put(p.requestOf().hash(), place)
	}
	if p.token != 0 {
		g.indexes[ofTokens].put(hashMinted(uint64(p.token)), place)
	}
}

func (p *past) requestOf() requestOf {
	if p.underLease() {
		return requestOf{lease: p.lease, request: p.request}
	}
	return requestOf{principal: p.who().principal, request: p.request}
}

func (g *generation) append(p *past) {
	g.weigh(p)
	if g.len() == 0 {
		g.first, g.next, g.began = p.n, p.n, p.n
	}
	at := g.chunkOf(p.n)
	if at == len(g.chunks) {
		g.chunks = append(g.chunks, new([pastsTogether]past))
	}
	g.chunks[at][p.n%pastsTogether] = *p
	g.next++
}

// chunkOf returns the index of the chunk of a number, once there is a first
// chunk.
func (g *generation) chunkOf(n uint64) int { return int(n/pastsTogether - g.first/pastsTogether) }

// clear empties a generation; views may have its pasts.
func (g *generation) clear() {
	g.first, g.next, g.chunks, g.names = 0, 0, nil, 0
	g.traces = &btree.Map[string, fence.Token]{}
	for _, x := range g.indexes {
		clear(x.slots)
	}
}

// forget drops the pasts up to a revision. Indexes and traces are dropped with
// the last past of a generation.
func (m *memory) forget(through uint64) {
	for _, g := range []*generation{&m.old, &m.young} {
		n := g.first + uint64(sort.Search(g.len(), func(i int) bool { return g.at(g.first+uint64(i)).revision > through }))
		if n < g.next {
			g.chunks, g.first = g.chunks[g.chunkOf(n):], n
			continue // the next one may begin with older pasts, see carry
		}
		g.clear()
	}
}

// at returns the past with number n, or nil when it is forgotten or n is 0.
func (g *generation) at(n uint64) *past {
	if n < g.first || n >= g.next {
		return nil
	}
	return &g.chunks[g.chunkOf(n)][n%pastsTogether]
}

// find returns the past that an index has under a hash, and that is the right one.
func (m *memory) find(by int, hash uint64, right func(*past) bool) *past {
	for _, g := range [2]*generation{&m.young, &m.old} {
		begin := g.first &^ (MinRemembered - 1)
		place, ok := g.indexes[by].last(hash, func(place uint32) bool {
			p := g.at(begin + uint64(place))
			return p != nil && right(p)
		})
		if ok {
			return g.at(begin + uint64(place))
		}
	}
	return nil
}

func (m *memory) lease(id LeaseID) *past {
	return m.find(ofLeases, hashMinted(uint64(id)), func(p *past) bool { return p.leaseEnd && p.lease == id })
}

func (m *memory) token(token fence.Token) *past {
	return m.find(ofTokens, hashMinted(uint64(token)), func(p *past) bool { return p.token == token })
}

// request returns the past of a principal's request, or of one made without a
// principal.
func (m *memory) request(principal string, id RequestID) *past {
	if m.find(ofRequests, requestOf{request: id}.hash(), func(p *past) bool { return p.request == id }) == nil {
		return nil // a new id, as most are, takes one search instead of two
	}
	if p := m.requestOf(requestOf{principal: principal, request: id}); p != nil || principal == "" {
		return p
	}
	return m.requestOf(requestOf{request: id})
}

func (m *memory) requestUnder(id LeaseID, req RequestID) *past {
	return m.requestOf(requestOf{lease: id, request: req})
}

// requestOf returns the past of exactly this request.
func (m *memory) requestOf(r requestOf) *past {
	return m.find(ofRequests, r.hash(), func(p *past) bool { return p.request == r.request && p.requestOf() == r })
}

// granted notes a grant on a lock that may have had a remembered lost hold.
func (m *memory) granted(name string, token fence.Token) {
	for _, g := range []*generation{&m.young, &m.old} {
		if _, ok := g.traces.Get(name); ok {
			g.traces.Set(name, token)
		}
	}
}

// last returns the last token granted on a lock, if a trace of it is kept.
func (m *memory) last(name string) fence.Token {
	if last, ok := m.young.traces.Get(name); ok {
		return last
	}
	last, _ := m.old.traces.Get(name)
	return last
}
