package replica

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease"
)

// NeedsAnnouncing reports whether this node waits to be added, under a host name that the members
// may not resolve correctly yet.
func (r *Replica) NeedsAnnouncing() bool {
	return r.cfg.Join && len(r.servers()) == 0 && peer.HasHostName(r.cfg.PeerAddress)
}

// Announce lets the members of a cluster learn the IP address of this node before they add it.
// It uses only their ID, Incarnation and PeerAddress.
func (r *Replica) Announce(members []lease.Member) {
	var others []raft.Server
	for _, m := range members {
		if m.ID != r.nodeID { // otherwise it is the member that this node replaces
			others = append(others, raft.Server{ID: peer.ID(m.ID, m.Incarnation), Address: raft.ServerAddress(m.PeerAddress)})
		}
	}
	r.announceTo(others)
}

// announce completes one handshake with every other member, present or future, so that each has a
// peer.Hint for this start. Raft alone would not do that, because followers dial only the leader.
func (c *core) announce() {
	reached := make(map[raft.ServerID]bool)
	for {
		pending := slices.DeleteFunc(slices.Clone(c.servers()), func(s raft.Server) bool { return s.ID == c.self || reached[s.ID] })
		for id := range c.announceTo(pending) {
			reached[id] = true
		}
		if !c.life.sleep(time.Second) {
			return
		}
	}
}

// announceTo probes servers in parallel, and returns those that accept this node as a member.
func (c *core) announceTo(servers []raft.Server) map[raft.ServerID]bool {
	return peer.Gather(servers, func(s raft.Server) (raft.ServerID, bool, error) {
		return s.ID, true, c.peers.Probe(peer.EndpointOf(s), time.Second)
	})
}
