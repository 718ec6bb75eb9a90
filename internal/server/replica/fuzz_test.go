package replica

import (
	"bytes"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// FuzzEntry checks that any entry is either applied or stops the node.
func FuzzEntry(f *testing.F) {
	f.Add(machine.AppendBatch(nil, &machine.Batch{Stamp: 1, Commands: []machine.Command{&machine.Declare{Name: "a"}}}))
	f.Add(append([]byte{noteMark}, `{"clusterId":"c"}`...))
	f.Add([]byte{noteMark})
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		var failed error
		x := &fsm{store: newEmptyStore(), maxLevel: machine.NewestLevel, fail: func(err error) { failed = err }}
		got := x.Apply(&raft.Log{Index: 1, Term: 1, Type: raft.LogCommand, Data: b})
		if _, ok := got.(error); ok != (failed != nil) {
			t.Fatalf("Apply returned %v, but the reported failure is %v", got, failed)
		}
		if failed != nil && x.Apply(&raft.Log{Index: 2, Term: 1, Type: raft.LogCommand}) != lease.ErrOutcomeUnknown {
			t.Fatal("an entry was applied after one that could not be")
		}
	})
}

// FuzzSnapshot checks that a snapshot is either read completely or rejected, and that it
// round-trips to the same bytes.
func FuzzSnapshot(f *testing.F) {
	for _, n := range []note{{}, {ClusterID: "c", Restored: &lease.Restored{ClusterID: "d", TokensAbove: 9}}} {
		m := machine.New(7)
		m.Apply(machine.Batch{Commands: []machine.Command{&machine.Declare{Name: "a"}, &machine.GrantLease{TTL: 1}}})
		var b bytes.Buffer
		if err := (snapshot{n, m.Copy()}).write(&b); err != nil {
			f.Fatal(err)
		}
		f.Add(b.Bytes())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		n, m, err := readSnapshot(bytes.NewReader(b))
		if err != nil {
			return
		}
		var once, twice bytes.Buffer
		if err := (snapshot{n, m.Copy()}).write(&once); err != nil {
			t.Fatal(err)
		}
		n, m, err = readSnapshot(bytes.NewReader(once.Bytes()))
		if err != nil {
			t.Fatal(err)
		}
		if err := (snapshot{n, m.Copy()}).write(&twice); err != nil || !bytes.Equal(once.Bytes(), twice.Bytes()) {
			t.Fatalf("the snapshot does not round-trip: %v", err)
		}
	})
}
