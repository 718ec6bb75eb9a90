package lease

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// Port lets one caller have many outstanding operations without a goroutine for each, by
// passing operations and replies in batches. One goroutine, the reader, builds and submits
// Batches. Another, the writer, takes the replies and finally calls Close.
type Port struct {
	m      *Manager
	number uint32
	max    int64 // outstanding weight at which Room blocks
	share  *Share
	ready  chan struct{} // has a buffer of one; signals that there is something to Take
	room   chan struct{} // has a buffer of one; signals that load has dropped

	// load is the weight of the submitted operations whose replies have not been Sent,
	// excluding parked ones. It changes only with mu held. outstanding counts the operations,
	// including parked ones.
	load, outstanding atomic.Int64
	deposed           atomic.Bool  // see IsDeposed
	unsent            atomic.Int64 // the bytes of replies that have not been Sent

	// Only the loop writes closed and err, so it may read them without mu.
	mu      sync.Mutex
	closed  bool
	out     []Reply
	losses  []Loss
	recalls []Recall
	err     error // why the port stopped accepting operations

	// Owned by the loop.
	open     map[uint64]*call // incomplete acquisitions, by tag
	parked   int
	staged   []Reply
	lost     []Loss
	recalled []Recall
	returns  returns
	dirty    bool // the port is in loop.dirtyPorts
}

// Loss reports that a lease, or a hold under a live lease, ended without the lease's client
// requesting it.
type Loss struct {
	Lease ID
	Token fence.Token // the hold's token; 0 if the lease itself ended
	Cause machine.EndCause
	By    string
	// ByPrincipal is the principal that caused it; "" when that is not known.
	ByPrincipal string
	Reason      string // the reason for a recall or a break
}

// maxLosses limits the losses buffered for a slow writer. The next renewal reports any that
// were dropped.
const maxLosses = 1 << 15

// Share holds the limits that all ports of one connection share: on parked acquisitions, on
// other outstanding operations, on unsent replies, and on pending commands (an eighth of the backlog).
type Share struct {
	waits int
	max   int64
	load  atomic.Int64
	room  chan struct{} // has a buffer of one; signals that load has dropped

	unsent atomic.Int64 // the sum of Port.unsent

	// Owned by the loop.
	parked, pending int
	deferred        []*confirmation // see deferRenewal
	isResuming      bool            // deferRenewal has put a resumption into the inbox
}

// NewShare returns a share that allows at most waits parked acquisitions and about bound other
// outstanding operations.
func NewShare(waits, bound int) *Share {
	return &Share{waits: waits, max: int64(bound), room: make(chan struct{}, 1)}
}

// UnderWay returns the approximate number of outstanding operations, excluding parked ones.
// Large unsent replies count as many operations.
func (s *Share) UnderWay() int { return int(s.load.Load() + s.unsent.Load()/weightBytes) }

// While all ports together have more than crowdedLoad, each share is limited to crowdedShareLoad.
const crowdedLoad, crowdedShareLoad = 1 << 17, 1 << 10

// shareMax returns the load of the port's share at which Room blocks.
func (p *Port) shareMax() int64 {
	if p.m.portLoad.Load() > crowdedLoad {
		return min(p.share.max, crowdedShareLoad)
	}
	return p.share.max
}

// NewPort returns a port that allows outstanding operations with a total weight of about
// bound, excluding parked ones. An Acquire weighs one per name, a KeepAlive one per 64
// leases, and an Abandon one per 16 requests. All ports of a connection use the same share.
func (m *Manager) NewPort(bound int, share *Share) *Port {
	return &Port{
		m: m, number: max(m.ports.Add(1), 1), max: int64(bound), share: share,
		ready: make(chan struct{}, 1), room: make(chan struct{}, 1),
		open: make(map[uint64]*call),
	}
}

// Batch collects operations for Submit. A tag identifies an operation in its Reply and for
// Cancel. Reusing the tag of an Acquire before its Reply makes the port stop accepting
// operations. An invalid operation gets a Reply like any other.
type Batch struct {
	port    *Port
	inputs  []input
	refused []Reply
	weight  int64
	ops     int64
	since   time.Duration // when its operations arrived
}

