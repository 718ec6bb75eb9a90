package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/peer"
)

// Introductions: what nodes ask each other before they are members, or when
// they are not certain that they still are. A stranger gets no answer.

// whoIs asks a node that waits to be added for its id. A node of a build before
// incarnations has only its name.
func (r *Replica) whoIs(name, address string) (raft.ServerID, error) {
	a, err := r.peers.Introduce(address, peer.Hello{})
	switch {
	case errors.Is(err, peer.ErrLegacy) && r.cfg.Store.Level() < incarnationsLevel:
		return raft.ServerID(name), nil
	case err != nil:
		return "", err
	case a.History:
		return "", fmt.Errorf("it is of cluster %s", a.ClusterID)
	case peer.Name(a.NodeID) != name:
		return "", fmt.Errorf("there is node %s", peer.Name(a.NodeID))
	}
	return a.NodeID, nil
}

// keepList stores the list of a new cluster before anybody is answered: the
// node may be one of its first members before it knows, and must not begin
// alone when it is started again without the list.
func (r *Replica) keepList() error {
	if r.cfg.Join || len(r.configuration().Servers.Servers) > 0 {
		return nil
	}
	kept, given := r.id.List, r.cfg.InitialCluster // only Open's goroutine runs
	switch {
	case len(given) > 1 && maps.Equal(given, kept):
	case len(given) > 1:
		if err := r.saveIdentity(func(id *identity) { id.List = given }); err != nil {
			return fmt.Errorf("data directory %s: %w", r.dir, datadir.CannotWrite(r.dir, err))
		}
	case len(kept) == 0:
	case given != nil:
		return &ListError{NodeID: r.nodeID, Ours: addresses(given), Other: "before that", Theirs: addresses(kept)}
	case !r.hasPort() || kept[r.nodeID] != r.cfg.PeerAddress:
		return refuse("data directory %s is of a node of a new cluster that has not begun, %s: start it with --peer-address %s", r.dir, addresses(kept), kept[r.nodeID])
	default:
		r.cfg.InitialCluster = kept
	}
	return nil
}

// betweenIntroductions is how long a node waits before it asks again.
const betweenIntroductions = 100 * time.Millisecond

// found begins a new cluster with the nodes of cfg.InitialCluster. The node
// with the smallest name writes the first entry of the log, once all nodes have
// answered with the same list and without a history. A majority would not be
// enough: one of the nodes could be a member that has lost its disk, and an
// empty cluster would form beside one that has granted locks. The other nodes
// receive that entry. found ends once this node has it, or with the node.
//
// A node without a list, or alone on it, may be a member that has lost its directory:
// then the others look for it all the time. So it first gives them time to find it.
func (r *Replica) found() {
	defer r.group.Done()
	list := r.cfg.InitialCluster
	if len(list) < 2 {
		listed := len(list) > 0
		list = map[string]string{r.nodeID: r.cfg.PeerAddress}
		select {
		case <-time.After(max(soughtWithin, r.cfg.ElectionTimeout)):
		case <-r.closing:
			return
		}
		if err := r.saveIdentity(func(id *identity) { id.Alone = time.Now() }); err != nil { // the process's clock
			r.fail(fmt.Errorf("data directory %s: %w", r.dir, datadir.CannotWrite(r.dir, err)))
			return
		}
		if !listed {
			r.logger.Info("a new cluster begins, of this node alone: if it is to join another one, stop it, remove its data directory, and start it with --join")
		}
	}
	names := slices.Sorted(maps.Keys(list))
	began := time.Now() // the process's clock, for messages to an operator
	said := false
	for len(r.configuration().Servers.Servers) == 0 {
		ids, missing, err := r.meet(names)
		if err != nil {
			r.fail(excluded{err})
			return
		}
		if len(missing) == 0 && names[0] == r.nodeID {
			var first raft.Configuration
			for _, name := range names {
				first.Servers = append(first.Servers, raft.Server{ID: ids[name], Address: raft.ServerAddress(list[name])})
			}
			if err := r.wait(func() raft.Future { return r.raft.BootstrapCluster(first) }); err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
				r.fail(fmt.Errorf("data directory %s: %w", r.dir, datadir.Cause(err)))
				return
			}
			r.lookForLeader()
		}
		if len(missing) > 0 && !said && time.Since(began) > 2*time.Second {
			said = true
			r.logger.Info("a new cluster begins once all of its members run", zap.String("waitingFor", strings.Join(missing, ", ")))
		}
		select {
		case <-time.After(betweenIntroductions):
		case <-r.closing:
			return
		}
	}
}

