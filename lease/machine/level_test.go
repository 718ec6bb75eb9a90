package machine

import (
	"bufio"
	"compress/gzip"
	"encoding/hex"
	"fmt"
	"hash/fnv"
	"os"
	"strconv"
	"strings"
	"testing"
)

// TestTheFirstLevelIsWhatItWas: at the first level this build does the same as
// the build before it, to the byte, as both may be members of one cluster. That
// build wrote testdata/level1.gz: 300 sequences of random commands, each
// command with the checksum of the snapshot after it.
func TestTheFirstLevelIsWhatItWas(t *testing.T) {
	if sequences, steps := replay(t, "testdata/level1.gz"); sequences != 300 || steps < 10_000 {
		t.Errorf("%d sequences of %d steps", sequences, steps)
	}
}

// TestEveryLevelKeepsItsBytes: testdata/levels.gz has 15 such sequences for each of
// the levels 1 to 9. Never record it again: released levels must not change.
func TestEveryLevelKeepsItsBytes(t *testing.T) {
	if sequences, steps := replay(t, "testdata/levels.gz"); sequences != 135 || steps != 135*50 {
		t.Errorf("%d sequences of %d steps", sequences, steps)
	}
}

// replay applies recorded batches and compares the checksum of the snapshot after
// each. A line without a space resets the machine, to the level on that line if any.
func replay(t *testing.T, path string) (sequences, steps int) {
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	m := NewAt(0, FirstLevel)
	for in := bufio.NewScanner(z); in.Scan(); {
		entry, want, ok := strings.Cut(in.Text(), " ")
		if !ok {
			level, _ := strconv.Atoi(entry)
			m = NewAt(0, max(Level(level), FirstLevel))
			sequences++
			continue
		}
		data, err := hex.DecodeString(entry)
		if err != nil {
			t.Fatal(err)
		}
		batch, err := DecodeBatch(data)
		if err != nil {
			t.Fatal(err)
		}
		batch.Term = 1
		out := m.Apply(batch)
		sum := fnv.New64a()
		if err := m.Snapshot(func(chunk []byte) error { sum.Write(chunk); return nil }); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%016x", sum.Sum64()); got != want {
			t.Fatalf("sequence %d: after %T%+v: %+v: another state", sequences, batch.Commands[0], batch.Commands[0], out.Results[0])
		}
		steps++
	}
	return sequences, steps
}

// TestTheLevelIsKept: a snapshot keeps the level, and Raise never lowers it.
func TestTheLevelIsKept(t *testing.T) {
	for level := FirstLevel; level <= NewestLevel; level++ {
		m := restored(t, snapshotOf(t, NewAt(7, level)))
		if m.Level() != level {
			t.Errorf("level %d after a restore of one at %d", m.Level(), level)
		}
	}
	m := NewAt(0, NewestLevel)
	m.Raise(FirstLevel)
	if m.Level() != NewestLevel {
		t.Errorf("the level sank to %d", m.Level())
	}
}

// TestCreationIsKept: from level 4 on a declared lock knows when it was
// declared, also after a snapshot. Below it none does, before and after.
func TestCreationIsKept(t *testing.T) {
	created := func(m *Machine, name string) uint64 {
		t.Helper()
		k, ok := m.Lock(name)
		if !ok || !k.Declared {
			t.Fatalf("%s: %+v", name, k)
		}
		return k.Created
	}
	declare := func(m *Machine, names ...string) {
		for _, name := range names {
			m.Apply(Batch{Term: 1, Stamp: 1, Commands: []Command{&Declare{Name: name}}})
		}
	}
	m := NewAt(0, 3)
	declare(m, "z", "a")
	m.Raise(4)
	declare(m, "m", "b")
	for range 2 {
		if z, a, first, second := created(m, "z"), created(m, "a"), created(m, "m"), created(m, "b"); z != 0 || a != 0 || first == 0 || second <= first {
			t.Errorf("created: %d and %d at level 3, then %d, then %d", z, a, first, second)
		}
		m = restored(t, snapshotOf(t, m))
	}
	m.Apply(Batch{Term: 1, Stamp: 1, Commands: []Command{&Undeclare{Name: "m"}, &Declare{Name: "m"}}})
	if created(m, "m") <= created(m, "b") {
		t.Error("a lock that was declared again is as old as before")
	}
}
