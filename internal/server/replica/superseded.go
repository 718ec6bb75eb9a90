package replica

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/peer"
)

// supersession stops a node that was recovered or restored by mistake while its old cluster
// still exists. One rule is checked at startup and once a second: if a known member leads the old
// cluster, record that in the data directory and shut down. The node then stays down until an
// operator intervenes, because the other members may only be offline and may still hold locks.
//
// The rule applies while the node is alone and its history is younger than youngHistory. A cluster
// recovered from the old one counts as the old one. If the rule would stop both, only the one with
// the lower tokens stops, because resources that have seen the higher tokens reject the lower.
type supersession struct {
	*core

	mu       sync.Mutex
	reported map[peer.Endpoint]bool // names and addresses that known members have reported
	caller   string                 // the address of the last member of another cluster that dialed this node
}

// youngHistory is the age up to which a history may have begun by mistake, while the other
// members were only offline.
const youngHistory = 24 * time.Hour

// origin is a cluster that a history descends from.
type origin struct {
	ClusterID string    `json:"clusterId"`
	Until     time.Time `json:"until"` // when the next history was created from it
}

// originsKept is how many origins a history remembers.
const originsKept = 16

// origins returns the clusters that this history descends from, and those that it yields to.
func (s *supersession) origins() (all, yieldsTo []string) {
	alone := len(s.servers()) == 1
	stoppedRecently := time.Since(s.dir.identity().OutlivedAt) < youngHistory
	for _, o := range s.note.Load().Origins {
		all = append(all, o.ClusterID)
		if alone && (stoppedRecently || time.Since(o.Until) < youngHistory) {
			yieldsTo = append(yieldsTo, o.ClusterID)
		}
	}
	return all, yieldsTo
}

// tokensAbove returns where this history's tokens begin; 0 if it has granted none.
func (s *supersession) tokensAbove() fence.Token {
	if restored := s.note.Load().Restored; restored != nil && !s.dir.identity().Unserved {
		return restored.TokensAbove
	}
	return 0
}

// outranks reports whether the node that sent a reply will stop for this one.
func (s *supersession) outranks(reply peer.Reply) bool {
	return reply.GivesWay && cmp.Or(cmp.Compare(s.tokensAbove(), reply.TokensAbove), cmp.Compare(s.clusterID(), reply.ClusterID)) >= 0
}

// knownMembers returns the old cluster's members by name, and all addresses to query. Some
// members reply only to a caller that knows their name.
func (s *supersession) knownMembers() (members map[string]string, addresses []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	members = make(map[string]string)
	maps.Copy(members, s.note.Load().Members) // none after a restore into an empty directory
	addresses = append(slices.Collect(maps.Values(members)), s.caller, s.dir.identity().Outlived)
	for m := range s.reported {
		members[string(m.ID)] = m.Address
		addresses = append(addresses, m.Address)
	}
	return members, slices.DeleteFunc(addresses, func(address string) bool { return address == "" })
}

func (s *supersession) addMembers(members map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, address := range members {
		s.reported[peer.Endpoint{ID: raft.ServerID(name), Address: address}] = true
	}
}

func (s *supersession) setCaller(address string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.caller = address
}

// check queries each known member once. If one leads the old cluster, check records that and
// returns the error with which this node must stop.
func (s *supersession) check() error {
	_, yieldsTo := s.origins()
	if len(yieldsTo) == 0 {
		return nil
	}
	members, addresses := s.knownMembers()
	for address, reply := range s.peers.IntroduceAll(addresses, peer.Hello{Members: members, Address: cmp.Or(s.cfg.PeerAddress, s.nodeID)}) {
		related := slices.ContainsFunc(append(reply.Origins, reply.ClusterID), func(id string) bool { return slices.Contains(yieldsTo, id) })
		if reply.ClusterID == s.clusterID() || !related || s.outranks(reply) {
			continue
		}
		if !reply.Leads {
			s.addMembers(reply.Members)
			continue
		}
		by, stays := s.successorAt(address, reply), false
		s.dir.recordExclusion(func(id *identity) {
			// Check again under the directory's lock: this node may just have granted its first
			// lock, and the other may have seen that and be stopping. Once OutlivedBy is set, this
			// node no longer claims to lead.
			if stays = s.outranks(reply); !stays {
				id.Outlived, id.OutlivedAt, id.OutlivedBy = address, time.Now(), by
			}
		})
		if !stays {
			return by.supersededError(s.dir)
		}
	}
	return nil
}

