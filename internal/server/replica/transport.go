package replica

import (
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/server/replica/peer"
)

// transport is raft's transport. It withholds a follower's acknowledgment until this node has synced
// the same entries, and sends followers nothing while this node's disk stalls or after it has failed.
//
// Messages to an unreachable follower wait here until a heartbeat gets through. Raft itself
// would back off from 10 ms up to 10 s, and would not notice for that long that the follower is
// back.
type transport struct {
	*raft.NetworkTransport
	node  *core
	inbox *inbox

	heartbeat atomic.Pointer[heartbeat] // the last one that has arrived, or nil

	mu          sync.Mutex
	unreachable map[raft.ServerID]chan struct{} // followers whose last call failed; closed when one succeeds
	contacts    map[raft.ServerID]contact
}

type heartbeat struct {
	term uint64
	at   time.Time
}

// contact is a follower's last response to AppendEntries.
type contact struct {
	at        time.Time
	lastIndex uint64
}

// rpcTimeout limits raft's calls. Snapshots get more time by their size, and members with a slow disk
// by their sync time.
const rpcTimeout = 3 * time.Second

func newTransport(node *core) *transport {
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: node.peers.StreamLayer(), MaxPool: 3, Timeout: rpcTimeout, Logger: logstore.Quiet(node.logger.Named("peer")),
		MsgpackUseNewTimeFormat: true,
	})
	return &transport{
		NetworkTransport: network, node: node, inbox: newInbox(node, network.Consumer()),
		unreachable: make(map[raft.ServerID]chan struct{}), contacts: make(map[raft.ServerID]contact),
	}
}

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.inbox.toRaft }

// Close implements raft.WithClose. It may be called more than once.
func (t *transport) Close() error {
	t.inbox.close()
	return t.NetworkTransport.Close()
}

var (
	errStalled  = errors.New("the disk is stalled")
	errObsolete = errors.New("the message is obsolete")
)

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, address raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := t.sendEntries(id, address, args, resp)
	if err != nil && !isHeartbeat(args) {
		t.backOffIfStopping()
	}
	return err
}

// backOffIfStopping replaces raft's backoff, which ends with its shutdown. A leadership transfer goes on
// for as long as the disk blocks raft's loop, and would retry its messages in a busy loop.
func (t *transport) backOffIfStopping() {
	if isClosed(t.node.life.stopping) {
		time.Sleep(10 * time.Millisecond)
	}
}

func (t *transport) sendEntries(id raft.ServerID, address raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.checkDisk(); err != nil {
		return err
	}
	if t.hasLeft(args.Term) { // raft ends its heartbeats only after a message that may be waiting for a hung disk
		return errObsolete
	}
	if !isHeartbeat(args) {
		if err := t.waitUntilReachable(id, args.Term); err != nil {
			return err
		}
		if err := t.prepare(id, args); err != nil {
			return err
		}
	}
	err := t.NetworkTransport.AppendEntries(id, peer.Target(id, address), args, resp)
	if err == nil {
		t.mu.Lock()
		t.contacts[id] = contact{time.Now(), resp.LastLog}
		t.mu.Unlock()
	}
	t.recordResult(id, err)
	if err != nil {
		return err
	}
	return t.waitForOwnCopy(args, resp)
}

// prepare limits a replication message, or fails if it must not be sent.
func (t *transport) prepare(follower raft.ServerID, args *raft.AppendEntriesRequest) error {
	if !t.replicatesTo(follower, args.Term) {
		return errObsolete
	}
	limitEntries(args)
	limitCommit(args)
	return t.checkDisk()
}

// replicatesTo reports whether this node may send a term's entries to a follower. Raft would send them in two more cases:
//
//   - For a moment after its term has ended, from a log that the next leader may be rewriting.
//   - To a member that is being removed. If only that member got the entry that removes it, it would neither campaign
//     nor vote for the others, whose majority still counts it. It learns of its removal through watchdog instead.
func (t *transport) replicatesTo(follower raft.ServerID, term uint64) bool {
	return !t.hasLeft(term) && contains(t.node.servers(), follower)
}

// hasLeft reports whether this node no longer leads in a term.
func (t *transport) hasLeft(term uint64) bool {
	return isClosed(t.node.life.started) && !t.node.leadsIn(term)
}

// checkDisk fails if this node's disk does not allow it to act as the leader.
func (t *transport) checkDisk() error {
	if t.node.stalled.Load() || t.node.leader.isolated.Load() {
		return errStalled
	}
	return t.node.disk.BackgroundError()
}

// waitForOwnCopy returns nil once raft may see a follower's response. Raft counts this node's copy of
// an entry as soon as its write begins, so an earlier acknowledgment could commit it without a majority.
func (t *transport) waitForOwnCopy(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if !resp.Success || len(args.Entries) == 0 {
		return nil
	}
	return t.node.disk.WaitDurable(args.Entries[len(args.Entries)-1].Index, t.node.life.stopping)
}

// maxAppendBytes limits the entries of one message. Over a slow link, a larger message would
// always time out.
const maxAppendBytes = 256 << 10

// limitEntries drops the entries beyond maxAppendBytes. Raft's next message starts after the last
// entry that was sent.
func limitEntries(args *raft.AppendEntriesRequest) {
	size := 0
	for i, l := range args.Entries {
		if size += len(l.Data); size > maxAppendBytes && i > 0 {
			args.Entries = args.Entries[:i]
			return
		}
	}
}

