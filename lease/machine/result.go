package machine

import "github.com/distlock/distlock/fence"

// Outcome is the effect of a batch: one result per command, by position, and
// the events, in order.
type Outcome struct {
	Results []Result
	Events  []Event
	Counts  Counts // after the batch
	Term    uint64 // of the batch's log entry
}

// Result answers one command. Refusal is nil when the command was done.
type Result struct {
	Refusal *Refusal
	// Lease is set by GrantLease, and by Acquire (its own lease or the one
	// named), granted or waiting.
	Lease LeaseID
	// Hold is set by an Acquire that is granted, at once or by an earlier
	// attempt with the same request id. Nil while it waits.
	Hold *Hold
	// Revision is set by SetMetadata: of the hold's metadata now.
	Revision uint64
	// Waiting is true for an Acquire that has a place in its queues.
	Waiting bool
	// Broke is true for a command that has ended what another principal had.
	Broke bool
	// BrokenLocks are those of the holds and waits that it has ended, and of the holds that
	// it has recalled. There may be none, and one may be there twice.
	BrokenLocks []string
}

// Hold is an acquisition that has its locks.
type Hold struct {
	Lease   LeaseID
	Request RequestID
	Token   fence.Token
	Mode    Mode
	Permits uint32 // how many of the limit it takes; 1 where nothing was said
	Since   int64  // wall clock stamp of the grant, for display
	Locks   []HeldLock
}

// HeldLock is one lock of a grant with the floor it had at that moment.
type HeldLock struct {
	Name  string
	Floor fence.Token
	Clock uint64 // of a declared lock; 0 otherwise
}

// Reason is the machine-readable cause of a refusal, the same word in every
// package and on the wire.
type Reason string

// The reasons for which the machine refuses a command.
const (
	ReasonLeaseNotFound     Reason = "LEASE_NOT_FOUND"    // never existed, or forgotten
	ReasonLeaseEnded        Reason = "LEASE_ENDED"        // Refusal.Ended says why
	ReasonRequestEnded      Reason = "REQUEST_ENDED"      // a late duplicate of a request that has ended
	ReasonRequestNotFound   Reason = "REQUEST_NOT_FOUND"  // never came, or is forgotten
	ReasonRequestMismatch   Reason = "REQUEST_MISMATCH"   // the id was used for a different request
	ReasonLockHeld          Reason = "LOCK_HELD"          // not free, and the caller would not wait; Refusal.Explain
	ReasonLimitDisagrees    Reason = "LIMIT_DISAGREES"    // Refusal.Limit is the lock's, Refusal.Asked the request's
	ReasonDeadlock          Reason = "DEADLOCK"           // Refusal.Circle
	ReasonDeadlockUnknown   Reason = "DEADLOCK_UNKNOWN"   // too many acquisitions wait for each other to find out
	ReasonNotHeld           Reason = "NOT_HELD"           // Refusal.Ended says why when remembered
	ReasonLockNotDeclared   Reason = "LOCK_NOT_DECLARED"  // the original's protocol only
	ReasonLockDeclared      Reason = "LOCK_DECLARED"      // declared twice
	ReasonClockDisagrees    Reason = "CLOCK_DISAGREES"    // Refusal.Clock is the lock's, Refusal.AskedClock the request's
	ReasonRevisionDisagrees Reason = "REVISION_DISAGREES" // of metadata: Refusal.Clock is the hold's, Refusal.AskedClock the request's
	ReasonNotWaiting        Reason = "NOT_WAITING"        // a hold was to be handed over to a lease for which no call waits
	ReasonWaiterAway        Reason = "WAITER_AWAY"        // the same, and the lease has a place in the queue: try again soon
	ReasonTokensExhausted   Reason = "TOKENS_EXHAUSTED"   // the counter reached 2^53
	ReasonNotOwner          Reason = "NOT_OWNER"          // the lease belongs to another principal
	ReasonExhausted         Reason = "RESOURCE_EXHAUSTED" // a cap of the caller's is reached: Refusal.Limit of Refusal.Field
	ReasonInvalid           Reason = "INVALID_ARGUMENT"   // Refusal.Field; validation upstream already refuses these
)

