//go:build linux && (amd64 || arm64)

package replica

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/lease/machine"
)

// faultScene is a cluster in which the disk of one member, the victim, is about to fail.
type faultScene struct {
	*cluster
	disk    *faultyDisk
	fault   fault
	victim  *node
	logs    *observer.ObservedLogs
	asked   int
	granted []string
	stopped bool // the fault has stopped the victim, or kept it from starting
}

const smallSegment = 2048

// startMembers starts the members. The leader is the victim.
func (s *faultScene) startMembers(t *testing.T, members int) {
	core, logs := observer.New(zap.WarnLevel)
	alter := func(cfg *Config) { cfg.SegmentSize, cfg.TrailingEntries, cfg.Logger = smallSegment, 1, zap.New(core) }
	s.logs = logs
	if members > 1 {
		s.cluster = newCluster(t, members, alter)
	} else {
		s.cluster = &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node), alter: alter}
	}
	if members == 1 {
		s.start(Config{NodeID: "n1"})
	}
	if members > 0 {
		s.victim = s.leader()
		waitForLevel(t, s.victim.Replica, machine.NewestLevel)
		s.grant(s.victim, 0)
		s.waitConverged(s.victim)
	}
}

// grant asks for a new lock with an entry of at least size bytes. The request may fail.
func (s *faultScene) grant(leader *node, size int) {
	s.asked++
	name := fmt.Sprint("lock/", s.asked)
	out, err := propose(leader.Replica, &machine.Acquire{
		Request: machine.RequestID(s.asked), Names: []string{name}, Mode: machine.Exclusive, TTL: 1e9,
		Metadata: []machine.Meta{{Key: "pad", Value: strings.Repeat("x", size)}},
	})
	if err == nil && out.Results[0].Hold != nil {
		s.granted = append(s.granted, name)
	}
	synctest.Wait() // for a rotation
}

// snapshot makes a member take a snapshot and compact its log. That may fail.
func (n *node) snapshot() { n.wait(func() raft.Future { return n.raft.Snapshot() }) }

// arm begins the part of a scenario whose file operations fail.
func (s *faultScene) arm() {
	synctest.Wait()
	s.disk.arm(s.victim.cfg.Dir, s.fault)
}

func namesCause(text any) bool { return strings.Contains(fmt.Sprint(text), errNoSpace.Error()) }

func (s *faultScene) victimHasStoppedOrCaughtUp() bool {
	for _, n := range s.nodes {
		if n.reportedState().Leader && n.raft.State() == raft.Leader && s.victim.raft.AppliedIndex() == n.raft.LastIndex() {
			return true
		}
	}
	return s.victim.Err() != nil
}

// checkKilledVictim checks that the victim's directory would have all that it has applied, if it were killed now.
func (s *faultScene) checkKilledVictim() {
	synctest.Wait()
	want := s.victim.store.View().Counts().Locks
	_, state, err := readDirectory(copyDir(s.t, s.victim.cfg.Dir))
	if err != nil {
		s.t.Fatalf("after a kill: %v", err)
	}
	if got := state.view.Counts().Locks; got < want {
		s.t.Errorf("after a kill, the directory has %d locks, want %d", got, want)
	}
}

// checkRestart starts the victim again, which must have every acknowledged lock and store more.
func (s *faultScene) checkRestart(cfg Config) {
	s.victim = s.start(cfg)
	leader := s.leader()
	s.grant(leader, smallSegment)
	s.grant(leader, 0)
	s.waitConverged(leader)
	s.victim.store.Read(func(m *machine.Machine) {
		for _, name := range append(s.granted, fmt.Sprint("lock/", s.asked)) {
			if _, ok := m.Lock(name); !ok {
				s.t.Errorf("%s is missing after the restart", name)
			}
		}
	})
	s.checkKilledVictim()
}

