package replica

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// eachSeed runs a test with one fixed seed, and with random seeds if time allows.
func eachSeed(t *testing.T, test func(t *testing.T, rng *rand.Rand)) {
	for seed := range explore.Seeds(t, 1) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

// replayLog opens a directory's log and applies it. It does not start raft, which would append
// to the log.
func replayLog(dir string) (*machine.View, error) {
	d, err := logstore.Open(logstore.Config{Dir: dir, Logger: zap.NewNop(), SegmentSize: 1 << 20}, func(error) {})
	if err != nil {
		return nil, err
	}
	defer d.Close()
	first, err := d.FirstIndex()
	if err != nil {
		return nil, err
	}
	last, err := d.LastIndex()
	if err != nil {
		return nil, err
	}
	var failed error
	f := &fsm{store: newEmptyStore(), maxLevel: machine.NewestLevel, fail: func(err error) { failed = err }}
	var l raft.Log
	for i := max(first, 1); i <= last; i++ {
		if err := d.GetLog(i, &l); err != nil {
			return nil, err
		}
		if l.Type != raft.LogCommand {
			continue
		}
		f.Apply(&l)
	}
	return f.store.View(), failed
}

// newEmptyStore returns the store of a new history, at the first level.
func newEmptyStore() *lease.Store {
	s := lease.NewStore(0)
	s.Restore(machine.NewAt(0, machine.FirstLevel))
	return s
}

func digest(m *machine.View) uint64 {
	sum := fnv.New64a()
	m.Snapshot(func(chunk []byte) error { sum.Write(chunk); return nil })
	return sum.Sum64()
}

// writeMixedLog writes n entries of various kinds, and returns the state digest after each.
func writeMixedLog(t *testing.T, dir string, rng *rand.Rand, n int) []uint64 {
	t.Helper()
	r := open(t, Config{Dir: dir, SegmentSize: 256 << 10}) // one segment, which is copied often
	defer func() {
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	}()
	waitForLevel(t, r, machine.NewestLevel)
	states := []uint64{digest(r.fsm.store.View())}
	var tokens []fence.Token
	for i := range n {
		var cmd machine.Command
		name := fmt.Sprint("lock/", rng.IntN(8))
		switch k := rng.IntN(8); {
		case k < 4:
			cmd = &machine.Acquire{Request: machine.RequestID(i + 1), Names: []string{name}, Mode: machine.Exclusive, TTL: 1e9, Wait: k < 2,
				Owner: "somebody", Metadata: []machine.Meta{{Key: "n", Value: fmt.Sprint(i)}}}
		case k < 6 && len(tokens) > 0:
			cmd = &machine.Release{Token: tokens[rng.IntN(len(tokens))]}
		case k < 7:
			cmd = &machine.ExpireLeases{Leases: []machine.LeaseID{machine.LeaseID(rng.IntN(i + 1))}, Term: r.raft.CurrentTerm()}
		default:
			cmd = &machine.GrantLease{Request: machine.RequestID(1<<40 + i), TTL: 1e9}
		}
		out, err := propose(r, cmd)
		if err != nil {
			t.Fatal(err)
		}
		if g := out.Results[0].Hold; g != nil {
			tokens = append(tokens, g.Token)
		}
		states = append(states, digest(r.fsm.store.View()))
	}
	return states
}

// entryMagic begins each sealed entry, see logstore.
var entryMagic = [4]byte{0xd1, 0x57, 0x10, 0xc1}

// entriesOf finds where in a segment each sealed entry begins.
func entriesOf(text []byte) []int {
	var list []int
	for at := 0; ; {
		i := bytes.Index(text[at:], entryMagic[:])
		if i < 0 {
			return list
		}
		list = append(list, at+i)
		at += i + len(entryMagic)
	}
}

// TestEveryPrefixOfTheLog truncates a log after and inside each record, and checks that the
// recovered state matches the records before the cut.
func TestEveryPrefixOfTheLog(t *testing.T) {
	eachSeed(t, func(t *testing.T, rng *rand.Rand) {
		records := 20 + rng.IntN(60)
		dir := t.TempDir()
		states := writeMixedLog(t, dir, rng, records)
		segment := logstore.NewestSegment(dir)
		text, err := os.ReadFile(filepath.Join(dir, segment))
		if err != nil {
			t.Fatal(err)
		}
		position := map[uint64]int{digest(newEmptyStore().View()): 0}
		for i, s := range states {
			position[s] = i
		}
		entries := entriesOf(text)
		if len(entries) < records {
			t.Fatalf("%d entries in the file, %d records", len(entries), records)
		}
		before, cuts := -1, 0
		for i, at := range entries {
			end := usedBytes(text)
			if i+1 < len(entries) {
				end = entries[i+1] - beforeMagic - 1
			}
			for _, cut := range []int{at + rng.IntN(end-at), end} {
				torn := append([]byte(nil), text...)
				clear(torn[cut:])
				m, err := replayLog(withSegment(t, dir, segment, torn))
				if err != nil {
					t.Fatalf("cut at %d: %v", cut, err)
				}
				n, ok := position[digest(m)]
				if !ok {
					t.Fatalf("cut at %d: a state that the store never had", cut)
				}
				// Some records change nothing, so position holds the last record for each state.
				if n < before {
					t.Fatalf("cut at %d: the state after %d records, and a shorter log had %d", cut, n, before)
				}
				before = n
				cuts++
			}
		}
		if before != position[states[len(states)-1]] {
			t.Fatalf("the whole log recovers to the state after %d records", before)
		}
		t.Logf("%d cuts of a log of %d records, each a prefix of its history", cuts, records)
	})
}

// withSegment copies a directory and replaces one file in the copy.
func withSegment(t *testing.T, dir, segment string, text []byte) string {
	t.Helper()
	to := t.TempDir()
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if f.IsDir() || f.Name() == segment {
			continue
		}
		b, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err == nil {
			err = os.WriteFile(filepath.Join(to, f.Name()), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(to, segment), text, 0o600); err != nil {
		t.Fatal(err)
	}
	return to
}

// TestFlippedBitsAreNeverServed flips bits throughout a log, and checks that either the damage
// is detected or the recovered state is unchanged. It skips the last record, where damage looks
// like a torn write.
func TestFlippedBitsAreNeverServed(t *testing.T) {
	eachSeed(t, func(t *testing.T, rng *rand.Rand) {
		records := 20 + rng.IntN(60)
		dir := t.TempDir()
		states := writeMixedLog(t, dir, rng, records)
		segment := logstore.NewestSegment(dir)
		text, err := os.ReadFile(filepath.Join(dir, segment))
		if err != nil {
			t.Fatal(err)
		}
		whole := states[len(states)-1]
		entries := entriesOf(text)
		last := entries[len(entries)-1] - beforeMagic - 1
		found, harmless, flips := 0, 0, 2*records
		for range flips {
			at, bit := rng.IntN(last), rng.IntN(8)
			damaged := append([]byte(nil), text...)
			damaged[at] ^= 1 << bit
			m, err := replayLog(withSegment(t, dir, segment, damaged))
			var corrupt *datadir.CorruptError
			switch {
			case errors.As(err, &corrupt):
				found++
			case err != nil:
				t.Fatalf("bit %d of byte %d: %v", bit, at, err)
			case digest(m) != whole:
				t.Fatalf("bit %d of byte %d (of %d): another state, and no error", bit, at, last)
			default:
				harmless++
			}
		}
		t.Logf("%d flipped bits: %d found, %d harmless", flips, found, harmless)
		if found < flips/4 {
			t.Errorf("only %d of %d were found", found, flips)
		}
	})
}
