package replica

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// Followed is a member's replication state, as its leader sees it.
type Followed struct {
	ID      string
	Answers bool
	Lag     uint64 // log entries that it lacks
}

// Followed returns all members, including this node, or nil if it does not lead. It does not block.
func (r *Replica) Followed() []Followed {
	if r.raft.State() != raft.Leader {
		return nil
	}
	last := r.raft.LastIndex()
	var list []Followed
	for _, s := range r.servers() {
		f := Followed{ID: peer.Name(s.ID), Answers: true}
		if s.ID != r.self && r.hasPort() {
			f.Answers, f.Lag = r.transport.followerState(s.ID, last)
		}
		list = append(list, f)
	}
	return list
}

// Sizes describes the files in a data directory.
type Sizes struct {
	Log, Snapshots int64 // bytes
	// SnapshotAt is when the newest snapshot was written, or zero if there is none. Behind is the
	// number of entries applied since then.
	SnapshotAt time.Time
	Behind     uint64
}

// Sizes stats the files, so it blocks if their file system hangs.
func (r *Replica) Sizes() (s Sizes) {
	for _, file := range logstore.Segments(r.cfg.Dir) {
		s.Log += sizeOf(filepath.Join(r.cfg.Dir, file))
	}
	files, _ := filepath.Glob(filepath.Join(r.cfg.Dir, datadir.SnapshotsDir, "*", "*"))
	for _, file := range files {
		s.Snapshots += sizeOf(file)
	}
	s.Behind = r.raft.AppliedIndex()
	list, err := r.disk.Snapshots.List() // the newest first
	if err != nil || len(list) == 0 {
		return s
	}
	if info, err := os.Stat(filepath.Join(r.cfg.Dir, datadir.SnapshotsDir, list[0].ID)); err == nil {
		s.SnapshotAt = info.ModTime()
	}
	s.Behind -= min(list[0].Index, s.Behind)
	return s
}

// sizeOf returns a file's size, or 0 if the file has been deleted.
func sizeOf(file string) int64 {
	info, err := os.Stat(file)
	if err != nil {
		return 0
	}
	return info.Size()
}

// Members queries every member's state. It also returns the leader's name, if known, and this
// node's term. A member is healthy if it responds and has caught up. Members works on any node.
func (r *Replica) Members(ctx context.Context) (list []lease.Member, leader string, term uint64) {
	leaderID, serves := r.leader.get().id, r.Err() == nil
	if !serves {
		leaderID = ""
	}
	servers := r.servers()
	timeout := membersTimeout(ctx)
	var errs map[raft.ServerID]error
	var retest sync.WaitGroup
	retest.Go(func() { errs = r.reach.probe(r.reach.suspects(servers), timeout) })
	answers := r.probeAll(servers, timeout)
	retest.Wait()
	furthest := uint64(0)
	for _, s := range servers {
		furthest = max(furthest, answers[s.ID].GetAppliedIndex())
	}
	for _, s := range servers {
		about := answers[s.ID]
		m := lease.Member{
			PeerAddress: string(s.Address), Role: roleOf(s), Leader: s.ID == leaderID,
			ClientAddress: about.GetClientAddress(), AppliedIndex: about.GetAppliedIndex(), Version: about.GetVersion(), Policy: about.GetPolicy(),
			Healthy: about != nil && about.GetAppliedIndex()+r.maxLag() >= furthest, SyncTime: syncTimeOf(about), Settings: settingsOf(about),
		}
		if m.Trouble = describeTrouble(errs[s.ID]); m.Trouble == "" && about == nil {
			m.Trouble = "no response"
		}
		m.ID, m.Incarnation = peer.SplitID(s.ID)
		if s.ID == r.self {
			m.PeerAddress, m.Healthy = r.cfg.PeerAddress, m.Healthy && serves
		}
		list = append(list, m)
	}
	slices.SortFunc(list, func(a, b lease.Member) int { return strings.Compare(a.ID, b.ID) })
	return list, peer.Name(leaderID), r.raft.CurrentTerm()
}

// probeAll is probeOthers, and includes this node.
func (c *core) probeAll(servers []raft.Server, timeout time.Duration) map[raft.ServerID]*peerpb.AboutResponse {
	var own sync.WaitGroup
	own.Go(func() { c.diskProbe.refresh(timeout / 2) })
	answers := c.probeOthers(servers, timeout)
	own.Wait()
	answers[c.self] = c.about()
	return answers
}

// syncTimeOf returns a member's sync time, or 0 if it is unknown.
func syncTimeOf(about *peerpb.AboutResponse) time.Duration {
	return time.Duration(about.GetSyncNanos())
}

// membersTimeout is how long a query waits for a hung member or disk. It is at most half of the
// remaining time, so that a response still reaches the caller.
func membersTimeout(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(time.Second, time.Until(deadline)/2)
	}
	return time.Second
}

// Commits waits until all entries currently in the leader's log are committed. It fails if ctx
// is done first.
func (r *Replica) Commits(ctx context.Context) error {
	last, poll := r.raft.LastIndex(), time.Tick(10*time.Millisecond)
	for r.raft.CommitIndex() < last {
		select {
		case <-poll:
		case <-ctx.Done():
			return errors.New("changes are not being committed: too few other members are writing to their disks")
		}
	}
	return nil
}
