package replica

import (
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/replica/peer"
)

// peerTimeout bounds raft's calls, except snapshots, which get more time by
// size.
const peerTimeout = 3 * time.Second

// transport is raft's transport, silent towards the followers while the disk
// stalls.
//
// Messages to a follower that does not answer wait here until a heartbeat has
// got through: raft itself would wait for 10 ms, then twice as long each time,
// up to 10 s, and leave a follower that is back alone for that long. No answer
// is invented.
type transport struct {
	*raft.NetworkTransport
	r *Replica

	mu      sync.Mutex
	silence map[raft.ServerID]chan struct{} // of followers that did not answer the last time; closed when they answer
	answers map[raft.ServerID]answered      // to heartbeats and the like, the last of each follower
}

// answered is what a follower said last, and when.
type answered struct {
	at   time.Time
	last uint64 // index in its log
}

var (
	errStalled   = errors.New("the disk stalls")
	errNotWanted = errors.New("it is no longer to be sent")
)

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, address raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.r.stalled.Load() {
		return errStalled
	}
	if !heartbeat(args) {
		if err := t.await(id, args.Term); err != nil {
			return err
		}
	}
	shorten(args)
	err := t.NetworkTransport.AppendEntries(id, peer.Target(id, address), args, resp)
	if err == nil {
		t.mu.Lock()
		t.answers[id] = answered{time.Now(), resp.LastLog}
		t.mu.Unlock()
	}
	t.heard(id, err)
	return err
}

// appendBytes bounds the entries of one message, whatever their number: over a
// slow link a larger message would always take longer than raft waits for its
// answer.
const appendBytes = 256 << 10

// shorten drops the entries of a message beyond appendBytes. Raft's next
// message starts after the last entry that was sent.
func shorten(args *raft.AppendEntriesRequest) {
	bytes := 0
	for i, l := range args.Entries {
		if bytes += len(l.Data); bytes > appendBytes && i > 0 {
			args.Entries = args.Entries[:i]
			return
		}
	}
}

// heartbeat reports whether a message is one of raft's heartbeats: messages
// that replicate say where in the log their entries belong.
func heartbeat(args *raft.AppendEntriesRequest) bool {
	return len(args.Entries) == 0 && args.PrevLogEntry == 0 && args.LeaderCommitIndex == 0
}

// SetHeartbeatHandler implements raft.Transport. Raft handles heartbeats beside its loop,
// whose term and state must not change under it: a leader that heard of a later term in
// this way would write its next entry in that term (hashicorp/raft#695). So what would
// change them is only answered. The change comes through the loop, with the next message
// that replicates, which a leader sends every few milliseconds. But the loop may wait for
// the disk: so this node hears here who leads, unless it leads itself.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		now := t.r.raft // set: before that no member is answered
		term := now.CurrentTerm()
		if a, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && (a.Term > term || a.Term == term && now.State() != raft.Follower) {
			if now.State() != raft.Leader || t.r.stalled.Load() {
				t.r.hears(leader{id: raft.ServerID(a.ID), term: a.Term, address: string(a.Addr)})
			}
			rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term, LastLog: now.LastIndex()}, nil)
			return
		}
		handle(rpc)
	})
}

// InstallSnapshot implements raft.Transport.
func (t *transport) InstallSnapshot(id raft.ServerID, address raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := t.await(id, args.Term); err != nil {
		return err
	}
	err := t.NetworkTransport.InstallSnapshot(id, peer.Target(id, address), args, resp, data)
	t.heard(id, err)
	return err
}

// TimeoutNow implements raft.Transport. Raft accepts no changes until it is
// answered, and waits without a bound.
func (t *transport) TimeoutNow(id raft.ServerID, address raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	answered := make(chan error, 1)
	own := new(raft.TimeoutNowResponse) // resp belongs to raft once this returns
	if !t.r.peers.Go(func() { answered <- t.NetworkTransport.TimeoutNow(id, peer.Target(id, address), args, own) }) {
		return net.ErrClosed
	}
	select {
	case err := <-answered:
		*resp = *own
		return err
	case <-time.After(t.r.cfg.ElectionTimeout):
		return fmt.Errorf("%s does not answer", id)
	}
}

// RequestVote implements raft.Transport.
func (t *transport) RequestVote(id raft.ServerID, address raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.NetworkTransport.RequestVote(id, peer.Target(id, address), args, resp)
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, address raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.NetworkTransport.RequestPreVote(id, peer.Target(id, address), args, resp)
}

func (t *transport) silentUntil(id raft.ServerID) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c, ok := t.silence[id]; ok {
		return c
	}
	return nil
}

// await waits while a follower is silent. It fails when the leadership of the
// term has ended, the follower is no member any more, or this node stops.
func (t *transport) await(id raft.ServerID, term uint64) error {
	for {
		answers := t.silentUntil(id)
		if answers == nil {
			return nil
		}
		select {
		case <-answers:
		case <-t.r.peers.Context().Done():
			return net.ErrClosed
		case <-time.After(50 * time.Millisecond):
			select {
			case <-t.r.started:
			default:
				continue
			}
			_, member := t.r.server(id)
			if !member || t.r.raft.State() != raft.Leader || t.r.raft.CurrentTerm() != term {
				return errNotWanted
			}
		}
	}
}

// heard logs, once per change, that a follower does not answer, or answers
// again.
func (t *transport) heard(id raft.ServerID, err error) {
	if t.r.peers.Context().Err() != nil {
		return
	}
	t.mu.Lock()
	answers, was := t.silence[id]
	switch {
	case err != nil && !was:
		t.silence[id] = make(chan struct{})
	case err == nil && was:
		delete(t.silence, id)
		close(answers)
	}
	t.mu.Unlock()
	switch {
	case err != nil && !was:
		t.r.logger.Warn("a member does not answer", zap.String("node", peer.Name(id)), zap.Error(err))
	case err == nil && was:
		t.r.logger.Info("a member answers again", zap.String("node", peer.Name(id)))
	}
}

// AppendEntriesPipeline implements raft.Transport.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, address raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.NetworkTransport.AppendEntriesPipeline(id, peer.Target(id, address))
	if err != nil {
		return nil, err
	}
	return &pipeline{p, t.r}, nil
}

type pipeline struct {
	raft.AppendPipeline
	r *Replica
}

// AppendEntries implements raft.AppendPipeline.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.r.stalled.Load() {
		return nil, errStalled
	}
	shorten(args)
	return p.AppendPipeline.AppendEntries(args, resp)
}

// follows reports whether a follower has answered lately, and how many entries
// it lacked then. last is the end of this node's log.
func (t *transport) follows(id raft.ServerID, last uint64) (answers bool, lag uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.answers[id]
	return t.silence[id] == nil && time.Since(a.at) < t.r.stallAfter(), last - min(a.last, last)
}

func newTransport(r *Replica) *transport {
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: r.peers.StreamLayer(), MaxPool: 3, Timeout: peerTimeout, Logger: logstore.Quiet(r.logger.Named("peer")),
		MsgpackUseNewTimeFormat: true,
	})
	return &transport{NetworkTransport: network, r: r, silence: make(map[raft.ServerID]chan struct{}), answers: make(map[raft.ServerID]answered)}
}

// silent reports whether a follower did not answer the last time.
func (t *transport) silent(id raft.ServerID) bool { return t.silentUntil(id) != nil }