// checkRunningVictim follows a scenario. The victim must continue, or stop and name the cause. Only while
// the fault lasts may it fall behind, with a warning.
func (s *faultScene) checkRunningVictim(thenSnapshot bool) {
	eventually(s.t, "the victim catches up, stops or warns", func() bool {
		hasWarned := s.logs.Filter(func(e observer.LoggedEntry) bool { return namesCause(e.ContextMap()) }).Len() > 0
		return s.victimHasStoppedOrCaughtUp() || (s.fault.lasting && hasWarned)
	})
	synctest.Wait()
	s.disk.repair()
	left, _ := filepath.Glob(filepath.Join(s.victim.cfg.Dir, datadir.SnapshotsDir, "[0-9]*"+datadir.Unfinished)) // not a download in progress
	if len(left) > 0 && s.fault.at.needsSpace() {
		s.t.Errorf("unfinished snapshots still use space: %v", left)
	}
	s.checkKilledVictim()
	if thenSnapshot {
		s.victim.snapshot()
		s.checkKilledVictim()
	}
	if s.victim.Err() == nil {
		s.grant(s.leader(), 0)
		eventually(s.t, "the victim catches up or stops", s.victimHasStoppedOrCaughtUp)
	}
	err := s.victim.Err()
	if s.stopped = err != nil; s.stopped && !namesCause(err) {
		s.t.Errorf("the victim stopped with %q, want the cause", err)
	}
	s.checkRestart(s.stop(s.victim))
}

// checkFaultyStart starts the victim on the faulty disk.
func (s *faultScene) checkFaultyStart(cfg Config) {
	s.disk.arm(cfg.Dir, s.fault)
	n, err := s.tryStart(cfg)
	if err == nil {
		s.victim = n
		s.checkRunningVictim(false)
		return
	}
	s.disk.repair()
	s.stopped = true
	if !namesCause(err) || errors.As(err, new(*datadir.CorruptError)) {
		s.t.Errorf("the start failed with %q, want the cause and no damage", err)
	}
	s.checkRestart(cfg)
}

// sweep plays a scenario once for each of its file operations that filter accepts, and for each way in which that can fail.
func sweep(t *testing.T, disk *faultyDisk, name string, filter func(fileCall) bool, scenario func(*testing.T, *faultScene)) {
	t.Run(name, func(t *testing.T) {
		outcomes := make(map[string]int)
		play := func(t *testing.T, f fault) (calls []fileCall) {
			s := &faultScene{disk: disk, fault: f}
			defer disk.repair()
			synctest.Test(t, func(t *testing.T) { scenario(t, s) })
			calls, struck := disk.repair()
			switch {
			case f == fault{}:
			case !struck: // the number of periodic calls varies
				outcomes["not reached"]++
			case s.stopped:
				outcomes["stopped"]++
			default:
				outcomes["continued"]++
			}
			return calls
		}
		calls := play(t, fault{})
		for _, call := range calls {
			if !filter(call) {
				continue
			}
			name := strings.ReplaceAll(call.String(), "/", ":")
			t.Run(name, func(t *testing.T) { play(t, fault{at: call}) })
			if call.canBePartial() {
				t.Run(name+" in part", func(t *testing.T) { play(t, fault{at: call, partial: true}) })
			}
			if call.needsSpace() {
				t.Run(name+" and all later", func(t *testing.T) { play(t, fault{at: call, lasting: true}) })
			}
		}
		t.Logf("%s: %d file operations; faults: %v", name, len(calls), outcomes)
		if outcomes["stopped"]+outcomes["continued"] == 0 {
			t.Error("no fault was injected")
		}
	})
}

func anyCall(fileCall) bool { return true }

// runningScenario prepares a cluster, calls faultScene.arm, and then causes the file operations that are to fail.
type runningScenario struct {
	name    string
	members int
	play    func(*faultScene)
}

func (r runningScenario) sweep(t *testing.T, disk *faultyDisk, thenSnapshot bool) {
	sweep(t, disk, fmt.Sprintf("%s,snapshot=%v", r.name, thenSnapshot), anyCall, func(t *testing.T, s *faultScene) {
		s.startMembers(t, r.members)
		r.play(s)
		s.checkRunningVictim(thenSnapshot)
	})
}

var rotation = runningScenario{"rotation", 1, func(s *faultScene) {
	s.arm()
	s.grant(s.victim, smallSegment)
}}

// compaction takes a snapshot that replaces an old one and a segment.
var compaction = runningScenario{"compaction", 1, func(s *faultScene) {
	for range 2 {
		s.victim.snapshot()
		s.grant(s.victim, smallSegment)
	}
	s.grant(s.victim, 0)
	s.arm()
	s.victim.snapshot()
}}

// TestFileFaultsOfSingleServer fails each file operation of a rotation, a snapshot and a compaction.
func TestFileFaultsOfSingleServer(t *testing.T) {
	withFaultyDisk(t, func(disk *faultyDisk) {
		rotation.sweep(t, disk, true)
		compaction.sweep(t, disk, false)
	})
}
