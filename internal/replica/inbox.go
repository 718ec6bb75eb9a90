package replica

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// inbox passes the other members' messages to raft's loop, and adds the elector's. Heartbeats bypass it.
type inbox struct {
	node    *core
	toRaft  chan raft.RPC // unbuffered, so that no message waits in it and becomes obsolete
	closing chan struct{}
	close   func() // stops run and waits for it; may be called more than once
}

func newInbox(node *core, network <-chan raft.RPC) *inbox {
	in := &inbox{node: node, toRaft: make(chan raft.RPC), closing: make(chan struct{})}
	var group sync.WaitGroup
	group.Go(func() { in.run(network) })
	in.close = sync.OnceFunc(func() {
		close(in.closing)
		group.Wait()
	})
	return in
}

func (in *inbox) run(network <-chan raft.RPC) {
	for {
		select {
		case rpc := <-network:
			in.handle(rpc)
		case <-in.closing:
			return
		}
	}
}

func (in *inbox) handle(rpc raft.RPC) {
	switch request := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		limitCommit(request) // the leader may run a build that does not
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

// vote delivers a vote request, and records a granted vote before the next message is handled.
func (in *inbox) vote(rpc raft.RPC) {
	response := make(chan raft.RPCResponse, 1)
	in.deliver(raft.RPC{Command: rpc.Command, RespChan: response})
	select {
	case r := <-response:
		if vote, ok := r.Response.(*raft.RequestVoteResponse); ok && vote.Granted {
			in.node.canvass.setVoted(vote.Term, time.Now())
		}
		rpc.RespChan <- r
	case <-in.closing:
	}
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