// Batch returns an empty batch with capacity for n operations that have just arrived.
func (p *Port) Batch(n int) *Batch {
	return &Batch{port: p, inputs: make([]input, 0, n), since: p.m.now()}
}

// Add adds an operation to the batch. Only the operation's strings are retained.
func (b *Batch) Add(tag uint64, op Operation) {
	t, err := op.task(b.port.m)
	if err == nil {
		err = b.port.m.checkBacklog(t)
	}
	if err != nil {
		b.Refuse(tag, err)
		return
	}
	from := t.from()
	from.port, from.tag, from.since = b.port, tag, b.since
	b.ops++
	b.weight += from.weight
	b.inputs = append(b.inputs, t)
}

// IsFull reports whether the batch uses up the port's room. Submit it then, and wait for Room again.
func (b *Batch) IsFull() bool {
	p := b.port
	return b.weight+p.load.Load() >= p.max || b.weight+p.share.load.Load() >= p.shareMax()
}

// Refuse replies to an operation with err, without attempting it.
func (b *Batch) Refuse(tag uint64, err error) {
	b.ops++
	b.weight++
	b.refused = append(b.refused, Reply{Tag: tag, Err: err, weight: 1})
}

// Cancel ends an Acquire, which fails with context.Canceled. An Acquire that does not count
// attempts is abandoned, which undoes a grant that has no reply yet. Cancel itself has no
// reply.
func (b *Batch) Cancel(tag uint64) {
	b.weight++
	b.inputs = append(b.inputs, &cancel{b.port, tag})
}

