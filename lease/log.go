package lease

import (
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// Log is the ordered sequence of batches that every replica applies, in the
// same order, to its Store. The manager is its only proposer on a node.
//
// A Log owns the apply goroutine. It calls Store.Apply for every committed batch, whichever
// node proposed it.
type Log interface {
	// Propose submits one batch, and must not block: renewals would wait too. done is called exactly once, on
	// one of the log's goroutines, and must not block. It receives the outcome once the batch
	// is committed (on disk, on a quorum) and applied, ErrNotLeader if the batch definitely
	// was not appended, or ErrOutcomeUnknown if leadership was lost or the log failed while
	// the batch was in flight. One proposer's batches are applied in the order proposed. The
	// log must not retain batch.Commands after done, because the caller reuses the array.
	Propose(batch machine.Batch, done func(machine.Outcome, error))

	// Confirm calls done(nil) once it is certain that this node was still the leader of term
	// after Confirm was called, and done(ErrNotLeader) otherwise. A single member confirms
	// immediately, on the caller's goroutine. done must not block.
	Confirm(term uint64, done func(error))

	// Leadership reports the current state and then each change. A gain is reported only after
	// everything before its term has been applied. A loss may be omitted if a gain in another
	// term follows it. The channel is closed when the log is closed or fails permanently; Err
	// tells which.
	Leadership() <-chan Leadership

	// Err returns why the log stopped. It is nil while the log runs and after a clean Close.
	Err() error

	// Close stops the log. Batches in flight end with ErrOutcomeUnknown.
	Close() error
}

// Leadership says whether this node may serve, and where the leader is.
type Leadership struct {
	Leader bool
	Term   uint64
	// Hint is the client address of the leader when another node leads and
	// its address is known.
	Hint string
	// Leaving is set when leadership is reported again because it is about to be transferred.
	// The manager sends on the channel, which has a buffer of one, once it has logged the
	// remaining times of leases that were not renewed recently. If the transfer does not
	// happen, leadership is reported once more without Leaving. If leadership is lost and
	// regained in the meantime, it is reported with the same channel.
	Leaving chan<- struct{}
}

// RenewalLanes is how many of the connections that forward calls to the leader carry renewals. They are numbered first.
const RenewalLanes = 2

// Member is one node of the cluster that keeps the log.
type Member struct {
	ID            string
	Incarnation   string // identifies its data directory; "" if the earliest builds created it
	PeerAddress   string
	ClientAddress string // "" while the member is unreachable
	Role          string // RoleVoter or RoleLearner
	Leader        bool
	Healthy       bool // reachable and caught up
	AppliedIndex  uint64
	Version       string // its build version; "" while the member is unreachable
	Policy        string // its policy's hash; "" without a policy
	// SyncTime is how long its disk took for the latest sync, or has taken for the one in progress
	// if that is longer. It is 0 while the member is unreachable.
	SyncTime time.Duration
	// Settings holds, by flag name, what should be equal on all members. It is empty while the member
	// is unreachable.
	Settings map[string]Setting
	Trouble  string // why this node cannot reach it; "" if it can
}

// Setting is the value of a member's setting, or the digest of the file that it names.
type Setting struct {
	Value string // anyone may see it
	// Digest is for members only, because a digest of the token file would let a client test guesses offline.
	Digest string
}

// Term is a cluster term and its leader.
type Term struct {
	Term   uint64
	Leader string    // its ID
	SeenAt time.Time // when the reporting node learned of the leader
}

// Restored describes the origin of a restored or recovered history. Logs store it with these
// JSON names.
type Restored struct {
	At          time.Time   `json:"at"`
	ClusterID   string      `json:"clusterId"`   // the cluster that was backed up
	BackupAt    time.Time   `json:"backupAt"`    // zero if recovered from a member's data directory
	TokensAbove fence.Token `json:"tokensAbove"` // every token of this history is above it
}

// A voter counts toward the quorum; a learner only replicates the log.
const (
	RoleVoter   = "voter"
	RoleLearner = "learner"
)
