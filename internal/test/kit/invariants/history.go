// Package invariants verifies distlock's invariants against a recorded history. The simulation and
// the end-to-end tests record the history. Each violation names the invariant and the events
// that contradict each other.
package invariants

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// Kind is the type of an event. It determines which of the event's fields are set.
type Kind uint8

// Events that clients observe.
const (
	Asked      Kind = 1 + iota // an acquisition is sent for the first time: Request, Sent, Forever, Limit, Permits
	Acquired                   // the grant is acknowledged: Request, Lease, Token, Locks, Sent
	Refused                    // the acquisition is definitely refused: Request
	Canceling                  // the client gives up on the acquisition: Request
	Canceled                   // the abandonment is acknowledged: Request
	Gone                       // client Who exited, so its requests need no response
	Releasing                  // a release is sent for the first time: Token
	Released                   // a release is acknowledged: Token
	Revoked                    // a revocation is acknowledged: Lease
	Renewed                    // a renewal sent at Sent is acknowledged: Lease, TTL
	Promised                   // a renewal sent at Sent guarantees the hold with Token for TTL
	Believes                   // Who considers Locks held with Token, at most until Until
	Doubts                     // Who stops considering Token held
	Wrote                      // a guarded resource accepted a write: Locks[0], Token, Floor
	Read                       // a linearizable read that started at Sent: Locks[0], Holders
	Progressed                 // a request that Who sent at Sent was served
	SawSlots                   // a grant or a read shows Slots for Token on Locks, which it holds with Limit and Permits
	Selected                   // the operator's command By aims at Lease, or only at its hold with Token
)

// Changes to the store. Each is recorded once, in commit order.
const (
	LeaseMade  Kind = 64 + iota // Lease, TTL, and Request for an implicit lease
	Touched                     // the leader restarted the TTL of Lease, or of Request's implicit lease (on a renewal, a retry, or a waiter leaving)
	LeaseEnded                  // Lease, Cause
	Queued                      // Request waits for Locks
	Granted                     // Request, Lease, Token, Locks, Slots, AtMost, AtLeast
	Left                        // Request left its queues without a grant
	HoldEnded                   // Token, Cause, Unused
	Reopened                    // the minimum hold time of Locks ended; Cause is ByOthers after a break, and Cleanly if the grant with Token was unused
	Closed                      // operator Owner closed Locks[0], or its one slot in Slots or Devices, for AtLeast
	Opened                      // that closure ended; Cause is set only if an operator opened or replaced it
)

// Events in the cluster and its environment.
const (
	Applied    Kind = 128 + iota // replica Who has state Hash at Index
	Disturbed                    // the leader may restart its lease timers at this point
	Healed                       // the last fault has ended
	Leaderless                   // no leader can commit at this point
	Noted                        // Cause is a note for the reader
	Slowed                       // commits may be slow until Until
	Served                       // a call of Request, which reached the leader at Sent, has ended: Wait or Forever, Cause
)

// The reasons why a hold, lease or wait ends.
const (
	Expired  = "expired"
	Recalled = "recalled"  // not released before the recall deadline
	Overdue  = "overdue"   // held for its maximum hold time
	ByOthers = "by others" // revoked, force-released or deleted: deliberate and immediate
	Cleanly  = "released"
	Replaced = "replaced" // a replacing request was overtaken by a newer request
)

// Disconnected is the cause of a call that ended without a response.
const Disconnected = "disconnected"

// Event is one entry in a history.
type Event struct {
	At   time.Duration // on the single reference clock
	Kind Kind
	Who  int // the client or node

	Request uint64
	Lease   uint64
	Token   uint64
	Floor   uint64
	Locks   []string
	Floors  []uint64 // of a grant, by lock
	Slots   [][]int  // by lock
	Shared  bool
	Forever bool // the wait has no time limit
	Limit   int  // of a shared hold; 0 for none
	Permits int  // the share of Limit that the hold uses; 0 means 1
	Handed  bool // the grant comes from a handover, so it may skip the queue
	Waited  bool // the grant went to a waiter
	Unused  bool // the hold ended because its grant reached nobody or started no work
	// Replacing means that the request has joined its queues at the front or, for Served, that it has asked to.
	Replacing bool
	Resumes   uint64 // the expired request whose age a replacing request takes
	Owner     string // of a grant or a closure
	TTL       time.Duration
	AtMost    time.Duration // the maximum hold time; 0 for none
	AtLeast   time.Duration // the minimum hold time; 0 for none
	Wait      time.Duration // a call's wait limit
	Sent      time.Duration
	Until     time.Duration
	Cause     string
	By        string   // the operator's command that selected or ended it, or the owner that replaced it
	Holders   []uint64 // tokens
	Devices   []string // the slot names that a request lists, a grant has, or a closure closes
	Index     uint64
	Hash      uint64
}

// History holds the recorded events and the limits that the invariants depend on.
type History struct {
	// Rate is how much faster or slower than the reference clock a server's clock may run:
	// 0.01 means 1%.
	Rate float64
	// Lag is how late an expiry may be in the absence of faults: one tick of the timer wheel
	// plus the commits that it may wait for.
	Lag time.Duration
	// Heal is the longest allowed time from the end of the last fault to progress: two
	// elections plus one TTL.
	Heal time.Duration
	// Postponement is how long a server waits for the second call of a postponed revocation.
	Postponement time.Duration
	// End is when the recording ended.
	End time.Duration

	mu     sync.Mutex
	events []Event
}

