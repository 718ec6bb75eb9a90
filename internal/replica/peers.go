package replica

import (
	"context"
	"crypto/x509"
	"maps"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/replica/peer"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// peerNode implements peer.Node.
type peerNode struct{ r *Replica }

func (p peerNode) ClusterID() string                        { return p.r.ClusterID() }
func (p peerNode) Configuration() raft.Configuration        { return p.r.configuration().Servers }
func (p peerNode) InitialCluster() map[string]string        { return p.r.cfg.InitialCluster }
func (p peerNode) IsMember(id raft.ServerID) (uint64, bool) { return p.r.member(id) }
func (p peerNode) AllowsLegacy() bool                       { return p.r.cfg.Store.Level() < incarnationsLevel }

// AnswerIntroduction answers an introduction; nil means that it gets no answer.
func (p peerNode) AnswerIntroduction(h peer.Hello) *peer.Reply {
	r := p.r
	c := r.configuration()
	name := peer.Name(h.NodeID)
	known, found := peer.Find(c.Servers, name)
	switch {
	case len(c.Servers.Servers) > 0:
		ours := h.ClusterID != "" && h.ClusterID == r.ClusterID()
		if !found && !ours && h.Members[r.nodeID] != r.cfg.PeerAddress {
			return nil // the nodes do not know each other
		}
		origins, toThese := r.origins()
		a := &peer.Reply{
			ClusterID: r.ClusterID(), NodeID: r.self, History: true, Known: known.ID, At: string(known.Address),
			Origins: origins, GivesWay: len(toThese) > 0, TokensAbove: r.tokensAbove(), Members: peer.Addresses(c.Servers),
		}
		if ours {
			a.Index, _ = r.member(h.NodeID)
		}
		if h.Address != "" && r.known().serving {
			sure := make(chan error, 1)
			r.Confirm(r.raft.CurrentTerm(), func(err error) { sure <- err })
			a.Leads = <-sure == nil && !r.hasGivenWay()
		}
		return a
	case r.cfg.Join:
		return &peer.Reply{NodeID: r.self} // it waits to be added
	case h.Members == nil || r.cfg.InitialCluster[name] == "" && h.Members[r.nodeID] != r.cfg.PeerAddress:
		return nil
	}
	if !maps.Equal(h.Members, r.cfg.InitialCluster) {
		r.fail(excluded{&ListError{NodeID: r.nodeID, Ours: addresses(r.cfg.InitialCluster), Other: name, Theirs: addresses(h.Members)}})
	}
	return &peer.Reply{NodeID: r.self, Members: r.cfg.InitialCluster}
}

// OnOtherIncarnation stops a node that has lost the directory of a member.
func (p peerNode) OnOtherIncarnation(h peer.Hello) {
	r := p.r
	servers := len(r.configuration().Servers.Servers)
	r.mu.Lock()
	alone := !r.id.Alone.IsZero() && time.Since(r.id.Alone) < young // the process's clock
	r.mu.Unlock()
	if h.ClusterID == "" || h.ClusterID == r.ClusterID() {
		return
	}
	err := &ReplacedError{NodeID: r.nodeID, Other: peer.Name(h.NodeID), ClusterID: h.ClusterID}
	switch {
	case servers == 0 && !r.cfg.Join: // the directory is as good as empty
		r.fail(excluded{err})
	case servers == 1 && alone:
		r.exclude(err, func(id *identity) { id.Replaced = err })
	default:
		r.mu.Lock()
		r.sought = h.Address
		r.mu.Unlock()
	}
}

func (p peerNode) OnStale(this, last uint64) error {
	err := &CopyError{NodeID: p.r.nodeID, This: this, Last: last}
	p.r.exclude(err, func(id *identity) { id.Copied = err })
	return err
}

func (p peerNode) OnRemoved() {
	select {
	case p.r.suspects <- struct{}{}:
	default:
	}
}

func (p peerNode) OnRaftClosed(from raft.ServerID) {
	if _, leader := p.r.raft.LeaderWithID(); leader == from {
		p.r.peers.Go(func() { p.r.hasten(leader) })
	}
}

func (r *Replica) hasPort() bool { return r.cfg.PeerAddress != "" }

// member reports whether a node is in the latest or the committed
// configuration; if not, it also returns the index of the committed one. A node
// that knows no configuration yet takes every node for a member.
func (r *Replica) member(id raft.ServerID) (uint64, bool) {
	latest := r.configuration()
	r.mu.Lock()
	committed := r.committed
	r.mu.Unlock()
	return isMember(id, latest, committed, r.raft.CommitIndex())
}

func isMember(id raft.ServerID, latest, committed logstore.Configuration, commitIndex uint64) (uint64, bool) {
	if committed.Index < latest.Index && latest.Index <= commitIndex {
		committed = latest
	}
	if len(latest.Servers.Servers) == 0 || committed.Index == 0 {
		return 0, true
	}
	for _, c := range []logstore.Configuration{latest, committed} {
		for _, s := range c.Servers.Servers {
			if s.ID == id {
				return 0, true
			}
		}
	}
	return committed.Index, false
}

// peerService answers the other members.
type peerService struct {
	peerpb.UnimplementedPeerServiceServer
	r *Replica
}

// Term implements the service. Raft shows a term only once it is persisted.
func (s *peerService) Term(context.Context, *peerpb.TermRequest) (*peerpb.TermResponse, error) {
	return &peerpb.TermResponse{Term: s.r.raft.CurrentTerm()}, nil
}

// About implements the service.
func (s *peerService) About(context.Context, *peerpb.AboutRequest) (*peerpb.AboutResponse, error) {
	r := s.r
	return &peerpb.AboutResponse{
		NodeId: string(r.self), ClientAddress: r.cfg.ClientAddress, Version: r.cfg.Version, AppliedIndex: r.raft.AppliedIndex(),
		LastIndex: r.raft.LastIndex(), Term: r.raft.CurrentTerm(), Leader: r.known().serving, Level: uint32(r.newest),
		Policy: r.policy(),
	}, nil
}

// Forwarded returns the listener for forwarded calls, which are served like
// those of clients; nil without a peer port.
func (r *Replica) Forwarded() net.Listener { return r.peers.Forwarded() }

// Names returns an error unless a certificate names a member: see peer.CheckName.
var Names = peer.CheckName

// Names returns an error unless a certificate names this member.
func (r *Replica) Names(cert *x509.Certificate) error { return r.peers.CheckOwnName(cert) }
