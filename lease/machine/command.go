package machine

import "github.com/distlock/distlock/fence"

// LeaseID names a lease. The machine mints ids from a counter that only rises,
// so an id is never reused and serves as the lease's incarnation too.
type LeaseID uint64

// RequestID names one acquisition, so that a retry finds the first attempt.
//
//   - Under a lease of the client's (Acquire.Lease != 0) ids below
//     RandomRequest are sequence numbers: every request carries the lowest
//     one still open and the machine refuses lower ones (RIFL, SOSP 2015).
//   - Ids from RandomRequest on are random, for a lease that several clients
//     share; they are remembered after their end, bounded in count and until
//     Forget.
//   - With a lease of its own (Acquire.Lease == 0) the id is random and is
//     remembered after its end, bounded in count and until Forget.
//   - An id with the top bit set was made up by the server for a caller that
//     gave none. It is unique but not remembered.
type RequestID uint64

// RandomRequest is the lowest id under a lease that is not a sequence number.
const RandomRequest RequestID = 1 << 62

// AnonymousRequest is the bit that marks a request id made by the server.
const AnonymousRequest RequestID = 1 << 63

// Duration is a span of time in nanoseconds. The machine stores durations for
// the manager, which runs the timers; it never measures one.
type Duration int64

// Mode says whether a hold is exclusive or shared.
type Mode uint8

// The modes of a hold.
const (
	Exclusive Mode = 1 + iota
	Shared
)

// Meta is one key and value of a lease's or an acquisition's metadata.
// Metadata is kept sorted by key, so that equal metadata is equal bytes.
type Meta struct{ Key, Value string }

// Command is one change to the machine. The set is closed. Those that a client
// causes have a Caller.
type Command interface{ caller() *Caller }

// GrantLease makes a lease. A retry with the same non-zero Request finds the
// lease made by the first attempt.
type GrantLease struct {
	Caller
	Request  RequestID // random, 0 for none
	TTL      Duration
	Owner    string
	Metadata []Meta
}

// RevokeLease ends a lease at the request of By; its holds are lost.
// Revoking a lease that is remembered as revoked succeeds again.
type RevokeLease struct {
	Caller
	Lease LeaseID
	By    string
}

// ExpireLeases ends every named lease whose time ran out at the leader of
// Term. It does nothing when the batch is applied in another term: then a
// newer leader owns the clocks. Leases already gone are passed over.
type ExpireLeases struct {
	Leases []LeaseID
	Term   uint64
}

// Mark records, at the leader of Term, the time left of leases that were not
// renewed for a while, of lock-delays and of recalls. It does nothing when the batch is
// applied in another term. (Level 3.)
type Mark struct {
	Leases []LeaseMark
	Delays []DelayMark
	// Recalls are marked from level 6 on.
	Recalls []RecallMark
	Term    uint64
}

// LeaseMark is the time that was left of a lease.
type LeaseMark struct {
	Lease LeaseID
	Left  Duration
}

// DelayMark is the time that was left of a lock-delay.
type DelayMark struct {
	Name  string
	Delay uint64
	Left  Duration
}

// RecallMark is the time that was left of a recall.
type RecallMark struct {
	Token  fence.Token
	Recall uint64
	Left   Duration
}

// Clear removes the marks of leases that are renewed. (Level 3.)
type Clear struct{ Leases []LeaseID }

// Acquire asks for one or several locks, granted all at once or not at all.
// Names are sorted and free of duplicates.
type Acquire struct {
	Caller
	Lease      LeaseID // 0: make a lease of its own from TTL, Owner and Metadata
	Request    RequestID
	LowestOpen RequestID // only with Lease and a sequence number; 0 otherwise
	Names      []string
	Mode       Mode
	Limit      uint32 // Shared only: at most this many at once; 0 for no limit
	Wait       bool   // join the queues; otherwise be refused at once
	Permits    uint32 // how many of Limit it takes on each lock; 0 means 1 (level 6)
	LockDelay  Duration
	Actor      string // thread of work for deadlock detection; "" assumes nothing
	Metadata   []Meta // of the acquisition, shown to the waiters behind it
	TTL        Duration
	Owner      string
	// Declared marks the original protocol's acquire: every name must be
	// declared.
	Declared bool
}

// Abandon ends a request in any state: a waiter leaves its queues, a grant is
// undone as a clean release, and a later Acquire with this id is refused. It
// always succeeds.
type Abandon struct {
	Caller
	Lease   LeaseID // 0 for a request with a lease of its own
	Request RequestID
}