// soughtWithin is how long members take, at most, to find one that has lost its
// directory, if they elect a leader twice a second. A leader asks ten times as often.
const soughtWithin = time.Second

// meet introduces this node to the others of a new cluster. It returns their
// ids, and the nodes that do not answer. It fails when this node does not
// belong to them.
func (r *Replica) meet(names []string) (ids map[string]raft.ServerID, missing []string, err error) {
	list := r.cfg.InitialCluster
	ids = map[string]raft.ServerID{r.nodeID: r.self}
	answers := r.introduceToList("")
	for _, name := range names {
		a, ok := answers[list[name]]
		switch {
		case name == r.nodeID:
		case !ok:
			missing = append(missing, fmt.Sprintf("%s (%s)", name, list[name]))
		case a.History && a.Known == r.self: // the cluster has begun, and this node has not noticed yet
			missing = append(missing, name)
		case a.History && a.Known == "":
			return nil, nil, refuse("node %s at %s has a history already, of cluster %s, without %s: start %s with --join to add it, or all with the same --initial-cluster and empty directories",
				peer.Name(a.NodeID), list[name], a.ClusterID, r.nodeID, r.nodeID)
		case a.History:
			return nil, nil, &ReplacedError{NodeID: r.nodeID, Other: peer.Name(a.NodeID), ClusterID: a.ClusterID}
		case a.Members == nil: // it may have lost the directory of a member, or be one of the list by mistake
			missing = append(missing, fmt.Sprintf("%s (%s was started with --join)", name, list[name]))
		case !maps.Equal(a.Members, list):
			return nil, nil, &ListError{NodeID: r.nodeID, Ours: addresses(list), Other: peer.Name(a.NodeID), Theirs: addresses(a.Members)}
		case peer.Name(a.NodeID) != name:
			return nil, nil, refuse("--initial-cluster says that %s is at %s, where %s is", name, list[name], peer.Name(a.NodeID))
		default:
			ids[name] = a.NodeID
		}
	}
	return ids, missing, nil
}

// beginning is how a node gets its log.
type beginning int

const (
	goesOn   beginning = iota // it has a log
	alone                     // it writes the first entry
	together                  // it begins with the others of its list, if there are any
	joins                     // a leader gives it one
)

// begins decides how this node gets its log, and removes what a killed first
// start has left. It is called before raft runs.
func (r *Replica) begins() (beginning, error) {
	if err := r.forgetHalfBegun(); err != nil {
		return 0, &CorruptError{File: r.dir, Err: err}
	}
	if err := r.keepList(); err != nil {
		return 0, err
	}
	if r.hasPort() {
		r.peers.Accept() // it reads the list
		if err := r.confirmAddress(); err != nil {
			return 0, err
		}
	}
	existing, err := raft.HasExistingState(r.disk, r.disk, r.disk.Snapshots)
	switch {
	case err != nil:
		return 0, &CorruptError{File: r.dir, Err: err}
	case existing:
		return goesOn, nil
	case r.cfg.Join:
		return joins, nil
	case r.ClusterID() != "": // two histories would have the same cluster id
		return 0, refuse("data directory %s is of a node that cluster %s took in and that has nothing of its log yet: start it with --join", r.dir, r.ClusterID())
	case r.hasPort():
		return together, nil
	}
	return alone, nil
}

// forgetHalfBegun repeats a first start whose process died after raft's
// BootstrapCluster had written term 1 and before it wrote the first entry: raft
// takes the term for a history, and would wait for ever for a leader. Nobody
// can have voted in term 1.
func (r *Replica) forgetHalfBegun() error {
	key := []byte("CurrentTerm")
	if term, err := r.disk.GetUint64(key); r.cfg.Join || err != nil || term != 1 {
		return nil // HasExistingState reports the error
	}
	last, err := r.disk.LastIndex()
	if err != nil || last > 0 {
		return err
	}
	if list, err := r.disk.Snapshots.List(); err != nil || len(list) > 0 {
		return err
	}
	return r.disk.Stable().SetUint64(key, 0)
}

// addresses formats members like --initial-cluster.
func addresses(members map[string]string) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(members)) {
		list = append(list, name+"="+members[name])
	}
	return strings.Join(list, ",")
}

// introduceToList introduces this node to the other nodes of the initial cluster.
func (r *Replica) introduceToList(address string) map[string]peer.Reply {
	others := maps.Clone(r.cfg.InitialCluster)
	delete(others, r.nodeID)
	return r.peers.IntroduceAll(slices.Collect(maps.Values(others)), peer.Hello{Members: r.cfg.InitialCluster, Address: address})
}
