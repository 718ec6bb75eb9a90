package replica

import (
	"fmt"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/peer"
)

// rival is a member of the cluster, older or newer, for which this node stops.
type rival struct {
	ClusterID string        `json:"clusterId"`
	NodeID    raft.ServerID `json:"nodeId"`
	Address   string        `json:"address"`
	Known     raft.ServerID `json:"known,omitempty"`   // the member that has this node's name there
	Lower     bool          `json:"lower,omitempty"`   // its tokens begin lower than this node's
	Rebuilt   bool          `json:"rebuilt,omitempty"` // it was recovered or restored later than this node's
}

func (s *supersession) rivalAt(address string, reply peer.Reply) *rival {
	return &rival{ClusterID: reply.ClusterID, NodeID: reply.NodeID, Address: address, Known: reply.Known, Lower: s.tokensAbove() > reply.TokensAbove}
}

func (r *rival) record(id *identity) {
	id.Outlived, id.OutlivedBy = r.Address, r
}

func (r *rival) clusterError() error {
	return &peer.OtherClusterError{Node: peer.Endpoint{ID: r.NodeID, Address: r.Address}, ClusterID: r.ClusterID}
}

// supersededError describes the cluster that supersedes the directory's, and the operator's
// options.
func (r *rival) supersededError(d *directory) error {
	id := d.identity()
	relation := "supersedes it"
	if r.Rebuilt {
		relation = "has replaced it through a recovery or restore"
	}
	return permanentErrorf("data directory %s belongs to cluster %s, but %w, which %s: this member will not start until you choose one, so keep this directory "+
		"(see \"If the old cluster comes back\" in the manual); "+
		"to keep cluster %s, stop and disable all members of the other, make sure that its lock holders have stopped, "+
		"then, on each stopped member, run distlock cluster reinstate --data-dir %s and start it (%s); to keep the other, %s",
		d.path, id.ClusterID, r.clusterError(), relation, id.ClusterID, d.path, r.tokenAdvice(id), r.rejoinAdvice(d))
}

// tokenAdvice says whether guards will accept the tokens of the stopped member's cluster if it serves again.
func (r *rival) tokenAdvice(stopped *identity) string {
	if r.Lower || stopped.Unserved { // see raiseUnservedTokens
		return "this cluster has the higher tokens, so they need no raising"
	}
	return `if a guard has seen the other cluster's higher tokens, it rejects this cluster's until you follow "Raise the tokens" in the manual`
}

// rejoinAdvice explains how this node can rejoin the rival's cluster.
func (r *rival) rejoinAdvice(d *directory) (advice string) {
	const (
		empty   = "move this directory aside, and start the member with a new one and --join instead of --initial-cluster"
		renamed = "move this directory aside, and start the member with a new one, another --node-id, and --join instead of --initial-cluster"
	)
	name := d.identity().NodeID
	switch aside, was := findMovedAside(d.path, r.ClusterID); {
	case r.Known == "": // this node was removed there
		advice = empty
	case peer.Name(r.NodeID) == name, aside != "" && r.Known != was: // another member has replaced it
		advice = renamed
	case aside != "":
		advice = fmt.Sprintf("move %s out of this directory, and start the member with that as its data directory", aside)
	default: // the member with its name may be this node, with its former directory
		advice = fmt.Sprintf("start it with its directory from cluster %s; if that is lost: %s or, if no other %s is running, "+
			"run distlock cluster remove %s, then %s", r.ClusterID, renamed, name, name, empty)
	}
	if r.Lower {
		advice += fmt.Sprintf("; but if this member has granted locks, guards will reject that cluster's lower tokens: "+
			"in that case, run distlock cluster backup FILE there, stop its members, run distlock cluster restore FILE --data-dir %s --node-id %s --force "+
			"on this machine only, start this member, and let the others join it with new directories", d.path, name)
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
