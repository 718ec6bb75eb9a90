package replica

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/peer"
)

// A member that was made a cluster of its own by mistake gives way. While it is alone
// it asks the members that it knew whether one of them leads a cluster with the same
// past. It stops if that is its old cluster, or another one made of that: of two that
// would stop, the one whose tokens begin lower does, because resources that have seen
// the higher ones refuse its own. What has grown, or is older than a day, stays.
//
// Who has given way once does not start again until an operator decides: the others may only
// have a pause, and hold locks.

// successor is the leader that a node has given way to. An earlier build ignores it, and asks
// again at each start.
type successor struct {
	ClusterID string        `json:"clusterId"`
	NodeID    raft.ServerID `json:"nodeId"`
	Address   string        `json:"address"`
	Known     raft.ServerID `json:"known,omitempty"` // the member that has this node's name there
	Lower     bool          `json:"lower,omitempty"` // its tokens begin lower than this node's
}

// givenWay says which cluster goes on in place of this node's, and what an operator can do.
func (r *Replica) givenWay(to *successor) error {
	a := peer.Reply{ClusterID: to.ClusterID, NodeID: to.NodeID, Known: to.Known}
	return refuse("data directory %s is of cluster %s, but %w, which goes on in its place: this node does not start again until you decide; "+
		"to keep cluster %s, stop all members of the other, then distlock cluster recover --data-dir %s; to keep the other, %s",
		r.dir, r.ClusterID(), &peer.OtherClusterError{Node: peer.Endpoint{ID: to.NodeID, Address: to.Address}, ClusterID: to.ClusterID}, r.ClusterID(), r.dir, r.instead(a, to.Lower))
}

// origin is a cluster that a history descends from.
type origin struct {
	ClusterID string    `json:"clusterId"`
	Until     time.Time `json:"until"` // when the next history was made of it
}

// originsKept is how many origins a history remembers.
const originsKept = 16

// young is the age of a history that may have begun because a directory was lost, or
// was taken for the last one, while the other members were away.
const young = 24 * time.Hour

// origins returns the clusters that this history descends from, and those of them that
// it gives way to.
func (r *Replica) origins() (all, toThese []string) {
	alone := len(r.configuration().Servers.Servers) == 1
	r.mu.Lock()
	defer r.mu.Unlock()
	stopped := time.Since(r.id.OutlivedAt) < young // the process's clock
	for _, o := range r.note.Origins {
		all = append(all, o.ClusterID)
		if alone && (stopped || time.Since(o.Until) < young) {
			toThese = append(toThese, o.ClusterID)
		}
	}
	return all, toThese
}

// tokensAbove is where the tokens of this history begin; 0 if it has granted none.
func (r *Replica) tokensAbove() fence.Token {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.id.Unserved || r.note.Restored == nil {
		return 0
	}
	return r.note.Restored.TokensAbove
}

func (r *Replica) hasGivenWay() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.id.OutlivedBy != nil
}

// lowerThan reports whether this node stops, and not the other, if both would.
func (r *Replica) lowerThan(a peer.Reply) bool {
	return cmp.Or(cmp.Compare(r.tokensAbove(), a.TokensAbove), cmp.Compare(r.ClusterID(), a.ClusterID)) < 0
}

// outlived asks each known member once. If one leads the old cluster, it records that in
// the data directory and returns the error with which this node stops.
func (r *Replica) outlived() error {
	_, toThese := r.origins()
	if len(toThese) == 0 {
		return nil
	}
	members := make(map[string]string) // none are known after a restore
	r.mu.Lock()
	maps.Copy(members, r.note.Members)
	at := make(map[string]string)
	for _, address := range append(slices.Collect(maps.Values(members)), r.sought, r.id.Outlived) {
		at[address] = address
	}
	for m := range r.reported {
		members[string(m.ID)], at[m.Address] = m.Address, m.Address
	}
	r.mu.Unlock()
	delete(at, "")
	for address, a := range r.peers.IntroduceAll(slices.Collect(maps.Keys(at)), peer.Hello{Members: members, Address: cmp.Or(r.cfg.PeerAddress, r.nodeID)}) {
		related := slices.ContainsFunc(append(a.Origins, a.ClusterID), func(id string) bool { return slices.Contains(toThese, id) })
		if a.ClusterID == r.ClusterID() || !related || a.GivesWay && !r.lowerThan(a) {
			continue
		}
		if !a.Leads {
			r.mu.Lock()
			for name, address := range a.Members {
				r.reported[peer.Endpoint{ID: raft.ServerID(name), Address: address}] = true
			}
			r.mu.Unlock()
			continue
		}
		to, stays := &successor{a.ClusterID, a.NodeID, address, a.Known, r.tokensAbove() > a.TokensAbove}, false
		err := r.saveIdentity(func(id *identity) {
			// It may have granted its first lock since it asked, and the other may have seen
			// that, and stop itself. From now on the others see that this one does: hasGivenWay.
			if stays = a.GivesWay && !r.lowerThan(a); !stays {
				id.Outlived, id.OutlivedAt, id.OutlivedBy = to.Address, time.Now(), to // the process's clock
			}
		})
		if stays {
			continue
		}
		if err != nil {
			r.logger.Error("cannot write down that this directory must not be used any more", zap.Error(err))
		}
		return r.givenWay(to)
	}
	return nil
}

