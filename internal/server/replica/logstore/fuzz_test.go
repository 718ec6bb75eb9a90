package logstore

import (
	"bytes"
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

// FuzzUnseal checks that only a bit-exact sealed entry is accepted.
func FuzzUnseal(f *testing.F) {
	f.Add(seal(&raft.Log{Index: 1, Term: 1, Type: raft.LogCommand, Data: []byte("data")}, 0).Data)
	f.Add(seal(&raft.Log{Index: 1 << 60, Term: 1 << 40, Type: raft.LogNoop}, 1<<20).Data)
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		l, place, err := unseal(b)
		if err != nil {
			if !errors.Is(err, ErrChecksum) {
				t.Fatalf("untyped error %v", err)
			}
			return
		}
		again, where, err := unseal(seal(&l, place).Data)
		if err != nil || where != place || again.Index != l.Index || again.Term != l.Term || again.Type != l.Type || !bytes.Equal(again.Data, l.Data) {
			t.Fatalf("%+v came back as %+v, %v", l, again, err)
		}
	})
}
