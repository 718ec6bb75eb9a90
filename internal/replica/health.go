package replica

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease"
)

// Followed is a member as its leader knows it without asking.
type Followed struct {
	ID      string
	Answers bool
	Lag     uint64 // entries of the log that it has not got
}

// Followed returns the members, this node among them; nil where another node
// leads. It waits for nobody.
func (r *Replica) Followed() []Followed {
	if r.raft.State() != raft.Leader {
		return nil
	}
	last := r.raft.LastIndex()
	var list []Followed
	for _, s := range r.configuration().Servers.Servers {
		f := Followed{ID: peer.Name(s.ID), Answers: true}
		if s.ID != r.self && r.hasPort() {
			f.Answers, f.Lag = r.transport.follows(s.ID, last)
		}
		list = append(list, f)
	}
	return list
}

// Sizes are those of a data directory's files.
type Sizes struct {
	Log, Snapshots int64 // bytes
	// SnapshotAt is when the newest snapshot was written, zero for none, and Behind
	// how many entries were applied since.
	SnapshotAt time.Time
	Behind     uint64
}

// Sizes looks at the files, which takes as long as their file system does.
func (r *Replica) Sizes() (s Sizes) {
	for _, file := range logstore.Segments(r.dir) {
		s.Log += sizeOf(filepath.Join(r.dir, file))
	}
	files, _ := filepath.Glob(filepath.Join(r.dir, datadir.SnapshotsDir, "*", "*"))
	for _, file := range files {
		s.Snapshots += sizeOf(file)
	}
	s.Behind = r.raft.AppliedIndex()
	list, err := r.disk.Snapshots.List() // the newest first
	if err != nil || len(list) == 0 {
		return s
	}
	if info, err := os.Stat(filepath.Join(r.dir, datadir.SnapshotsDir, list[0].ID)); err == nil {
		s.SnapshotAt = info.ModTime()
	}
	s.Behind -= min(list[0].Index, s.Behind)
	return s
}

// sizeOf returns a file's size; 0 if it has gone meanwhile.
func sizeOf(file string) int64 {
	info, err := os.Stat(file)
	if err != nil {
		return 0
	}
	return info.Size()
}

// Members asks every member for its state. It returns them with the name of the
// leader, if known, and this node's term. A member is healthy if it answers and
// has caught up. Any node may be asked.
func (r *Replica) Members(ctx context.Context) (list []lease.Member, leader string, term uint64) {
	known, serves := r.known(), r.Err() == nil
	if !serves {
		known.id = ""
	}
	servers := r.configuration().Servers.Servers
	list = make([]lease.Member, len(servers))
	within := patience(ctx)
	var group sync.WaitGroup
	for i, s := range servers {
		m := &list[i]
		*m = lease.Member{PeerAddress: string(s.Address), Role: lease.RoleVoter, Leader: s.ID == known.id}
		m.ID, m.Incarnation = peer.SplitID(s.ID)
		if s.Suffrage != raft.Voter {
			m.Role = lease.RoleLearner
		}
		if s.ID == r.self {
			m.PeerAddress = r.cfg.PeerAddress
			m.ClientAddress, m.Healthy, m.AppliedIndex, m.Version, m.Policy = r.cfg.ClientAddress, serves, r.raft.AppliedIndex(), r.cfg.Version, r.policy()
			continue
		}
		if !r.hasPort() {
			continue
		}
		group.Add(1)
		go func() {
			defer group.Done()
			if about, err := r.peers.About(peer.EndpointOf(s), within); err == nil {
				m.ClientAddress, m.Healthy, m.AppliedIndex = about.GetClientAddress(), true, about.GetAppliedIndex()
				m.Version, m.Policy = about.GetVersion(), about.GetPolicy()
			}
		}()
	}
	group.Wait()
	furthest := uint64(0)
	for _, m := range list {
		furthest = max(furthest, m.AppliedIndex)
	}
	near := r.near()
	for i := range list { // a member that answers and is far behind is not healthy
		list[i].Healthy = list[i].Healthy && list[i].AppliedIndex+near >= furthest
	}
	slices.SortFunc(list, func(a, b lease.Member) int { return strings.Compare(a.ID, b.ID) })
	return list, peer.Name(known.id), r.raft.CurrentTerm()
}

// patience is how long a question to all members waits for one that hangs: no more than
// half of the time that is left, so that the answers of the others reach who has asked.
func patience(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(time.Second, time.Until(deadline)/2)
	}
	return time.Second
}
