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

// Port lets one caller have many operations under way without a goroutine for
// each: operations and answers travel in batches. One goroutine, the reader,
// makes Batches and submits them; another, the writer, takes the replies. Both
// end with Close, which the writer calls.
type Port struct {
	m      *Manager
	number uint32
	max    int64 // operations under way before there is no Room
	share  *Share
	ready  chan struct{} // buffered, one: there is something to Take
	room   chan struct{} // buffered, one: under has fallen

	// under is the weight of the operations submitted whose reply has not been
	// Sent, without parked ones; all is the number of operations including those.
	// Under is changed with mu held.
	under, all atomic.Int64

	// Only the loop writes closed and err, so it may read them without mu.
	mu      sync.Mutex
	closed  bool
	out     []Reply
	losses  []Loss
	recalls []Recall
	err     error // why nothing more is accepted

	// Owned by the loop.
	open     map[uint64]*call // acquisitions not answered, by tag
	parked   int
	staged   []Reply
	lost     []Loss
	recalled []Recall
	dirty    bool // is in the loop's list of ports to wake
}

// Loss says that a lease, or a hold under a live lease, ended without the word
// of the client that has the lease.
type Loss struct {
	Lease ID
	Token fence.Token // of the hold; 0 when the lease itself ended
	Cause machine.EndCause
	By    string
	// ByPrincipal is the principal that caused it; "" when that is not known.
	ByPrincipal string
	Reason      string // of a recall
}

// maxLosses bounds the losses kept for a slow writer. The next renewal reports
// those left out.
const maxLosses = 1 << 15

// Share is what the ports of one connection may have together: parked
// acquisitions, other operations under way, and an eighth of the commands that
// may wait for the log.
type Share struct {
	waits int
	max   int64
	under atomic.Int64
	room  chan struct{} // buffered, one: under has fallen

	// Owned by the loop.
	parked, pending int
}

// NewShare returns a share that lets at most waits acquisitions wait, and has
// no room for more while about bound other operations are under way.
func NewShare(waits, bound int) *Share {
	return &Share{waits: waits, max: int64(bound), room: make(chan struct{}, 1)}
}

// UnderWay is about how many operations are under way, without those that are parked.
func (s *Share) UnderWay() int { return int(s.under.Load()) }

// NewPort returns a port that may have operations of a weight of about bound
// under way (an Acquire counts each name, a KeepAlive every 64 leases), besides
// parked ones. The ports of one connection use one share.
func (m *Manager) NewPort(bound int, share *Share) *Port {
	return &Port{
		m: m, number: max(m.ports.Add(1), 1), max: int64(bound), share: share,
		ready: make(chan struct{}, 1), room: make(chan struct{}, 1),
		open: make(map[uint64]*call),
	}
}

// Batch gathers operations for Submit. A tag names the operation in its Reply
// and for Cancel. The tag of an Acquire must not be used again before its
// Reply: otherwise the port accepts nothing more. An invalid operation is
// answered like any other.
type Batch struct {
	port    *Port
	inputs  []input
	refused []Reply
	weight  int64
	ops     int64
	since   time.Duration // when its operations came
}

// Batch returns an empty batch with room for n operations, which have come now.
func (p *Port) Batch(n int) *Batch {
	return &Batch{port: p, inputs: make([]input, 0, n), since: p.m.now()}
}

// Add adds an operation to the batch; of the operation only text is kept.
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

// Refuse answers an operation with err without trying anything.
func (b *Batch) Refuse(tag uint64, err error) {
	b.ops++
	b.weight++
	b.refused = append(b.refused, Reply{Tag: tag, Err: err, weight: 1})
}

// Cancel ends an Acquire, which is answered context.Canceled. An Acquire that
// does not count attempts is abandoned, and a grant not yet answered is undone.
// Cancel itself has no reply.
func (b *Batch) Cancel(tag uint64) {
	b.weight++
	b.inputs = append(b.inputs, &cancel{b.port, tag})
}