// AbandonAll is Abandon of several requests. With EndLease it also ends the
// lease: its holds are released, without lock-delay, and its waiters leave. A
// lease that is gone is skipped. (Level 2.)
type AbandonAll struct {
	Caller
	Lease    LeaseID
	Requests []RequestID
	EndLease bool
}

// EndWait takes a waiter out of its queues, and ends its request. If the
// request was granted, nothing changes and the result is the grant. (Level 2.)
type EndWait struct {
	Caller
	Lease   LeaseID // 0 for a request with a lease of its own
	Request RequestID
}

// Release gives a hold back cleanly. Lease 0 means whichever lease holds it, and
// needs a Name. Name, when not empty, must be one of the hold's locks. All locks of the
// acquisition are released together; a lease of its own ends with it.
type Release struct {
	Caller
	Lease LeaseID
	Name  string
	Token fence.Token
	// Request, only with Lease, is the request id of the grant: a repeat is then
	// answered correctly, however much has ended since. 0: none. (Level 2.)
	Request RequestID
}

// HandOver is a Release that grants a waiter of the lease To in the same step,
// past those ahead of it. If that cannot be, nothing is released. (Level 6.)
type HandOver struct {
	Release
	To LeaseID
	// Waiters are the requests of To for which a call waits, in the order in which
	// they are tried.
	Waiters []RequestID
}

// SetMetadata replaces the metadata of a hold. Only who may use its lease may do
// that. (Level 6.)
type SetMetadata struct {
	Caller
	Lease    LeaseID // 0: whichever lease holds the token
	Name     string  // when not empty, one of the hold's locks
	Token    fence.Token
	Metadata []Meta
	// Replaces is the revision of the metadata that it replaces: what the last
	// SetMetadata answered, 0 for the metadata of the grant. So a late repeat never
	// undoes a newer change.
	Replaces uint64
}

// Recall asks the holder with Token on Name, or every holder when Token is 0, to
// give the whole acquisition back. The manager ends the hold by EndRecall when
// the time is over. A second recall replaces the first; it may only shorten the
// time. (Level 6.)
type Recall struct {
	Caller
	Name   string
	Token  fence.Token
	Within Duration
	By     string
	Reason string
	To     LeaseID // to whom the holder may hand over; 0 for nobody in particular
}

// EndRecall ends a hold that was not given back in time; it is lost. It does
// nothing if the hold has another recall by now, or when it is applied in another
// term: then a newer leader owns the clocks. (Level 6.)
type EndRecall struct {
	Token  fence.Token
	Recall uint64 // Recalled.ID
	Term   uint64
}

// ForceRelease breaks the hold with Token on Name, or every hold on Name when
// Token is 0. The holds are lost: lock-delay applies.
type ForceRelease struct {
	Caller
	Name  string
	Token fence.Token
	By    string
}

// EndDelay ends one lock-delay. The manager proposes it when the delay's time
// has passed; an unknown delay is passed over.
type EndDelay struct {
	Name  string
	Delay uint64
}

// Declare makes a lock exist without a holder, with clock 0.
type Declare struct {
	Caller
	Name string
}

// Undeclare forgets a declared lock and its clock; its holds are lost.
type Undeclare struct {
	Caller
	Name string
}

// ReleaseClock is the original protocol's release: by clock, of a declared
// lock, successful also when the hold has expired.
type ReleaseClock struct {
	Caller
	Name  string
	Clock uint64
}

// Forget drops what is remembered of requests, leases and holds that ended at
// or before revision Through.
type Forget struct{ Through uint64 }

// Grace records how much is left of the grace period after a restore; with 0 it
// is over, and waiters are granted. (Level 8.)
type Grace struct{ Left Duration }

// The manager's own commands have no caller.

func (*ExpireLeases) caller() *Caller { return nil }
func (*Mark) caller() *Caller         { return nil }
func (*Clear) caller() *Caller        { return nil }
func (*EndRecall) caller() *Caller    { return nil }
func (*EndDelay) caller() *Caller     { return nil }
func (*Forget) caller() *Caller       { return nil }
func (*Grace) caller() *Caller        { return nil }

// Batch is what one log entry carries.
type Batch struct {
	// Stamp is the proposer's wall clock in nanoseconds since 1970. It is
	// for display only: no decision rests on it.
	Stamp int64
	// Term is the log entry's own term. The log fills it in when it applies
	// the entry; it is not part of the encoding.
	Term     uint64
	Commands []Command
}