// Room blocks until the port can accept a batch, so that a slow writer applies backpressure to
// the reader. Call it before receiving a batch, so that the sender buffers the batch in the
// meantime. Errors: ctx's cause.
func (p *Port) Room(ctx context.Context) error {
	for shared := false; ; {
		var room <-chan struct{}
		if p.load.Load() < p.max {
			if p.share.load.Load() < p.shareMax() {
				if shared { // another port's reader may be able to proceed too
					wake(p.share.room)
				}
				return nil
			}
			room, shared = p.share.room, true
		}
		select {
		case <-p.room:
		case <-room:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Submit hands a batch to the loop.
func (p *Port) Submit(b *Batch) {
	p.addLoad(b.weight)
	p.outstanding.Add(b.ops)
	if len(b.inputs) > 0 && !p.m.inbox.put(&submission{p, b.inputs}) {
		err := p.m.stopErr()
		for _, in := range b.inputs {
			if t, ok := in.(task); ok {
				b.refused = append(b.refused, Reply{Tag: t.from().tag, Err: err, weight: t.from().weight})
			}
		}
	}
	if len(b.refused) > 0 {
		p.mu.Lock()
		p.out = append(p.out, b.refused...)
		p.mu.Unlock()
		wake(p.ready)
	}
}

// Len is the number of operations.
func (b *Batch) Len() int { return int(b.ops) }

// Parts splits the batch, in order, into batches of at most n operations. Submit those instead
// of b.
func (b *Batch) Parts(n int) iter.Seq[*Batch] {
	return func(yield func(*Batch) bool) {
		part, rest := *b, b.inputs
		for {
			part.inputs = rest[:min(n, len(rest))]
			rest = rest[len(part.inputs):]
			if !yield(&part) || len(rest) == 0 {
				return
			}
			part = Batch{port: b.port} // the first part carries the whole weight
		}
	}
}

// submission is a batch on its way to the loop.
type submission struct {
	port   *Port
	inputs []input
}

func (s *submission) handle(l *loop) {
	p := s.port
	if p.closed { // submitted after Close: nothing would receive the replies or end the waits
		return
	}
	l.streams[p.number] = p
	for _, in := range s.inputs {
		if t, ok := in.(task); ok && len(p.open) > 0 && p.open[t.from().tag] != nil {
			p.fail(&InvalidError{Field: "id", Msg: "already in use by an outstanding operation"})
		}
		if p.err != nil {
			return
		}
		in.handle(l)
	}
}

// fail makes the port stop accepting operations, because its caller could not tell the replies
// to two operations apart.
func (p *Port) fail(err error) {
	p.mu.Lock()
	p.err = err
	p.mu.Unlock()
	wake(p.ready)
}

// Err returns why the port stopped accepting operations, or nil.
func (p *Port) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// wake does a non-blocking send on a channel with a buffer of one.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// addLoad adds weight, which may be negative, to the port's load.
func (p *Port) addLoad(weight int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addLoadLocked(weight)
}

func (p *Port) addLoadLocked(weight int64) {
	if p.closed {
		return
	}
	own, all := p.load.Add(weight), p.share.load.Add(weight)
	p.m.portLoad.Add(weight)
	if fellBelow(p.max, own, weight) {
		wake(p.room)
	}
	if fellBelow(p.share.max, all, weight) || fellBelow(crowdedShareLoad, all, weight) {
		wake(p.share.room)
	}
}

// fellBelow reports whether the change that led to value has taken it below limit.
func fellBelow(limit, value, change int64) bool { return value < limit && value-change >= limit }

// Ready signals that there may be something to Take.
func (p *Port) Ready() <-chan struct{} { return p.ready }

// Take returns the available replies and losses. It takes ownership of the given slices for
// reuse, so the results are valid until the next call.
func (p *Port) Take(replies []Reply, losses []Loss) ([]Reply, []Loss) {
	clear(replies)
	clear(losses)
	p.mu.Lock()
	replies, p.out = p.out, replies[:0]
	losses, p.losses = p.losses, losses[:0]
	p.mu.Unlock()
	var explained int64 // by timeouts, of which any number may be waiting
	for i := range replies {
		r := &replies[i]
		if r.finish == nil {
			continue
		}
		r.complete()
		if explained += r.size(); explained > maxShareUnsent {
			r.Err = withBriefExplanation(r.Err)
		}
	}
	return replies, losses
}

// Recalls returns the recalls to push. Ready signals them too. Their Remaining is 0.
func (p *Port) Recalls() []Recall {
	p.mu.Lock()
	defer p.mu.Unlock()
	recalls := p.recalls
	p.recalls = nil
	return recalls
}

// Sent records that replies were sent to the caller, which frees their capacity.
func (p *Port) Sent(replies []Reply) {
	var weight, bytes int64
	for i := range replies {
		weight += replies[i].weight
		bytes += replies[i].bytes
	}
	if p.addUnsent(-bytes) {
		p.m.inbox.put(resumption{p.share})
	}
	p.outstanding.Add(-int64(len(replies)))
	p.addLoad(-weight)
}

// Idle reports whether every operation's reply has been Sent.
func (p *Port) Idle() bool { return p.outstanding.Load() == 0 }

// IsDeposed reports whether the node has lost the leadership while the port was in use, and has not regained
// it. The port then gets no more losses and recalls. Ready signals the change.
func (p *Port) IsDeposed() bool { return p.deposed.Load() }

// Close closes the port once its replies can no longer be delivered. For acquisitions that do
// not count attempts, it abandons waits and undoes grants that were not taken. If lost is true
// because the caller's connection was lost, they are kept for a retry instead. Commands in
// flight continue.
func (p *Port) Close(lost bool) { p.m.inbox.put(&closing{p, lost}) }

type closing struct {
	port *Port
	lost bool
}

func (c *closing) handle(l *loop) {
	p := c.port
	p.mu.Lock()
	undelivered := slices.Concat(p.out, p.staged)
	p.out, p.losses, p.recalls = nil, nil, nil
	p.addLoadLocked(-p.load.Load())
	p.closed = true
	p.mu.Unlock()
	p.staged, p.lost, p.recalled = nil, nil, nil
	delete(l.streams, p.number)
	p.addUnsent(-p.unsent.Load())
	resumption{p.share}.handle(l)
	for _, tag := range slices.Sorted(maps.Keys(p.open)) {
		(&leave{call: p.open[tag], lost: c.lost}).handle(l)
	}
	clear(p.open)
	p.share.parked -= p.parked
	for _, r := range undelivered {
		if r.undo != nil {
			(&leave{call: r.undo, lost: c.lost}).handle(l)
		}
	}
}

type cancel struct {
	port *Port
	tag  uint64
}

func (x *cancel) handle(l *loop) {
	x.port.addLoad(-1)
	if c := x.port.open[x.tag]; c != nil {
		(&leave{call: c}).handle(l)
	}
}

// Only the loop calls the remaining methods.

// admit checks an acquisition against the connection's limit on waits.
func (p *Port) admit(c *call) error {
	if c.timeout != 0 && p.share.parked >= p.share.waits {
		return &ExhaustedError{What: "waits per connection", Max: p.share.waits}
	}
	p.open[c.tag] = c
	return nil
}

// park removes a waiting call from the load, so that it does not block other operations.
func (p *Port) park(c *call) {
	c.onPort = true
	if !p.closed {
		p.parked++
		p.share.parked++
	}
	p.addLoad(-c.weight)
}

// unpark adds a call back to the load until its reply is sent.
func (p *Port) unpark(c *call) {
	if c.onPort {
		c.onPort = false
		if !p.closed {
			p.parked--
			p.share.parked--
		}
		p.addLoad(c.weight)
	}
}

// finish removes an acquisition that is about to complete.
func (p *Port) finish(c *call) {
	p.unpark(c)
	if p.open[c.tag] == c {
		delete(p.open, c.tag)
	}
}

// stage queues a reply until the end of the turn.
func (p *Port) stage(l *loop, r *Reply) {
	if !p.closed {
		p.countUnsent(r)
		p.staged = append(p.staged, *r)
		p.markDirty(l)
	}
}

// pushLoss queues a loss for the writer.
func (p *Port) pushLoss(l *loop, loss Loss) {
	if len(p.lost) < maxLosses {
		p.lost = append(p.lost, loss)
		p.markDirty(l)
	}
}

// pushRecall queues a recall for the writer. A slow writer may miss one, but the next renewal
// reports it.
func (p *Port) pushRecall(l *loop, r Recall) {
	if len(p.recalled) < maxLosses {
		p.recalled = append(p.recalled, r)
		p.markDirty(l)
	}
}

func (l *loop) setPortsDeposed(deposed bool) {
	for _, p := range l.streams {
		p.deposed.Store(deposed)
		p.markDirty(l)
	}
}

// markDirty makes flushPorts wake the port.
func (p *Port) markDirty(l *loop) {
	if !p.dirty {
		p.dirty = true
		l.dirtyPorts = append(l.dirtyPorts, p)
	}
}

// flushPorts hands the results of one turn of the loop to the ports, with one wake-up
// for each.
func (l *loop) flushPorts() {
	if len(l.dirtyPorts) == 0 {
		return
	}
	now := l.now()
	for i, p := range l.dirtyPorts {
		l.dirtyPorts[i] = nil
		p.dirty = false
		for j := range p.staged {
			p.staged[j].Took = now - p.staged[j].since
		}
		p.mu.Lock()
		if len(p.out) == 0 { // swap the arrays
			p.out, p.staged = p.staged, p.out
		} else {
			p.out = append(p.out, p.staged...)
			clear(p.staged)
		}
		p.staged = p.staged[:0]
		p.losses = append(p.losses, p.lost[:min(len(p.lost), maxLosses-len(p.losses))]...)
		p.recalls = append(p.recalls, p.recalled[:min(len(p.recalled), maxLosses-len(p.recalls))]...)
		p.mu.Unlock()
		p.recalled = nil
		p.lost = p.lost[:0]
		wake(p.ready)
	}
	l.dirtyPorts = l.dirtyPorts[:0]
}
