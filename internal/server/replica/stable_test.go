package replica

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// unwritable is a disk that, once armed, signals each write of a term or vote, waits, and then fails it.
type unwritable struct {
	armed   atomic.Bool
	reached chan struct{}
	resume  chan struct{}
}

func newUnwritable() *unwritable {
	return &unwritable{reached: make(chan struct{}, 1), resume: make(chan struct{})}
}

func (u *unwritable) wrap(write func() error) error {
	if !u.armed.Load() {
		return write()
	}
	select {
	case u.reached <- struct{}{}:
	default:
	}
	<-u.resume
	return syscall.EIO
}

// TestStartWithUnwritableTerm checks that a node that cannot write its first vote stops.
func TestStartWithUnwritableTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := open(t, Config{Dir: dir})
		acquire(t, r, 0)
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		disk := newUnwritable()
		disk.armed.Store(true)
		close(disk.resume)
		r, err := Open(Config{Dir: dir, Store: lease.NewStore(0), WrapVote: disk.wrap})
		if err != nil {
			t.Fatal(err)
		}
		for l := range r.Leadership() {
			if l.Leader {
				t.Error("the node leads without a vote on its disk")
			}
		}
		if err := r.Err(); !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), "cannot write the vote") {
			t.Errorf("Err = %v, want a failure to write the vote", err)
		}
		r.Close()
		store := lease.NewStore(0)
		r = open(t, Config{Dir: dir, Store: store}) // nothing was lost, and the directory is free
		defer r.Close()
		if n := countLocks(t, store); n != 1 {
			t.Errorf("%d locks", n)
		}
	})
}

// forceCandidacy makes a node a candidate, even if there is a leader.
func forceCandidacy(n *node) {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.self), Addr: []byte(n.cfg.PeerAddress)}
	n.transport.TimeoutNow(n.self, raft.ServerAddress(n.cfg.PeerAddress), &raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{})
}

// unansweredEnv is set in the subprocess that tests requests to which raft never responds, and names
// the write that fails first. The goroutines that wait for raft exit only with the process.
const unansweredEnv = "DISTLOCK_REPLICA_UNANSWERED"

// TestLeaderWithUnwritableTerm makes raft's goroutine exit with requests still queued. All of
// them must complete, and the node must stop, also if another write has reported the failure before.
func TestLeaderWithUnwritableTerm(t *testing.T) {
	if os.Getenv(unansweredEnv) == "" {
		timeout := flag.Lookup("test.timeout").Value.String() // the subprocess must not outlive this one's timeout
		for _, firstFailure := range []string{"vote", "other"} {
			cmd := exec.Command(os.Args[0], "-test.run=^TestLeaderWithUnwritableTerm$", "-test.timeout="+timeout)
			cmd.Env = append(os.Environ(), unansweredEnv+"="+firstFailure, "TMPDIR="+t.TempDir())
			if out, err := cmd.CombinedOutput(); err != nil || !bytes.Contains(out, []byte(unansweredEnv)) {
				t.Errorf("first failure %q: %v\n%s", firstFailure, err, out)
			}
		}
		return
	}
	synctest.Test(t, func(t *testing.T) {
		disks := map[string]*unwritable{}
		c := newCluster(t, 3, func(cfg *Config) {
			u := newUnwritable()
			disks[cfg.NodeID] = u
			cfg.WrapVote = u.wrap
		})
		l := c.leader()
		acquire(t, l.Replica, 0)
		waitForLevel(t, l.Replica, machine.NewestLevel)
		c.waitConverged(l)                  // otherwise the leader would refuse its vote, and write nothing
		time.Sleep(1500 * time.Millisecond) // the level's snapshot must not be what writes the term
		disk := disks[l.nodeID]
		disk.armed.Store(true)
		forceCandidacy(c.nodes[c.others(l)[0]])
		<-disk.reached

		// Raft is blocked now. Send more requests than its queue holds.
		const asked = 100
		var answers, asking sync.WaitGroup
		answers.Add(asked)
		for range asked {
			asking.Go(func() {
				l.Propose(machine.Batch{Commands: []machine.Command{&machine.Declare{Name: "d"}}}, func(_ machine.Outcome, err error) {
					if !errors.Is(err, lease.ErrOutcomeUnknown) && !errors.Is(err, lease.ErrNotLeader) {
						t.Errorf("answered with %v", err)
					}
					answers.Done()
				})
			})
		}
		noted, removed := make(chan error, 1), make(chan error, 1)
		go func() { noted <- l.levels.writeNote(note{}) }()
		go func() { removed <- l.RemoveMember(c.others(l)[1]) }()
		eventually(t, "raft's queue is full", func() bool { return len(l.proposer.unsubmitted) > 0 })
		if os.Getenv(unansweredEnv) == "other" {
			l.life.fail(syscall.EIO)
			time.Sleep(100 * time.Millisecond)
		}
		close(disk.resume)

		asking.Wait()
		answers.Wait()
		<-l.done // the manager is notified of the stop
		if err := <-noted; err == nil {
			t.Error("a note was written")
		}
		if err := <-removed; err == nil {
			t.Error("a member was removed")
		}
		if err := l.Err(); !errors.Is(err, syscall.EIO) {
			t.Errorf("Err: %v", err)
		}
		if err := l.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
		delete(c.nodes, l.nodeID)
		acquire(t, c.leader().Replica, 1)
		if !t.Failed() { // a bubble cannot end while goroutines wait
			fmt.Println(unansweredEnv)
			os.Exit(0)
		}
	})
}

// TestFollowerWithUnwritableVote checks that a follower that cannot store its vote does not
// vote, and stops.
func TestFollowerWithUnwritableVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks := map[string]*unwritable{}
		c := newCluster(t, 3, func(cfg *Config) {
			u := newUnwritable()
			close(u.resume)
			disks[cfg.NodeID] = u
			cfg.WrapVote = u.wrap
		})
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.waitConverged(l)
		followers := c.others(l)
		f := c.nodes[followers[0]]
		disk := disks[f.nodeID]
		disk.armed.Store(true)
		term := l.raft.CurrentTerm()
		forceCandidacy(c.nodes[followers[1]])
		<-f.done
		eventually(t, "the old leader to step down", func() bool { return l.raft.CurrentTerm() > term })
		if err := f.Err(); !errors.Is(err, syscall.EIO) {
			t.Errorf("Err: %v", err)
		}
		if err := f.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
		delete(c.nodes, f.nodeID)
		acquire(t, c.leader().Replica, 1)
	})
}
