// Package replica is the durable lease.Log: hashicorp/raft over raft-wal with
// file snapshots. A single node is a cluster of one member; without a peer
// address it opens no port.
package replica

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// Replica is a lease.Log in a directory.
type Replica struct {
	cfg        Config
	dir        string
	nodeID     string        // this node's name
	self       raft.ServerID // its name and incarnation
	start      peer.Start    // this start of the node
	starts     *peer.Starts  // of the other members; nil without a peer port
	logger     *zap.Logger
	lock       *os.File
	disk       *logstore.Store
	raft       *raft.Raft
	endRaft    func() raft.Future // shuts raft down, once
	peers      *peer.Network
	transport  *transport // nil without a peer port
	fsm        *fsm
	newest     machine.Level // the highest level this build knows
	leadership chan lease.Leadership
	futures    chan inFlight
	late       atomic.Int32  // those of them without a future
	started    chan struct{} // closed once raft is set: raft's goroutines begin earlier
	closing    chan struct{}
	group      sync.WaitGroup // the goroutines of Open

	sums            sums         // of what this node has applied
	differing       atomic.Int64 // members whose state is not that of most voters
	failedSnapshots atomic.Int64
	transferring    atomic.Bool   // the leadership: nothing is confirmed meanwhile
	hastening       atomic.Bool   // see hasten
	stalled         atomic.Bool   // the disk stalls: this node does not act as leader
	hasLed          atomic.Bool   // since it was started
	suspects        chan struct{} // buffered, one: this node may have been removed
	members         sync.Mutex    // held while the membership is being changed
	saving          sync.Mutex    // held while identity.json is written
	proposing       sync.RWMutex  // held to propose, and by Close to end proposing

	touch func() error                         // writes to the disk, but not to the log
	save  func(file string, text []byte) error // writeFile, which tests replace

	mu        sync.Mutex
	touching  *touching // nil while there is no touch
	id        identity
	note      note
	err       error // why the log stopped
	closed    bool
	leader    leader                 // as this node knows it
	terms     []lease.Term           // see Terms
	leaving   chan<- struct{}        // see handingOver
	sought    string                 // the peer address of a member of another cluster that looks for this node
	reported  map[peer.Endpoint]bool // members of the old cluster that others have named
	news      chan struct{}          // closed and made anew when leader changes
	led       context.Context        // ends when another node leads, or none
	endLed    context.CancelFunc
	committed logstore.Configuration // the last one known to be committed
}

// configuration returns the latest one, which may not be committed yet.
func (r *Replica) configuration() logstore.Configuration { return r.disk.Members.Latest() }

// NodeID returns the name of this member.
func (r *Replica) NodeID() string { return r.nodeID }

// MemberID returns this member's name with its data directory's incarnation:
// the id that the members use.
func (r *Replica) MemberID() string { return string(r.self) }

// ClusterID returns the random id of the cluster; "" until a new cluster has
// had its first leader.
func (r *Replica) ClusterID() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.id.ClusterID
}

// begun reports whether this directory has had a history.
func (r *Replica) begun() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.id.Begun
}

// Restored returns the backup that this history began with; nil for none.
func (r *Replica) Restored() *lease.Restored {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.note.Restored
}

// AppliedIndex returns the index of the last applied log entry.
func (r *Replica) AppliedIndex() uint64 { return r.raft.AppliedIndex() }

// Term returns the term that this node is in, whoever leads.
func (r *Replica) Term() uint64 { return r.raft.CurrentTerm() }

// wait asks raft and waits for its answer. With a disk that fails, raft's
// goroutine may end and leave what it was asked without an answer: so wait
// ends with a log that has failed, too. It costs a goroutine.
func (r *Replica) wait(ask func() raft.Future) error {
	answer := make(chan error, 1)
	go func() { answer <- ask().Error() }()
	select {
	case err := <-answer:
		return err
	case <-r.closing:
	}
	if r.disk.Over() {
		return raft.ErrRaftShutdown
	}
	return <-answer
}

// Err implements lease.Log.
func (r *Replica) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// fail stops the log: from now on nothing is acknowledged. The process must be
// started again, once the problem is solved.
func (r *Replica) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil || r.closed {
		return
	}
	r.err = err
	select {
	case <-r.started:
		r.logger.Error("the log cannot go on: nothing is acknowledged from now on", zap.Error(err))
	default: // Open returns it
	}
	close(r.closing)
}

// Close implements lease.Log.
func (r *Replica) Close() error { return r.CloseWithin(closeWithin) }

// CloseWithin is Close, but waits for a hanging disk no longer than d.
func (r *Replica) CloseWithin(d time.Duration) error {
	until := time.Now().Add(d) // the process's clock
	r.proposing.Lock()         // no proposal is between checking closed and handing over
	r.mu.Lock()
	if r.closed {
		r.mu.Unlock()
		r.proposing.Unlock()
		return nil
	}
	r.closed = true
	if r.err == nil {
		close(r.closing)
	}
	r.mu.Unlock()
	close(r.futures)
	r.proposing.Unlock()
	r.peers.Cancel()
	// Raft answers what it was given only while it runs: what it has not looked
	// at when it is shut down would never be answered.
	ended := make(chan struct{})
	go func() {
		r.group.Wait()
		close(ended)
	}()
	r.await(ended, until)
	r.peers.Stop()
	over := make(chan struct{})
	var err error
	go func() { // it does the rest, because a disk may answer after all
		defer close(over)
		err = r.endRaft().Error()
		<-ended
		r.setLeader(func(l *leader) { *l = leader{} })
		r.endLed()
		r.closePeers()
		err = errors.Join(err, r.held(), r.disk.Close(), r.lock.Close())
	}()
	if !r.await(over, until) {
		return errors.New("the disk did not answer: the log could not be closed")
	}
	return err
}

// await waits until something has ended, but not after until, and no longer
// than a write takes on a disk that counts as hanging.
func (r *Replica) await(ended <-chan struct{}, until time.Time) bool {
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for time.Now().Before(until) && r.disk.Writing() < r.stallAfter() {
		select {
		case <-ended:
			return true
		case <-look.C:
		}
	}
	select {
	case <-ended:
		return true
	default:
		return false
	}
}

// closeWithin bounds how long Close waits for a disk.
const closeWithin = 5 * time.Second

func (r *Replica) closePeers() {
	if r.transport != nil {
		r.transport.Close()
	}
	r.peers.Close()
}