// Room waits until there is room for a batch, so that a slow writer holds up
// the reader. Call it before receiving a batch: until then the sender has to
// keep the batch. Errors: ctx's cause.
func (p *Port) Room(ctx context.Context) error {
	for shared := false; ; {
		var room <-chan struct{}
		if p.under.Load() < p.max {
			if p.share.under.Load() < p.share.max {
				if shared { // another port's reader may have room too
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
	p.add(b.weight)
	p.all.Add(b.ops)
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

// Parts yields the batch in batches of at most n operations, in order, which are
// to be submitted instead of it.
func (b *Batch) Parts(n int) iter.Seq[*Batch] {
	return func(yield func(*Batch) bool) {
		part, rest := *b, b.inputs
		for {
			part.inputs = rest[:min(n, len(rest))]
			rest = rest[len(part.inputs):]
			if !yield(&part) || len(rest) == 0 {
				return
			}
			part = Batch{port: b.port} // the first one has counted all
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
	if p.closed { // the reader was late: nobody would hear the answers or end the waits
		return
	}
	l.streams[p.number] = p
	for _, in := range s.inputs {
		if t, ok := in.(task); ok && len(p.open) > 0 && p.open[t.from().tag] != nil {
			p.fail(&InvalidError{Field: "id", Msg: "is that of an operation which has not been answered"})
		}
		if p.err != nil {
			return
		}
		in.handle(l)
	}
}

// fail makes the port accept nothing more: its caller could not tell the
// answers of two operations apart.
func (p *Port) fail(err error) {
	p.mu.Lock()
	p.err = err
	p.mu.Unlock()
	wake(p.ready)
}

// Err says why nothing more is accepted; nil while the port accepts.
func (p *Port) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// wake sends on a channel that has a buffer of one.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// add adds weight to what is under way; negative weight takes it off.
func (p *Port) add(weight int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addLocked(weight)
}

func (p *Port) addLocked(weight int64) {
	if p.closed {
		return
	}
	own, all := p.under.Add(weight), p.share.under.Add(weight)
	if own < p.max && own-weight >= p.max {
		wake(p.room)
	}
	if all < p.share.max && all-weight >= p.share.max {
		wake(p.share.room)
	}
}

// Ready signals that there may be something to Take.
func (p *Port) Ready() <-chan struct{} { return p.ready }

// Take returns the replies and losses there are. It takes over the given slices
// for reuse: the results are valid until the next call.
func (p *Port) Take(replies []Reply, losses []Loss) ([]Reply, []Loss) {
	clear(replies)
	clear(losses)
	p.mu.Lock()
	replies, p.out = p.out, replies[:0]
	losses, p.losses = p.losses, losses[:0]
	p.mu.Unlock()
	for i := range replies {
		replies[i].complete()
	}
	return replies, losses
}

// Recalls returns the recalls to push, which are there when Ready signals, like
// the rest. Their Remaining is 0.
func (p *Port) Recalls() []Recall {
	p.mu.Lock()
	defer p.mu.Unlock()
	recalls := p.recalls
	p.recalls = nil
	return recalls
}

// Sent says that replies have been sent to the caller, which makes room for as
// much again.
func (p *Port) Sent(replies []Reply) {
	var weight int64
	for i := range replies {
		weight += replies[i].weight
	}
	p.all.Add(-int64(len(replies)))
	p.add(-weight)
}

// Idle reports whether every operation has been answered, and its reply Sent.
func (p *Port) Idle() bool { return p.all.Load() == 0 }

// Close ends the port once nobody hears its answers. Of the acquisitions that
// do not count attempts, waiting ones are abandoned and grants not yet taken
// are undone. But when lost is true, because the caller's connection was lost,
// they keep their places for a repeat. What is in the log goes on.
func (p *Port) Close(lost bool) { p.m.inbox.put(&closing{p, lost}) }

type closing struct {
	port *Port
	lost bool
}

func (c *closing) handle(l *loop) {
	p := c.port
	p.mu.Lock()
	unheard := slices.Concat(p.out, p.staged)
	p.out, p.losses, p.recalls = nil, nil, nil
	p.addLocked(-p.under.Load())
	p.closed = true
	p.mu.Unlock()
	p.staged, p.lost, p.recalled = nil, nil, nil
	delete(l.streams, p.number)
	for _, tag := range slices.Sorted(maps.Keys(p.open)) {
		(&leave{call: p.open[tag], lost: c.lost}).handle(l)
	}
	clear(p.open)
	p.share.parked -= p.parked
	for _, r := range unheard {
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
	x.port.add(-1)
	if c := x.port.open[x.tag]; c != nil {
		(&leave{call: c}).handle(l)
	}
}

// Only the loop calls the remaining methods.

// admit checks an acquisition against the connection's bound on waits.
func (p *Port) admit(c *call) error {
	if c.bound != 0 && p.share.parked >= p.share.waits {
		return &ExhaustedError{What: "waits on one connection", Max: p.share.waits}
	}
	p.open[c.tag] = c
	return nil
}

// park no longer counts a waiting call as under way: it would hold up others.
func (p *Port) park(c *call) {
	c.onPort = true
	if !p.closed {
		p.parked++
		p.share.parked++
	}
	p.add(-c.weight)
}

// unpark counts it as under way again, until it is answered.
func (p *Port) unpark(c *call) {
	if c.onPort {
		c.onPort = false
		if !p.closed {
			p.parked--
			p.share.parked--
		}
		p.add(c.weight)
	}
}

// finish removes an acquisition that is about to be answered.
func (p *Port) finish(c *call) {
	p.unpark(c)
	if p.open[c.tag] == c {
		delete(p.open, c.tag)
	}
}

// stage queues a reply until the end of the turn.
func (p *Port) stage(l *loop, r *Reply) {
	if !p.closed {
		p.staged = append(p.staged, *r)
		p.markDirty(l)
	}
}

// lose pushes a loss.
func (p *Port) lose(l *loop, loss Loss) {
	if len(p.lost) < maxLosses {
		p.lost = append(p.lost, loss)
		p.markDirty(l)
	}
}

// recall pushes a recall. A slow writer may miss one: the next renewal tells of
// it.
func (p *Port) recall(l *loop, r Recall) {
	if len(p.recalled) < maxLosses {
		p.recalled = append(p.recalled, r)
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
