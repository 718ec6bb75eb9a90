package doctor

import (
	"cmp"
	"slices"
	"strings"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/output"
)

// Each member's status says which other members it cannot reach. This file compares those answers.
// It never probes a peer port, which a firewall should close to everything but the members.

// Peer says whether the other members can reach a member's peer port.
type Peer struct {
	Node            string   `json:"node"`
	Address         string   `json:"address"`
	Hosts           []string `json:"hosts"` // always empty; scripts may expect it
	Trouble         Trouble  `json:"trouble"`
	Why             string   `json:"why"`
	ReachedBy       []string `json:"reachedBy"`
	UnreachableFrom []string `json:"unreachableFrom"`
}

// cannotReachAll reports whether a server says that it cannot reach some member.
func (s *Server) cannotReachAll() bool {
	return slices.ContainsFunc(s.Status.Members, func(m client.Member) bool { return m.Trouble != "" })
}

// comparePeers sets r.Peers from the members' answers. A member whose disk has failed may not respond
// to the others, so its answers say nothing about the network.
func (r *Report) comparePeers(servers map[string]*Server) {
	r.Peers = []*Peer{}
	for _, to := range r.Members {
		if to.PeerAddress == "" {
			continue
		}
		p := &Peer{Node: to.ID, Address: to.PeerAddress, Hosts: []string{}, ReachedBy: []string{}, UnreachableFrom: []string{}}
		r.Peers = append(r.Peers, p)
		for _, from := range r.Members {
			s := servers[from.ID]
			if from.ID == to.ID || s == nil || s.diskFailed() || s.Status.ClusterID != r.ClusterID {
				continue
			}
			i := slices.IndexFunc(s.Status.Members, func(m client.Member) bool { return m.ID == to.ID })
			switch {
			case i < 0: // it has not learned of the member yet
			case s.Status.Members[i].Trouble == "":
				p.ReachedBy = append(p.ReachedBy, from.ID)
			default:
				p.UnreachableFrom = append(p.UnreachableFrom, from.ID)
				p.Trouble, p.Why = Unreachable, cmp.Or(p.Why, s.Status.Members[i].Trouble)
			}
		}
	}
}

// peerOf returns the comparison for a member, or an empty one if it has no peer port.
func (r *Report) peerOf(node string) *Peer {
	for _, p := range r.Peers {
		if p.Node == node {
			return p
		}
	}
	return &Peer{}
}

// isCutOff reports whether no member that answered can reach the peer port.
func (p *Peer) isCutOff() bool { return len(p.UnreachableFrom) > 0 && len(p.ReachedBy) == 0 }

// link is a direction in which one member cannot reach another.
type link struct{ from, to string }

// checkLinks reports each member that the others cannot reach, or that cannot reach them. It returns
// whether it found a broken link to a member that is known to be running.
func (r *Report) checkLinks(servers map[string]*Server) (isBroken bool) {
	var links []link
	for _, p := range r.Peers {
		switch s := servers[p.Node]; {
		case s != nil && s.diskFailed(): // the disk finding explains it
		case s == nil && p.isCutOff():
			r.reportMissing(p)
		case len(p.UnreachableFrom) == 0 && len(p.ReachedBy) > 0:
			r.add(Fine, p.Node, "peers", "", "%s can reach it at %s", output.JoinWords(p.ReachedBy, "and"), p.Address)
		default:
			for _, from := range p.UnreachableFrom {
				links = append(links, link{from, p.Node})
			}
		}
	}
	isBroken = len(links) > 0
	for len(links) > 0 {
		node := mostInvolved(links)
		r.reportLinks(node, links)
		links = slices.DeleteFunc(links, func(k link) bool { return k.from == node || k.to == node })
	}
	return isBroken
}

// reportMissing reports a member that nothing can reach, unless its client port has a finding.
func (r *Report) reportMissing(p *Peer) {
	if !slices.ContainsFunc(r.Servers, func(s *Server) bool { return r.subject(s) == p.Node && s.isDown() }) {
		r.add(Wrong, p.Node, "peers", r.downAdvice(p.Node), "%s cannot reach %s at %s: %s", output.JoinWords(p.UnreachableFrom, "and"), p.Node, p.Address, p.Why)
	}
}

func (s *Server) isDown() bool { return s.Trouble == Unreachable || s.Trouble == Silent }

func (r *Report) downAdvice(node string) string {
	return "check its machine and its log. If it has stopped, restart it with its data directory. If the directory is lost, " + r.removalAdvice(node)
}

// mostInvolved returns the member that is part of the most links, and prefers the target of one.
func mostInvolved(links []link) string {
	count := make(map[string]int)
	for _, k := range links {
		count[k.from]++
		count[k.to]++
	}
	best := links[0].to
	for _, k := range links {
		for _, node := range []string{k.to, k.from} {
			if count[node] > count[best] {
				best = node
			}
		}
	}
	return best
}

// reportLinks adds one finding for all links of a member.
func (r *Report) reportLinks(node string, links []link) {
	var callers, targets, says []string
	for _, k := range links {
		if k.to == node {
			callers = append(callers, k.from)
		}
		if k.from == node {
			targets = append(targets, k.to)
		}
	}
	if p := r.peerOf(node); len(callers) > 0 {
		says = append(says, output.JoinWords(callers, "and")+" cannot reach "+node+" at "+p.Address+": "+p.Why)
	}
	if len(targets) > 0 {
		says = append(says, node+" cannot reach "+output.JoinWords(targets, "and")+": "+r.peerOf(targets[0]).Why)
	}
	const do = "these members are running, so check the firewalls and routes between them, their --peer-address and their certificates; " +
		"a member that cannot reach the leader cannot forward calls"
	r.add(Wrong, node, "peers", do, "%s", strings.Join(says, "; "))
}
