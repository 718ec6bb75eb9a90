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

// TestFirstLevelMatchesRecording checks that level 1 behaves byte for byte like the build that
// supports only that level, because both may run in one cluster. That build wrote
// testdata/level1.gz, which has 300 sequences of random commands with the snapshot checksum
// after each command.
func TestFirstLevelMatchesRecording(t *testing.T) {
	if sequences, steps := replay(t, "testdata/level1.gz"); sequences != 300 || steps < 10_000 {
		t.Errorf("%d sequences of %d steps", sequences, steps)
	}
}

// TestEveryLevelMatchesRecording checks that levels 1 to 9 match testdata/levels.gz, which has
// 15 such sequences per level. Never regenerate it: released levels must not change.
func TestEveryLevelMatchesRecording(t *testing.T) {
	if sequences, steps := replay(t, "testdata/levels.gz"); sequences != 135 || steps != 135*50 {
		t.Errorf("%d sequences of %d steps", sequences, steps)
	}
}

// TestLevelTenMatchesRecording does the same for testdata/level10.gz, which has 30 sequences.
func TestLevelTenMatchesRecording(t *testing.T) {
	if sequences, steps := replay(t, "testdata/level10.gz"); sequences != 30 || steps != 30*50 {
		t.Errorf("%d sequences of %d steps", sequences, steps)
	}
}

// TestLevelFifteenMatchesRecording does the same for testdata/level15.gz, which release 10539826 wrote with a step of
// two locks. It has ending leases with wanted locks and group memberships, and releases of long names.
// The newest level must be able to finish the ending leases of each of its snapshots.
func TestLevelFifteenMatchesRecording(t *testing.T) {
	setStep(t, 2)
	halfEnded := 0
	sequences, steps := replay(t, "testdata/level15.gz", func(old *Machine) {
		ending := old.ending.Keys()
		if len(ending) == 0 {
			return
		}
		halfEnded++
		m := restored(t, snapshotOf(t, old))
		m.Raise(NewestLevel)
		m = restored(t, snapshotOf(t, m))
		for range old.Counts().Holds + old.Counts().Waiters {
			applyAll(m, &FreeLeases{Leases: ending})
		}
		if got, want := m.Counts().Leases, old.Counts().Leases-len(ending); got != want {
			t.Fatalf("leases after the last step = %d, want %d:\n%s", got, want, show(&m.state))
		}
	})
	if sequences != 30 || steps != 30*60 || halfEnded < 500 {
		t.Errorf("%d sequences of %d steps, %d with ending leases, want 30, 1800 and at least 500", sequences, steps, halfEnded)
	}
}

// replay applies recorded batches and compares the checksum of the snapshot after
// each. A line without a space resets the machine, to the level on that line if any.
func replay(t *testing.T, path string, afterStep ...func(*Machine)) (sequences, steps int) {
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
			t.Fatalf("sequence %d: after %T%+v: %+v: the snapshot differs", sequences, batch.Commands[0], batch.Commands[0], out.Results[0])
		}
		for _, check := range afterStep {
			check(m)
		}
		steps++
	}
	return sequences, steps
}

// TestSnapshotKeepsLevel checks that a snapshot preserves the level, and that Raise never
// lowers it.
func TestSnapshotKeepsLevel(t *testing.T) {
	for level := FirstLevel; level <= NewestLevel; level++ {
		m := restored(t, snapshotOf(t, NewAt(7, level)))
		if m.Level() != level {
			t.Errorf("level %d after a restore of one at %d", m.Level(), level)
		}
	}
	m := NewAt(0, NewestLevel)
	m.Raise(FirstLevel)
	if m.Level() != NewestLevel {
		t.Errorf("Raise lowered the level to %d", m.Level())
	}
}

// TestDeclaredLockRecordsCreation checks that from level 4, a declared lock records its
// creation revision, also across snapshots. Locks declared below level 4 never have one.
func TestDeclaredLockRecordsCreation(t *testing.T) {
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
		t.Error("a redeclared lock kept its old creation revision")
	}
}
