package stack

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// consensus is the part of the world that checks Raft's promises at the moment they break. A client
// would suffer only after a second fault.
type consensus struct {
	leaderTerm uint64 // of the latest leader; only the test's goroutine uses it

	mu         sync.Mutex
	synced     map[logPosition]uint64 // the term of each entry on a disk
	committed  []uint64               // the term of each committed entry, from index 1; 0 if it is unknown
	lastChange uint64                 // the highest index at which a member has stored a membership change
}

type logPosition struct {
	member string
	index  uint64
}

// recordedLog is a log below its virtual disk, so it sees entries once they are synced.
type recordedLog struct {
	raft.LogStore
	w *world
	p *process
}

func (l recordedLog) StoreLogs(entries []*raft.Log) error {
	if err := l.LogStore.StoreLogs(entries); err != nil || l.p.dead.Load() {
		return err
	}
	c := &l.w.consensus
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.synced == nil {
		c.synced = make(map[logPosition]uint64)
	}
	for _, entry := range entries {
		c.synced[logPosition{l.p.member, entry.Index}] = entry.Term
		if entry.Type == raft.LogConfiguration && entry.Index > c.lastChange { // a leader stores it before it sends it
			c.lastChange = entry.Index
			signal(l.w.changeWrite)
		}
	}
	return nil
}

// DeleteRange fails the run if it deletes a committed entry that is in no snapshot.
func (l recordedLog) DeleteRange(first, last uint64) error {
	if l.p.dead.Load() {
		return l.LogStore.DeleteRange(first, last)
	}
	c, snapshot := &l.w.consensus, l.p.snapshotIndex()
	c.mu.Lock()
	defer c.mu.Unlock()
	for index := max(first, snapshot+1); index <= last; index++ {
		at := logPosition{l.p.member, index}
		isCommitted := index <= uint64(len(c.committed)) && c.synced[at] == c.committed[index-1]
		if isCommitted && c.synced[at] != 0 {
			l.w.failf("SAFETY: %s deletes the committed entry %d, and its snapshot ends at %d", l.p.member, index, snapshot)
		}
		delete(c.synced, at)
	}
	return l.LogStore.DeleteRange(first, last)
}

// snapshotIndex returns the last entry of the newest snapshot on the disk, or 0.
func (p *process) snapshotIndex() (newest uint64) {
	entries, _ := os.ReadDir(filepath.Join(p.dir, datadir.SnapshotsDir))
	for _, entry := range entries {
		var term, index uint64
		if _, err := fmt.Sscanf(entry.Name(), "%d-%d-", &term, &index); err == nil && !strings.HasSuffix(entry.Name(), datadir.Unfinished) {
			newest = max(newest, index)
		}
	}
	return newest
}

// checkCommit fails unless an entry that a process is the first to commit is on a majority of disks, and with it
// all earlier ones. It runs before the results are sent. While a member is added or removed, it accepts either majority.
func (w *world) checkCommit(p *process) {
	r := p.replica.Load()
	if r == nil || p.dead.Load() {
		return
	}
	c, now, last := &w.consensus, w.current(), r.CommitIndex()
	c.mu.Lock()
	defer c.mu.Unlock()
	if last <= uint64(len(c.committed)) {
		return
	}
	for index := uint64(len(c.committed) + 1); index <= last; index++ {
		c.committed = append(c.committed, c.synced[logPosition{p.member, index}])
	}
	var disks []string
	for _, name := range now.members() {
		if term := c.synced[logPosition{name, last}]; term != 0 && term == c.committed[last-1] {
			disks = append(disks, name)
		}
	}
	if !isMajorityOf(now.voters, disks) && !isMajorityOf(now.members(), disks) {
		w.failf("SAFETY: %s has committed entry %d, which is only on the disks of %v", p.member, last, disks)
	}
}

// checkDeposedLeaders asks each member that still leads in a term before the latest leader's to confirm
// a renewal. Clients rarely ask in that short time.
func (w *world) checkDeposedLeaders(leaderTerm uint64) {
	w.leaderTerm = max(w.leaderTerm, leaderTerm)
	for _, m := range w.members {
		r := m.replica()
		if r == nil || r.Followed() == nil {
			continue
		}
		if term, latest := r.Term(), w.leaderTerm; term < latest {
			r.Confirm(term, func(err error) {
				if err == nil {
					w.failf("SAFETY: %s confirms a renewal in term %d, although term %d has a leader", m.name, term, latest)
				}
			})
		}
	}
}