// Refusal is a refused command; it changed nothing. It is an error.
type Refusal struct {
	Reason       Reason
	Name         string      // the lock concerned, if one
	Lease        LeaseID     // the lease concerned, if one
	Token        fence.Token // the token concerned, if one
	Ended        *Ended      // why a lease or hold is gone, when remembered
	Current      fence.Token // highest token live on Name now; 0 when free
	Last         fence.Token // last token granted on Name, when known
	GrantedSince bool        // whether Name was granted to anyone after Token
	Limit        uint32
	Asked        uint32
	Clock        uint64 // of a declared lock, or the revision of a hold's metadata
	AskedClock   uint64
	ExpiresAt    int64      // of a declared lock that is held, for display
	Field        string     // of the request; "force" where the caller may override others on some locks, and not on all
	Explain      []Obstacle // why a request would have to wait
	Circle       []Link     // the deadlock, link by link, ending where it began
}

// EndCause says how a lease or a hold ended.
type EndCause uint8

// The causes of an end. Released is clean; all others are losses.
const (
	EndReleased EndCause = 1 + iota
	EndExpired
	EndRevoked
	EndForceReleased
	EndUndeclared
	EndRecalled // not given back in time
)

// Ended remembers the end of a lease or hold.
type Ended struct {
	Cause    EndCause
	By       string // who revoked, force-released or recalled, in the caller's own words
	Reason   string // of a recall
	At       int64  // wall clock stamp, for display
	Revision uint64
	// Principal is whose it was. It is not kept with a lease's losses, which are
	// the lease's.
	Principal string
	// ByPrincipal is the principal whose command was the end; "" for an expiry,
	// and below level 5.
	ByPrincipal string
}

// Obstacle is what blocks a request at one of its locks.
type Obstacle struct {
	Name     string
	Position int      // place in the lock's queue, 1 is the head; 0 when not queued
	Ahead    []Waiter // at most MaxExplained of those ahead
	Holders  []Holder // at most MaxExplained
	Delays   []Delay  // at most MaxExplained, the latest
	Limit    uint32
	// HolderCount counts all holders, also those left out of Holders.
	HolderCount int
	Grace       Duration // of the grace period, if it keeps the lock from being granted: what was left when last recorded
}

// MaxExplained bounds the holders, waiters and lock-delays listed in one
// explanation.
const MaxExplained = 16

// Link is one step of a deadlock: Actor, through its request, waits on Name
// for the next link's actor.
type Link struct {
	Actor string
	Name  string
	Lease LeaseID
}

// Holder is one hold on a lock, for display.
type Holder struct {
	Lease     LeaseID
	Owner     string
	Principal string // of the lease
	Request   RequestID
	Token     fence.Token
	Floor     fence.Token
	Mode      Mode
	Since     int64 // stamp of the grant: nanoseconds since 1970 by the leader's clock, for display
	LockDelay Duration
	Actor     string
	Metadata  []Meta // of the acquisition
	// MetadataRevision is what SetMetadata answered last; 0 for the metadata of
	// the grant.
	MetadataRevision uint64
	Permits          uint32      // of the limit
	HandedOverBy     fence.Token // the hold that was handed over to this one; 0 for none
	Recall           *Recalled   // nil for none
}

// Recalled is the recall of a hold. Nobody may change it.
type Recalled struct {
	ID          uint64 // the revision of its event
	Within      Duration
	By          string // who asks, in the caller's own words
	ByPrincipal string
	Reason      string
	To          LeaseID  // to whom the holder may hand over; 0 for nobody in particular
	Left        Duration // the time left at its last mark; 0 for no mark
}

// Waiter is one place in a lock's queue.
type Waiter struct {
	Lease     LeaseID
	Owner     string
	Principal string // of the lease
	Request   RequestID
	Mode      Mode
	Limit     uint32
	Permits   uint32 // of the limit
	Since     int64  // stamp of when it joined the queue
	Actor     string
	Metadata  []Meta
}

// Delay is a lock-delay that has not ended.
type Delay struct {
	ID       uint64
	Duration Duration
	Since    int64    // stamp of its beginning
	Left     Duration // the time left at its last mark; 0 for no mark
}