func (s *supersession) stopIfSuperseded() {
	if err := s.check(); err != nil {
		s.life.fail(exclusionError{err})
	}
}

// successor is a member of the cluster that replaces this node's. Earlier builds ignore the stored
// value, and check again at each start.
type successor struct {
	ClusterID string        `json:"clusterId"`
	NodeID    raft.ServerID `json:"nodeId"`
	Address   string        `json:"address"`
	Known     raft.ServerID `json:"known,omitempty"` // the member that has this node's name there
	Lower     bool          `json:"lower,omitempty"` // its tokens begin lower than this node's
}

func (s *supersession) successorAt(address string, reply peer.Reply) *successor {
	return &successor{reply.ClusterID, reply.NodeID, address, reply.Known, s.tokensAbove() > reply.TokensAbove}
}

func (s *successor) clusterError() error {
	return &peer.OtherClusterError{Node: peer.Endpoint{ID: s.NodeID, Address: s.Address}, ClusterID: s.ClusterID}
}

// supersededError describes the cluster that supersedes the directory's, and the operator's
// options.
func (s *successor) supersededError(d *directory) error {
	cluster := d.identity().ClusterID
	return permanentErrorf("data directory %s belongs to cluster %s, but %w, which supersedes it: this member will not start until you choose one; "+
		"to keep cluster %s, stop all members of the other, then run distlock cluster recover --data-dir %s; to keep the other, %s",
		d.path, cluster, s.clusterError(), cluster, d.path, s.rejoinAdvice(d))
}

// rejoinAdvice explains how this node can rejoin the successor's cluster.
func (s *successor) rejoinAdvice(d *directory) (advice string) {
	const (
		empty   = "start it with an empty directory and --join instead of --initial-cluster"
		renamed = "start it with an empty directory, another --node-id, and --join instead of --initial-cluster"
	)
	name := d.identity().NodeID
	switch aside, was := findMovedAside(d.path, s.ClusterID); {
	case s.Known == "": // this node was removed there
		advice = empty
	case peer.Name(s.NodeID) == name, aside != "" && s.Known != was: // another member has replaced it
		advice = renamed
	case aside != "":
		advice = fmt.Sprintf("move %s out of this directory, and start the member with that as its data directory", aside)
	default: // the member with its name may be this node, with its former directory
		advice = fmt.Sprintf("start it with its directory from cluster %s; if that is lost: %s or, if no other %s is running, run distlock cluster remove %s, then %s", s.ClusterID, renamed, name, name, empty)
	}
	if s.Lower {
		advice += fmt.Sprintf("; but if this member has granted locks, guards will reject that cluster's lower tokens: "+
			"in that case, run distlock cluster backup FILE there, stop its members, run distlock cluster restore FILE --data-dir %s --node-id %s --force, "+
			"start this member, and let the others join it with empty directories", d.path, name)
	}
	return advice
}

// findMovedAside returns the subdirectory to which a restore moved the given cluster's data, and
// the member ID stored there. Both are "" if there is no such subdirectory.
func findMovedAside(dir, cluster string) (string, raft.ServerID) {
	found, _ := filepath.Glob(filepath.Join(dir, datadir.Aside+"*")) // fails only for a bad pattern
	for _, aside := range found {
		if id, err := readIdentity(aside); err == nil && id.ClusterID == cluster {
			return aside, id.serverID()
		}
	}
	return "", ""
}