// Add records an event. It is safe for concurrent use. Events with the same time keep the
// order in which they were added.
func (h *History) Add(e Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, e)
}

// Events returns the events in the order in which they were added. The caller must not modify them.
func (h *History) Events() []Event {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clip(h.events)
}

var kindNames = map[Kind]string{
	Asked: "asked", Acquired: "acquired", Refused: "refused", Canceling: "canceling", Canceled: "canceled", Gone: "gone",
	Releasing: "releasing", Released: "released", Revoked: "revoked", Renewed: "renewed", Promised: "promised", Believes: "believes",
	Doubts: "doubts", Wrote: "wrote", Read: "read", Progressed: "progressed", SawSlots: "saw slots", Selected: "selected",
	LeaseMade: "lease made", Touched: "touched", LeaseEnded: "lease ended", Queued: "queued", Granted: "granted",
	Left: "left", HoldEnded: "hold ended", Reopened: "reopened", Closed: "closed", Opened: "opened",
	Applied: "applied", Disturbed: "disturbed", Healed: "healed", Leaderless: "leaderless", Noted: "NOTE", Slowed: "slowed", Served: "served",
}

// String shows the fields that are set.
func (e Event) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v %s", e.At, kindNames[e.Kind])
	show := func(name string, v any, set bool) {
		if set {
			fmt.Fprintf(&b, " %s=%v", name, v)
		}
	}
	show("who", e.Who, true)
	show("request", e.Request, e.Request != 0)
	show("lease", e.Lease, e.Lease != 0)
	show("token", e.Token, e.Token != 0)
	show("floor", e.Floor, e.Floor != 0)
	show("locks", e.Locks, e.Locks != nil)
	show("floors", e.Floors, e.Floors != nil)
	show("slots", e.Slots, e.Slots != nil)
	show("shared", e.Shared, e.Shared)
	show("forever", e.Forever, e.Forever)
	show("limit", e.Limit, e.Limit != 0)
	show("permits", e.Permits, e.Permits != 0)
	show("handed", e.Handed, e.Handed)
	show("waited", e.Waited, e.Waited)
	show("unused", e.Unused, e.Unused)
	show("ttl", e.TTL, e.TTL != 0)
	show("at most", e.AtMost, e.AtMost != 0)
	show("at least", e.AtLeast, e.AtLeast != 0)
	show("wait", e.Wait, e.Wait > 0)
	show("sent", e.Sent, e.Sent != 0)
	show("until", e.Until, e.Until != 0)
	show("cause", e.Cause, e.Cause != "")
	show("by", e.By, e.By != "")
	show("holders", e.Holders, e.Holders != nil)
	show("index", e.Index, e.Index != 0)
	show("hash", e.Hash, e.Hash != 0)
	return b.String()
}

// Violation is a violation of an invariant.
type Violation struct {
	Invariant string // "I1" to "I17"
	At        time.Duration
	Msg       string
}

func (v Violation) String() string { return fmt.Sprintf("%s at %v: %s", v.Invariant, v.At, v.Msg) }

// Invariants lists every invariant with its checker.
var Invariants = []struct {
	Name, Promise string
	Check         func(*History) []Violation
}{
	{"I1", "accepted tokens never decrease; locally valid windows of an exclusive lock never overlap", ExclusionHolds},
	{"I2", "tokens strictly increase, per lock and store-wide", TokensRise},
	{"I3", "nothing acknowledged is lost; a request has one outcome", NothingIsLost},
	{"I4", "no lease or hold ends before the send time of its last acknowledged renewal plus the TTL that it promised", NoLeaseEndsEarly},
	{"I5", "expiry is late by at most one tick plus its commits", NoLeaseEndsLate},
	{"I6", "waiters are served in order; each gets a definite response; a canceled waiter is never granted", QueuesAreFair},
	{"I7", "replicas are identical at equal index", ReplicasAgree},
	{"I8", "the service makes progress after the faults end", FaultsHeal},
	{"I9", "a hold is overdue no earlier than its maximum hold time, and each interruption extends it by at most one step", HoldsEndOnTime},
	{"I10", "a hold has one slot per permit, which no other hold has and which never changes", SlotsAreUnique},
	{"I11", "a lock stays closed for its minimum hold time unless it is broken, and each interruption adds at most one step", MinHoldsAreKept},
	{"I12", "an abandoned grant leaves its locks open, and a used grant never does", UnusedGrantsOpenTheirLocks},
	{"I13", "an operator's command ends only what it selected, and causes no grant to a lease that it selected", CommandsHarmOnlyTargets},
	{"I14", "nothing that is closed is granted; a closure lasts its time unless it is opened or replaced", ClosuresAreKept},
	{"I15", "no replacing request is granted after a newer conflicting one; an overtaken client learns who replaced it", NewestReplacementWins},
	{"I16", "a grant has the first named slots of its list that are free, open and unclaimed", DevicesAreAssignedInOrder},
	{"I17", "a waiter keeps its queue position until its wait limit; a disconnected one gains no time beyond that limit or its lease", WaitLimitsAreKept},
}

// All runs every checker.
func All(h *History) []Violation {
	var list []Violation
	for _, i := range Invariants {
		list = append(list, i.Check(h)...)
	}
	return list
}

// collector gathers violations of one invariant.
type collector struct {
	name string
	list []Violation
}

func (c *collector) add(at time.Duration, format string, args ...any) {
	const most = 10 // the first few are enough
	if len(c.list) < most {
		c.list = append(c.list, Violation{c.name, at, fmt.Sprintf(format, args...)})
	}
}
