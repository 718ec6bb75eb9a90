package lease

import (
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// The manager uses these types of the machine under its own names.
type (
	// ID names a lease.
	ID = machine.LeaseID
	// RequestID names an acquisition.
	RequestID = machine.RequestID
	// Mode is exclusive or shared.
	Mode = machine.Mode
	// Refusal is the machine's error.
	Refusal = machine.Refusal
	// Event is one thing that happened.
	Event = machine.Event
	// Caller says who asks, and on which locks it may override others.
	Caller = machine.Caller
	// Pattern stands for the locks of a Caller.
	Pattern = machine.Pattern
)

// WaitForever as AcquireRequest.Wait means a wait without a bound.
const WaitForever time.Duration = -1

// GrantLeaseRequest asks for a lease.
type GrantLeaseRequest struct {
	Caller   Caller
	Request  RequestID // random, so that a retry finds the lease; 0 for none
	TTL      time.Duration
	Owner    string
	Metadata []machine.Meta
}

// AcquireRequest asks for one or several locks, all at once or none.
type AcquireRequest struct {
	Caller     Caller
	Lease      ID        // 0: make a lease of its own from TTL and Owner
	Request    RequestID // 0: the manager makes an anonymous one
	LowestOpen RequestID
	// Attempt numbers the calls for one Request, from 1. When two of them wait,
	// the one with the lower number gets ErrSuperseded; a call that ends undoes
	// nothing. 0: the caller does not number its calls, and a cancelled call is
	// undone.
	Attempt uint32
	// Call names this call of a request that does not count attempts, for an
	// AbandonRequest of the same Call; 0: the manager makes one.
	Call uint64
	// Forwarded says that another member sent the request on, and may have added the
	// attempt itself.
	Forwarded bool
	Names     []string // any order; sorted by the manager; no duplicates
	Mode      Mode
	Limit     uint32
	// Permits is how many of Limit it takes, on each lock; 0 means 1.
	Permits uint32
	// Wait bounds the time in the queue: 0 for no wait, WaitForever for no bound.
	Wait      time.Duration
	LockDelay time.Duration
	Actor     string
	Metadata  []machine.Meta
	TTL       time.Duration
	Owner     string
	// Declared marks the original protocol's acquire.
	Declared bool
}

// Hold is an acquisition that has its locks.
type Hold struct {
	machine.Hold
	TTL time.Duration // of the lease
}

// ReleaseRequest gives a hold back.
type ReleaseRequest struct {
	Caller Caller
	Lease  ID     // 0: whichever lease holds the token
	Name   string // optional with Lease; must be one of the hold's locks
	Token  fence.Token
	// Request is the request id of the grant; optional, and only with Lease. With
	// it a repeated release is answered correctly, however much has ended since.
	Request RequestID
	// To hands the hold over to a waiter of this lease, past those ahead of it: at
	// no moment is the lock free. A call must wait for the grant, at this node. If
	// it cannot be, nothing is released. 0: to whoever is next. Errors: *Refusal
	// NOT_WAITING, DEADLOCK; *HeldError.
	To ID
}

// SetMetadataRequest replaces the metadata of a hold; Reply.Revision is what the
// next one has to replace. Errors: *Refusal REVISION_DISAGREES, NOT_HELD.
type SetMetadataRequest struct {
	Caller   Caller
	Lease    ID     // 0: whichever lease holds the token
	Name     string // optional with Lease; must be one of the hold's locks
	Token    fence.Token
	Metadata []machine.Meta
	// Replaces is the Reply.Revision of the SetMetadataRequest before; 0 for the
	// metadata of the grant.
	Replaces uint64
}

// RecallRequest asks the holder with Token on a lock, or every holder when Token
// is 0, to give the whole acquisition back. It ends when Within has passed, but
// not before what the holder was promised without the recall.
type RecallRequest struct {
	Caller Caller
	Name   string
	Token  fence.Token
	Within time.Duration // from 0 to Bounds.MaxTTL
	By     string
	Reason string // at most MaxReason bytes
	To     ID     // the lease to which the holder may hand over; 0 for none
}

// Recall is a recalled hold, as its holder is told.
type Recall struct {
	Lease ID
	Token fence.Token
	// Remaining is counted from the receipt of the renewal or check. It is 0 in a push,
	// which only makes the client renew at once: the answer gives the time.
	Remaining time.Duration
	*machine.Recalled
}

// AbandonRequest ends requests, whether they wait or hold. It always succeeds.
type AbandonRequest struct {
	Caller   Caller
	Lease    ID // 0 for requests with leases of their own
	Requests []RequestID
	// EndLease also ends the lease, cleanly: no lock-delay.
	EndLease bool
	// Call, allowed with one request only, abandons the request only if this call
	// is its newest.
	Call uint64
	// CannotAcquire says that the policy lets the caller acquire nothing: an unknown
	// request need not be remembered, because its late acquisition is refused anyway.
	CannotAcquire bool
}

// ForceReleaseRequest breaks the hold with Token on a lock, or every hold when
// Token is 0.
type ForceReleaseRequest struct {
	Caller Caller
	Name   string
	Token  fence.Token
	By     string
}

// RevokeLeaseRequest ends a lease; its holds are lost.
type RevokeLeaseRequest struct {
	Caller Caller
	Lease  ID
	By     string
}

// KeepAliveRequest renews leases, and the leases made with acquisitions (named
// by request id) that have not been answered. Each lives for its TTL from now.
type KeepAliveRequest struct {
	Caller   Caller
	Leases   []ID
	Requests []RequestID
	// Recalls says that the client understands recalls: it relies on a recalled hold
	// for no longer than the answer allows. See refuseOldClient.
	Recalls bool
}

// KeptAlive answers a KeepAliveRequest, in the order asked.
type KeptAlive struct {
	Leases   []KeepAlive
	Requests []KeepWaiting
	// Recalls are the recalled holds of the leases, those of Requests included; nil
	// for none. A renewal promises no more for such a hold than its Remaining. All
	// of them are in each answer, also those whose grant the client has not heard
	// of yet: it must keep them until then.
	Recalls map[ID][]Recall
	Gone    int // how many of Leases have an Err
}

// KeepAlive is the answer to the renewal of one lease.
type KeepAlive struct {
	Lease ID
	TTL   time.Duration // counted from the receipt of the renewal; of a lease made with an acquisition that is recalled, at most what the recall leaves
	Err   error         // *Refusal when the lease is gone or another principal's; ErrOutcomeUnknown: ask again
	// Lost lists the holds that were lost last, at most 64: holds ended by anyone
	// but the client that has the live lease. LostCount counts all.
	Lost      []machine.Lost
	LostCount uint64
}

// KeepWaiting is the answer to the renewal of an acquisition's own lease.
type KeepWaiting struct {
	Request  RequestID
	Lease    ID // 0 when the request is not known
	TTL      time.Duration
	Waiting  bool  // it waits in its queues; otherwise it was granted
	Attached bool  // a call waits for the grant
	Err      error // *Refusal: REQUEST_ENDED, REQUEST_NOT_FOUND
}

// CheckTokenRequest asks whether a token belongs to a live hold on a lock.
type CheckTokenRequest struct {
	Name  string
	Token fence.Token
}

// LockRequest asks for one lock. It is no error if nobody holds, waits for or
// has declared the lock.
type LockRequest struct{ Name string }

// LeaseRequest asks for one lease.
type LeaseRequest struct{ Lease ID }

// DeclareRequest makes a lock exist without a holder.
type DeclareRequest struct {
	Caller Caller
	Name   string
}

// UndeclareRequest forgets a declared lock; its holds are lost.
type UndeclareRequest struct {
	Caller Caller
	Name   string
}

// ReleaseClockRequest releases a declared lock by its clock.
type ReleaseClockRequest struct {
	Caller Caller
	Name   string
	Clock  uint64
}

// LeaseInfo is a lease with what only the leader's clock knows.
type LeaseInfo struct {
	machine.Lease
	Remaining time.Duration // until the deadline, as of the reply
}

// LockInfo is a lock with what only the leader's clock knows.
type LockInfo struct {
	machine.Lock
	DelayRemaining time.Duration // of the longest lock-delay, or of the grace period; 0 for none
	// RecallRemaining has the time left of the recalled holders, by token; nil for
	// none.
	RecallRemaining map[fence.Token]time.Duration
}

// TokenCheck answers CheckToken.
type TokenCheck struct {
	Live    bool        // the token belongs to a live hold on the lock
	Current fence.Token // highest live token; 0 when nobody holds the lock
	Last    fence.Token // last token granted, when known
	Floor   fence.Token // lowest live token; 0 when nobody holds the lock
	Recall  *Recall     // of the hold; nil for none
}

// Explanation says why an acquisition waits. It accompanies WaitTimeoutError
// and refusals with ReasonLockHeld.
type Explanation struct {
	Obstacles []Obstacle
}

// Obstacle is what blocks one of the request's locks.
type Obstacle struct {
	machine.Obstacle
	DelayRemaining  time.Duration
	RecallRemaining map[fence.Token]time.Duration // as in LockInfo
}

// Bounds are what a manager accepts. The zero value of a field takes the
// default that DefaultBounds gives.
type Bounds struct {
	MinTTL, MaxTTL  time.Duration
	MaxLockDelay    time.Duration
	MaxNamesPerCall int
	MaxLeases       int // live leases
	MaxLocks        int // existing locks
	MaxWaiters      int // waiting acquisitions
	MaxPending      int // commands that wait for the log; see Manager.checkBacklog
}

// DefaultBounds are the bounds of a server started without flags.
func DefaultBounds() Bounds {
	return Bounds{
		MinTTL: 100 * time.Millisecond, MaxTTL: 24 * time.Hour,
		MaxLockDelay: time.Hour, MaxNamesPerCall: 64,
		MaxLeases: 2_000_000, MaxLocks: 2_000_000, MaxWaiters: 1_000_000,
		MaxPending: 100_000,
	}
}
