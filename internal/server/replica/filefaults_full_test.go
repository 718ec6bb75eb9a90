//go:build full && !race && linux && (amd64 || arm64)

// The race detector would add many minutes to these tests.

package replica

import (
	"bytes"
	"path/filepath"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/explore"
)

// depose isolates the victim, which appends entries that are never committed, and returns the next leader.
func (s *faultScene) depose(entries, size int) *node {
	s.net.set(true, bothDirections(s.victim.nodeID, s.others(s.victim)...)...)
	for range entries {
		s.victim.raft.Apply(emptyNote(size), 0)
		time.Sleep(time.Millisecond)
	}
	next := s.leader(s.victim.nodeID)
	s.grant(next, 0)
	return next
}

// emptyNote returns an entry of the given size that changes nothing.
func emptyNote(size int) []byte {
	return append([]byte{noteMark, '{', '}'}, bytes.Repeat([]byte(" "), size)...)
}

func (s *faultScene) armAndReconnect() {
	s.arm()
	s.net.set(false, bothDirections(s.victim.nodeID, s.others(s.victim)...)...)
}

// settleSnapshots waits for the snapshots that follow the first level change.
func (s *faultScene) settleSnapshots() {
	for _, n := range s.nodes {
		eventually(s.t, "the snapshots of the new level", func() bool { return !n.fsm.levelRaised.Load() })
	}
}

var clusterScenarios = []runningScenario{
	{"truncation in a segment", 3, func(s *faultScene) {
		s.settleSnapshots()
		s.grant(s.victim, smallSegment)
		s.grant(s.victim, 0)
		s.depose(5, 0)
		s.armAndReconnect()
	}},
	{"truncation of segments", 3, func(s *faultScene) {
		s.settleSnapshots()
		s.grant(s.victim, 0)
		s.depose(8, smallSegment/2)
		s.armAndReconnect()
	}},
	{"installation", 3, func(s *faultScene) {
		s.settleSnapshots()
		next := s.depose(2, 0)
		for range 40 { // more than the leader caches, or has sent already
			s.grant(next, 0)
		}
		next.snapshot()
		s.armAndReconnect()
	}},
	{"election and rotation", 3, func(s *faultScene) {
		s.settleSnapshots()
		old := s.victim
		s.victim = s.nodes[s.others(old)[0]]
		s.arm()
		old.TransferLeadership(s.victim.nodeID)
		s.grant(s.leader(), smallSegment)
	}},
	{"vote and rotation", 3, func(s *faultScene) {
		s.settleSnapshots()
		old, others := s.victim, s.others(s.victim)
		s.victim = s.nodes[others[0]]
		s.arm()
		old.TransferLeadership(others[1])
		s.grant(s.leader(), smallSegment)
	}},
}

// TestFileFaultsOfMember fails each file operation of a truncation, an installation and an election. That takes
// minutes, so only an exploration plays more than the first scenario.
func TestFileFaultsOfMember(t *testing.T) {
	withFaultyDisk(t, func(disk *faultyDisk) {
		if !explore.Long() {
			clusterScenarios[0].sweep(t, disk, true)
			return
		}
		rotation.sweep(t, disk, false)
		compaction.sweep(t, disk, true)
		for _, scenario := range clusterScenarios {
			scenario.sweep(t, disk, true)
			if scenario.name == "installation" || scenario.name == "truncation of segments" { // the victim survives many of their faults
				scenario.sweep(t, disk, false)
			}
		}
	})
}

// TestFileFaultsAtStart fails each file operation of a start that needs space.
func TestFileFaultsAtStart(t *testing.T) {
	withFaultyDisk(t, func(disk *faultyDisk) {
		sweep(t, disk, "first start", fileCall.needsSpace, func(t *testing.T, s *faultScene) {
			s.startMembers(t, 0)
			s.checkFaultyStart(Config{NodeID: "n1", Dir: filepath.Join(t.TempDir(), "data")})
		})
		sweep(t, disk, "after a failed first entry", fileCall.needsSpace, func(t *testing.T, s *faultScene) {
			s.startMembers(t, 0)
			cfg := Config{NodeID: "n1", Dir: filepath.Join(t.TempDir(), "data")}
			disk.arm(cfg.Dir, fault{at: fileCall{"pwrite", "./N.wal", 1}})
			if _, err := s.tryStart(cfg); err == nil {
				t.Fatal("the first start succeeded")
			}
			s.checkFaultyStart(cfg)
		})
		for _, failed := range []fileCall{{"pwrite", "./wal-meta.db", 1}, {"create", "./N.wal", 1}, {"fallocate", "./N.wal", 1}} {
			sweep(t, disk, "after a failed "+failed.kind, fileCall.needsSpace, func(t *testing.T, s *faultScene) {
				s.startMembers(t, 1)
				s.victim.snapshot()
				disk.arm(s.victim.cfg.Dir, fault{at: failed})
				s.grant(s.victim, smallSegment)
				if _, struck := disk.repair(); !struck {
					t.Fatalf("the rotation did not reach %v", failed)
				}
				s.checkFaultyStart(s.stop(s.victim))
			})
		}
	})
}
