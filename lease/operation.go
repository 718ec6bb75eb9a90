package lease

import (
	"errors"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// The first level that knows these commands; older builds do not.
const (
	levelAbandonAll = machine.Level(2)
	levelEndWait    = machine.Level(2)
	levelRelease    = machine.Level(2) // a release that names its request
	levelRandom     = machine.Level(2) // ids under a lease that are not sequence numbers
	levelPrincipals = machine.Level(5) // callers of commands
	levelRecalls    = machine.Level(6) // also other metadata, hand-overs, permits
	levelApart      = machine.Level(7) // callers to whom anonymous clients are a principal like others
)

// Operation is a request to a manager: a pointer to one of the request types.
// The manager keeps nothing of it but text and Caller.Force, so the caller may
// reuse it.
type Operation interface {
	// task checks the operation, and makes the task for the loop.
	// Errors: *InvalidError.
	task(m *Manager) (task, error)
}

// task is an operation on its way through the loop.
type task interface {
	input
	from() *requester
}

// requester is the caller of an operation, who gets the answer.
type requester struct {
	sink   sink          // nil when the manager asked itself
	tag    uint64        // names the operation at the sink
	weight int64         // of a stream's bound
	since  time.Duration // when it came
}

func (a *requester) from() *requester { return a }

// respond sends the answer.
func (a *requester) respond(l *loop, r Reply) {
	if a.sink != nil {
		r.Tag, r.weight, r.since = a.tag, a.weight, a.since
		a.sink.respond(l, r)
	}
}

// sink receives the answers of operations: for one caller, or for a stream.
// Only the loop calls it.
type sink interface {
	// admit may refuse an acquisition before anything is tried.
	admit(c *call) error
	// parks says that an acquisition now waits; leaves says that it waits no
	// more, though it is not answered yet.
	park(c *call)
	unpark(c *call)
	// done says that an acquisition is about to be answered.
	done(c *call)
	respond(l *loop, r Reply)
	// stream is the number of the Port, 0 for none.
	stream() uint32
}

// caller is the sink of a single operation.
type caller chan Reply // buffered, one

func newCaller() caller { return make(caller, 1) }

func (caller) admit(*call) error          { return nil }
func (caller) park(*call)                 {}
func (caller) unpark(*call)               {}
func (caller) done(*call)                 {}
func (caller) stream() uint32             { return 0 }
func (c caller) respond(_ *loop, r Reply) { c <- r }

// Op says which operation a Reply answers. For a refused one it may be 0.
type Op uint8

// The operations, named like their requests.
const (
	OpAcquire Op = 1 + iota
	OpRelease
	OpAbandon
	OpForceRelease
	OpGrantLease
	OpRevokeLease
	OpKeepAlive
	OpCheckToken
	OpLock
	OpLease
	OpDeclare
	OpUndeclare
	OpReleaseClock
	OpSetMetadata
	OpRecall
)

// Reply answers one operation: Err, or the results of that operation.
type Reply struct {
	Tag   uint64 // of an operation on a Port
	Op    Op
	Broke bool // something that another principal had was ended
	// BrokenLocks are those of machine.Result.
	BrokenLocks []string
	Waited      bool // of an Acquire: it was in a queue
	Err         error
	Hold        *machine.Hold // of an Acquire
	TTL         time.Duration // of the lease of an Acquire or a GrantLease
	Lease       ID            // of a GrantLease
	KeptAlive   *KeptAlive
	Check       *TokenCheck
	Lock        *LockInfo
	Revision    uint64 // of Lock; of the hold's metadata, after a SetMetadata
	Shown       *LeaseInfo
	Took        time.Duration // of an operation on a Port, from its coming to its answer

	since  time.Duration // when the operation came
	weight int64
	asked  *call // of an Acquire on a Port that may have to be undone
	rest   *rest // what is to be added outside the loop; nil for most
}

// rest is the part of a reply that takes long to find, and is found outside the
// loop.
type rest struct {
	in      *machine.View
	lease   ID
	request RequestID       // whose wait timed out, to be explained; 0 for the lease, which may have many holds
	left    []time.Duration // of leases, for the answer that lists them
}

// complete adds the rest of the reply, outside the loop.
func (r *Reply) complete(m *Manager) {
	if r.rest != nil && r.rest.in != nil {
		r.rest.complete(m, r.Err, r.Shown)
		r.rest = nil
	}
}

func (x *rest) complete(m *Manager, err error, shown *LeaseInfo) {
	var timeout *WaitTimeoutError
	switch {
	case x.request == 0:
		shown.Lease, _ = x.in.Lease(x.lease)
	case errors.As(err, &timeout):
		timeout.Explain = *m.explain(x.in.Explain(x.lease, x.request))
	}
}
