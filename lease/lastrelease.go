package lease

import (
	"hash/fnv"

	"github.com/distlock/distlock/lease/machine"
)

// LastReleases holds the stamp of each group's last clean release, by the hash of its prefix. Hashes
// keep it small whatever the prefixes are.
//
// Every member derives the stamps from the entries that it applies, and the log saves them beside
// each snapshot. A restarted or new member therefore arrives at the same stamps. They are not part
// of the machine, because each member has its own list of groups.
type LastReleases map[uint64]int64

// key returns a group's key in LastReleases.
func (g *Groups) key(group int) uint64 {
	hash := fnv.New64a()
	if group < len(g.prefixes) {
		hash.Write([]byte(g.prefixes[group]))
	}
	return hash.Sum64()
}

// SetGroups enables metrics per group of locks, unless groups is nil. Call it before the store is
// given to a log or a manager.
func (s *Store) SetGroups(groups *Groups) {
	if groups != nil {
		s.groups, s.lastReleases = groups, make([]int64, len(groups.prefixes)+1)
	}
}

// recordReleases updates the stamps after a batch. The latest release in the log wins even if its
// stamp is lower, so that the next release corrects a stamp from a wrong clock.
func (s *Store) recordReleases(events []Event) {
	for i := range events {
		if e := &events[i]; e.Kind == machine.EventHoldEnded && e.Cause == machine.EndReleased && !e.Unused {
			for _, lock := range e.Locks {
				s.lastReleases[s.groups.groupOf(lock.Name)] = e.Stamp
			}
		}
	}
}

// LastReleases returns the stamps to save with a snapshot.
func (s *Store) LastReleases() LastReleases {
	s.mu.RLock()
	defer s.mu.RUnlock()
	saved := make(LastReleases)
	for group, stamp := range s.lastReleases {
		if stamp != 0 {
			saved[s.groups.key(group)] = stamp
		}
	}
	return saved
}

// RestoreLastReleases adopts the stamps that were saved with a snapshot. A group that the snapshot
// lacks keeps its stamp.
func (s *Store) RestoreLastReleases(saved LastReleases) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for group := range s.lastReleases {
		if stamp, ok := saved[s.groups.key(group)]; ok {
			s.lastReleases[group] = stamp
		}
	}
}