// limitCommit lowers a message's commit index to its last entry, as the Raft paper requires. Raft 1.7.3
// commits up to the end of the follower's log instead, which may hold a former leader's uncommitted entries.
func limitCommit(args *raft.AppendEntriesRequest) {
	args.LeaderCommitIndex = min(args.LeaderCommitIndex, args.PrevLogEntry+uint64(len(args.Entries)))
}

// isHeartbeat distinguishes raft's heartbeats from replication messages, which carry a log position.
func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return len(args.Entries) == 0 && args.PrevLogEntry == 0 && args.LeaderCommitIndex == 0
}

// SetHeartbeatHandler implements raft.Transport. Raft handles heartbeats concurrently with its main
// loop, whose term and state must not change under it: a leader that learned of a later term this
// way would write its next entry in that term (hashicorp/raft#695). So a heartbeat that would change
// them is only answered. The change arrives through the loop with the next replication message,
// within milliseconds. The loop may be waiting for the disk, though, so the sender is recorded as
// the leader here, unless this node leads.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		local := t.node.raft // set, because no handshake is answered before
		term := local.CurrentTerm()
		a := rpc.Command.(*raft.AppendEntriesRequest)
		if a.Term >= term {
			t.heartbeat.Store(&heartbeat{a.Term, time.Now()})
		}
		endsCandidacy := a.Term == term && local.State() != raft.Follower
		if a.Term > term || endsCandidacy {
			if local.State() != raft.Leader || t.node.stalled.Load() {
				t.node.leader.observeHeartbeat(leader{id: raft.ServerID(a.ID), term: a.Term, address: string(a.Addr)})
			}
			rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term, LastLog: local.LastIndex()}, nil)
			return
		}
		handle(rpc)
	})
}

// InstallSnapshot implements raft.Transport.
func (t *transport) InstallSnapshot(id raft.ServerID, address raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := t.sendSnapshot(id, address, args, resp, data)
	if err != nil {
		t.backOffIfStopping()
	}
	return err
}

func (t *transport) sendSnapshot(
	id raft.ServerID, address raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if err := t.waitUntilReachable(id, args.Term); err != nil {
		return err
	}
	if err := t.checkDisk(); err != nil {
		return err
	}
	err := t.NetworkTransport.InstallSnapshot(id, peer.Target(id, address), args, resp, data)
	t.recordResult(id, err)
	return err
}

// TimeoutNow implements raft.Transport. It adds a timeout, because raft accepts no changes until
// the call returns. The receiver asks whether this node is still waiting: see inbox.takeOver.
func (t *transport) TimeoutNow(id raft.ServerID, address raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	successor := new(string(id))
	t.node.successor.Store(successor)
	defer t.node.successor.CompareAndSwap(successor, nil)
	answered := make(chan error, 1)
	own := new(raft.TimeoutNowResponse) // resp belongs to raft once this returns
	if !t.node.peers.Go(func() { answered <- t.NetworkTransport.TimeoutNow(id, peer.Target(id, address), args, own) }) {
		return net.ErrClosed
	}
	select {
	case err := <-answered:
		*resp = *own
		return err
	case <-time.After(t.node.cfg.ElectionTimeout):
		return fmt.Errorf("%s is not responding", id)
	}
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, address raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	t.node.canvass.closeBefore(args.Term) // a candidate's term rises only after its pre-vote
	return t.NetworkTransport.RequestPreVote(id, peer.Target(id, address), args, resp)
}

// AppendEntriesPipeline implements raft.Transport.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, address raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.NetworkTransport.AppendEntriesPipeline(id, peer.Target(id, address))
	if err != nil {
		return nil, err
	}
	return newPipeline(t, id, p), nil
}

// reachableAgain returns a channel that is closed when an unreachable follower responds; nil if
// it is reachable.
func (t *transport) reachableAgain(id raft.ServerID) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unreachable[id]
}

func (t *transport) isUnreachable(id raft.ServerID) bool { return t.reachableAgain(id) != nil }

// waitUntilReachable fails if the term's leadership ends, the follower is removed, or this node stops.
func (t *transport) waitUntilReachable(id raft.ServerID, term uint64) error {
	for {
		reachable := t.reachableAgain(id)
		if reachable == nil {
			return nil
		}
		select {
		case <-reachable:
		case <-t.node.peers.Context().Done():
			return net.ErrClosed
		case <-time.After(50 * time.Millisecond):
			if !t.replicatesTo(id, term) {
				return errObsolete
			}
		}
	}
}

// recordResult tracks whether a follower is reachable, and logs each change.
func (t *transport) recordResult(id raft.ServerID, err error) {
	if t.node.peers.Context().Err() != nil {
		return
	}
	t.mu.Lock()
	reachable, wasUnreachable := t.unreachable[id]
	switch {
	case err != nil && !wasUnreachable:
		t.unreachable[id] = make(chan struct{})
	case err == nil && wasUnreachable:
		delete(t.unreachable, id)
		close(reachable)
	}
	t.mu.Unlock()
	switch {
	case err != nil && !wasUnreachable:
		t.node.logger.Warn("a member is not responding", zap.String("node", peer.Name(id)), zap.Error(err))
	case err == nil && wasUnreachable:
		t.node.logger.Info("a member is responding again", zap.String("node", peer.Name(id)))
	}
}

// followerState reports whether a follower has responded recently, and how far it was behind
// lastIndex then.
func (t *transport) followerState(id raft.ServerID, lastIndex uint64) (answers bool, lag uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.contacts[id]
	return t.unreachable[id] == nil && time.Since(c.at) < t.node.stallTimeout(), lastIndex - min(c.lastIndex, lastIndex)
}