// giveWay stops this node once it is outlived.
func (r *Replica) giveWay() {
	defer r.group.Done()
	for r.sleep(time.Second) {
		if err := r.outlived(); err != nil {
			r.fail(excluded{err})
			return
		}
	}
}

// ForeignPeers asks the other members of cfg.InitialCluster whether they belong
// to this node's cluster, before this node serves. It fails when all belong to
// another one, or this node has to give way: see superseded.go. Those that do not
// answer count as its own, unless this node could grant locks alone.
func (r *Replica) ForeignPeers() error {
	if err := r.outlived(); err != nil || !r.hasPort() || r.ClusterID() == "" {
		return err
	}
	var foreign error
	origins, _ := r.origins()
	answers := r.introduceToList(r.cfg.PeerAddress)
	for _, name := range slices.Sorted(maps.Keys(r.cfg.InitialCluster)) {
		a, ok := answers[r.cfg.InitialCluster[name]]
		switch {
		case name == r.nodeID:
		case !ok && r.voters() > 1, ok && a.History && a.ClusterID == r.ClusterID():
			return nil
		case !ok || !a.History || a.ClusterID == "":
		case slices.Contains(origins, a.ClusterID) && (!a.Leads || r.voters() > 1): // what is left of an old cluster
		default:
			foreign = r.foreign(r.cfg.InitialCluster[name], a)
		}
	}
	return foreign
}

// foreign says that a member that this node should know is of another cluster.
func (r *Replica) foreign(address string, a peer.Reply) error {
	return refuse("data directory %s is of cluster %s, but %w: start this node with its own cluster's addresses, or %s",
		r.dir, r.ClusterID(), &peer.OtherClusterError{Node: peer.Endpoint{ID: a.NodeID, Address: address}, ClusterID: a.ClusterID}, r.instead(a, r.tokensAbove() > a.TokensAbove))
}

// instead says with which directory another cluster would let this node in. Its tokens may
// begin lower than this node's.
func (r *Replica) instead(a peer.Reply, lower bool) string {
	anew, renamed := "start it with an empty directory and --join", "start it with an empty directory, --join and another --node-id"
	aside, was := r.aside(a.ClusterID)
	var other string
	switch {
	case a.Known == "": // it was removed there
		other = anew
	case peer.Name(a.NodeID) == r.nodeID, aside != "" && a.Known != was: // another member has replaced it
		other = renamed
	case aside != "":
		other = fmt.Sprintf("move %s out of this directory, and start it with that", aside)
	default: // the member of its name may be itself, with the directory that it had
		other = fmt.Sprintf("start it with its directory of cluster %s; if that is lost: %s or, if no other %s runs, distlock cluster remove %s, then %s", a.ClusterID, renamed, r.nodeID, r.nodeID, anew)
	}
	if lower {
		other += fmt.Sprintf("; but if this node has granted locks, guards refuse the lower tokens of that cluster: "+
			"then distlock cluster backup FILE there, stop its members, distlock cluster restore FILE --data-dir %s --node-id %s --force, start that, and let the others join it with empty directories", r.dir, r.nodeID)
	}
	return other
}

// aside is where a restore has moved what this directory had of a cluster, and which member it
// was there; "" for none.
func (r *Replica) aside(cluster string) (dir string, was raft.ServerID) {
	files, _ := filepath.Glob(filepath.Join(r.dir, datadir.Aside+"*", datadir.IdentityFile)) // fails only for a wrong pattern
	for _, file := range files {
		var id identity
		if text, err := os.ReadFile(file); err == nil && json.Unmarshal(text, &id) == nil && id.ClusterID == cluster {
			return filepath.Dir(file), peer.ID(id.NodeID, id.Incarnation)
		}
	}
	return "", ""
}
