package replica

import (
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// inbox passes the other members' messages to raft's loop, and adds the elector's. Heartbeats bypass it.
type inbox struct {
	node    *core
	toRaft  chan raft.RPC // unbuffered, so that no message waits in it and becomes obsolete
	turn    chan struct{} // capacity 1; full while a message is handled
	closing chan struct{}
	close   func() // stops run and waits for it; may be called more than once
}

func newInbox(node *core, network <-chan raft.RPC) *inbox {
	in := &inbox{node: node, toRaft: make(chan raft.RPC), turn: make(chan struct{}, 1), closing: make(chan struct{})}
	var group sync.WaitGroup
	group.Go(func() { in.run(network) })
	in.close = sync.OnceFunc(func() {
		close(in.closing)
		group.Wait()
	})
	return in
}

// run handles the messages in order. Those that wait for the network get a goroutine of their own, because
// their sender may fall silent. It ends with its connection.
func (in *inbox) run(network <-chan raft.RPC) {
	for {
		select {
		case rpc := <-network:
			switch request := rpc.Command.(type) {
			case *raft.InstallSnapshotRequest:
				in.node.peers.Go(func() { rpc.Respond(in.receiveSnapshot(request, rpc.Reader)) })
			case *raft.TimeoutNowRequest:
				in.node.peers.Go(func() { rpc.Respond(in.takeOver(request)) })
			default:
				in.inTurn(func() { in.handle(rpc) })
			}
		case <-in.closing:
			return
		}
	}
}

// inTurn runs fn while no other member's message is passed to raft.
func (in *inbox) inTurn(fn func()) {
	in.turn <- struct{}{}
	defer func() { <-in.turn }()
	fn()
}

func (in *inbox) handle(rpc raft.RPC) {
	switch request := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		limitCommit(request) // the leader may run a build that does not
		in.skipCompacted(request)
		if request.Term >= in.node.disk.Term() {
			in.node.canvass.setVoted(request.Term, time.Time{})
		}
	case *raft.RequestPreVoteRequest:
		if in.node.inElection() {
			rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: in.node.rpcHeader(), Term: in.node.disk.Term()}, nil)
			return
		}
		in.admitCandidate(&request.RPCHeader)
	case *raft.RequestVoteRequest:
		in.admitCandidate(&request.RPCHeader)
		in.vote(rpc)
		return
	}
	in.deliver(rpc)
}

// admitCandidate makes raft judge a candidate by its log alone, as the Raft paper requires. Raft 1.7.3
// also demands a voter in this node's configuration, which may predate the candidate's promotion. It uses
// the ID for nothing else, so the request borrows that of a known voter.
func (in *inbox) admitCandidate(header *raft.RPCHeader) {
	known := voters(in.node.configuration().Servers)
	if len(known) > 0 && !contains(known, raft.ServerID(header.ID)) {
		header.ID = []byte(known[0].ID)
	}
}

func (in *inbox) deliver(rpc raft.RPC) {
	select {
	case in.toRaft <- rpc:
	case <-in.closing:
	}
}

// call delivers a message, and waits for raft's response.
func (in *inbox) call(command any, data io.Reader) (any, error) {
	response := make(chan raft.RPCResponse, 1)
	in.deliver(raft.RPC{Command: command, Reader: data, RespChan: response})
	select {
	case r := <-response:
		return r.Response, r.Error
	case <-in.closing:
		return nil, raft.ErrTransportShutdown
	}
}

// vote delivers a vote request, and records a granted vote before the next message is handled.
func (in *inbox) vote(rpc raft.RPC) {
	response, err := in.call(rpc.Command, nil)
	if vote, ok := response.(*raft.RequestVoteResponse); ok && vote.Granted {
		in.node.canvass.setVoted(vote.Term, time.Now())
	}
	rpc.Respond(response, err)
}

// inject gives raft a message from this node. It returns false if raft is busy, because the reason for
// the message may be gone by the time that raft would read it.
func (in *inbox) inject(command any) bool {
	select {
	case in.toRaft <- raft.RPC{Command: command, RespChan: make(chan raft.RPCResponse, 1)}:
		return true
	case <-time.After(5 * time.Millisecond):
		return false
	}
}
