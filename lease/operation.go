package lease

import (
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// Operation is a request to a manager: a pointer to one of the request types.
// The manager keeps nothing of it but text and Caller.Force, so the caller may
// reuse it.
type Operation interface {
	// task validates the operation and returns its task, which must not be used if
	// there is an error. Errors: *InvalidError, *LevelError, *NotLeaderError.
	task(m *Manager) (task, error)
}

// task is an operation on its way through the loop.
type task interface {
	input
	from() *requester
}

// requester says where the reply to an operation goes: to a Port, to a call of Do,
// or nowhere for the manager's own commands.
type requester struct {
	port   *Port
	done   chan Reply    // of Do; has a buffer of one
	tag    uint64        // identifies the operation on its port
	weight int64         // counted against the port's bound
	since  time.Duration // when the operation arrived
}

func (q *requester) from() *requester { return q }

func (q *requester) respond(l *loop, r *Reply) {
	r.Tag, r.weight, r.since = q.tag, q.weight, q.since
	switch {
	case q.port != nil:
		q.port.stage(l, r)
	case q.done != nil:
		q.done <- *r
	}
}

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
	Tag    uint64 // of an operation on a Port
	Op     Op
	Waited bool // of an Acquire: it was in a queue
	Broke  bool // something that another principal had was ended
	// BrokenLocks are those of machine.Result.
	BrokenLocks []string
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

	since  time.Duration // when the operation arrived
	weight int64
	undo   *call  // an Acquire to undo if its port closes before it takes the reply
	finish func() // adds parts that are too slow to compute on the loop; nil for most
}

// complete adds the slow parts of a reply. It runs on the receiver's goroutine.
func (r *Reply) complete() {
	if r.finish != nil {
		r.finish()
		r.finish = nil
	}
}
