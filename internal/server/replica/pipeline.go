package replica

import "github.com/hashicorp/raft"

// pipeline applies the transport's rules to pipelined replication.
type pipeline struct {
	raft.AppendPipeline
	transport *transport
	follower  raft.ServerID
	responses chan raft.AppendFuture
	closed    chan struct{}
	forwarded chan struct{} // closed when forward has returned
}

func newPipeline(t *transport, follower raft.ServerID, network raft.AppendPipeline) *pipeline {
	p := &pipeline{
		AppendPipeline: network, transport: t, follower: follower,
		responses: make(chan raft.AppendFuture), closed: make(chan struct{}), forwarded: make(chan struct{}),
	}
	go p.forward()
	return p
}

// AppendEntries implements raft.AppendPipeline.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.transport.prepare(p.follower, args); err != nil {
		return nil, err
	}
	return p.AppendPipeline.AppendEntries(args, resp)
}

// forward passes the follower's responses to raft, each once its entries are on this node's disk.
//
// Raft reads no response after a failed one. It may then be blocked on sending its next message, and
// would never close the pipeline, so forward does that when it returns.
func (p *pipeline) forward() {
	defer close(p.forwarded)
	defer p.AppendPipeline.Close()
	for {
		var next raft.AppendFuture
		select {
		case next = <-p.AppendPipeline.Consumer():
		case <-p.closed:
			return
		}
		if p.transport.waitForOwnCopy(next.Request(), next.Response()) != nil {
			return
		}
		select {
		case p.responses <- next:
		case <-p.closed:
			return
		}
		if !next.Response().Success {
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close implements raft.AppendPipeline. Raft calls it once.
func (p *pipeline) Close() error {
	close(p.closed)
	err := p.AppendPipeline.Close()
	<-p.forwarded
	return err
}