// Lock is the state of one lock.
type Lock struct {
	Name     string
	Holders  []Holder // in token order, at most MaxListed
	Waiters  []Waiter // in queue order, at most MaxListed
	Delays   []Delay  // at most MaxListed, the latest
	Limit    uint32   // of its shared holders and waiters; 0 for none
	Declared bool
	Created  uint64 // revision at which it was declared; 0 when that was below level 4
	Clock    uint64 // of a declared lock
	// ExpiresAt is the grant stamp plus TTL of the last grant of a declared
	// lock, in nanoseconds since 1970, for display in the original's protocol.
	ExpiresAt int64
	Last      fence.Token // last token granted, when known
	// HolderCount and WaiterCount count all, also those not listed.
	HolderCount, WaiterCount int
	Permits                  uint32 // how many of the limit all holders take together; 0 without a limit
	// Grace is what was left of the grace period when last recorded; 0 when it does
	// not keep the lock from being granted.
	Grace Duration
}

// Party is a holder or a waiter of a lock; a waiter has no token.
type Party struct {
	Lease            LeaseID
	Token            fence.Token
	Owner, Principal string
}

// MaxListed bounds the holders and waiters listed with a lock.
const MaxListed = 100

// Lease is the state of one lease.
type Lease struct {
	ID       LeaseID
	TTL      Duration
	Owner    string
	Metadata []Meta
	Since    int64     // stamp of its grant
	Own      bool      // made with an acquisition, ends with it
	Request  RequestID // of the GrantLease or Acquire that made it
	Holds    []Hold    // in token order
	Waits    []Wait    // in order of request
	// Principal is who made it, and to whom it belongs; "" for a lease that
	// anybody may use.
	Principal string
}

// Wait is an acquisition that has a place in its queues.
type Wait struct {
	Request RequestID
	Names   []string
	Mode    Mode
	Since   int64 // stamp of when it joined its queues
}

// Lost is a hold under a live lease that ended without the word of the lease's
// client.
type Lost struct {
	Token fence.Token
	Ended Ended
}

// EventKind says what an event reports.
type EventKind uint8

// The kinds of events.
const (
	EventLeaseGranted EventKind = 1 + iota
	EventLeaseEnded             // Cause, By
	EventQueued                 // an acquisition joined its queues
	EventGranted                // Token, Locks
	EventHoldEnded              // Token, Locks, Cause, By
	EventAbandoned              // a waiter left its queues: abandoned, or its lease ended (Cause)
	EventDelayStarted           // Name in Locks[0], Delay
	EventDelayEnded             // Name in Locks[0], Delay
	EventDeclared               // Name in Locks[0]
	EventUndeclared             // Name in Locks[0]
	EventChanged                // Token, Locks: the hold has other metadata
	EventRecalled               // Token, Locks, Recall
)

// Event reports one thing that happened. Locks is shared and never changed. The
// ring for watchers has thousands of events, so the small fields stand
// together.
type Event struct {
	Revision uint64 // store-wide, rises by one with every event
	Kind     EventKind
	Mode     Mode
	Cause    EndCause
	Own      bool // the lease was made with an acquisition
	// Elsewhere: a hold was released by its token alone, or by another principal,
	// not by the client of its lease; or a lease was ended by another principal.
	// For an own lease, the event of the lease's end says so.
	Elsewhere bool
	Lease     LeaseID
	Request   RequestID
	Owner     string
	Token     fence.Token
	Locks     []HeldLock
	By        string
	TTL       Duration  // EventLeaseGranted
	Delay     *Delay    // EventDelayStarted, EventDelayEnded
	Recall    *Recalled // EventRecalled, and an end with the cause EndRecalled
	Stamp     int64
	Principal string      // of the lease
	HandedBy  fence.Token // EventGranted: the hold that was handed over to this one; 0 for none
	// ByPrincipal is the principal whose command ended, declared or undeclared
	// something; "" for an expiry, and below level 5.
	ByPrincipal string
}

// Counts are the sizes of the machine's tables.
type Counts struct {
	Leases, Locks, Waiters, Holds, Remembered int

	Marks int // of leases
}
