package replica

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// fsm applies entries to the store. Raft calls it on one goroutine.
//
// An entry is a batch for the machine or, with noteMark as its first byte, a
// note: state that the members share but that is not the machine's.
type fsm struct {
	store           *lease.Store
	newest          machine.Level // the highest level this build knows
	note            note
	fail            func(error)
	onNote          func(note)                       // a note was applied or restored; may be nil
	onConfiguration func(uint64, raft.Configuration) // a configuration was committed; needed only under raft
	rose            atomic.Bool                      // an entry has raised the level: compact takes a snapshot
	chain           chain                            // begun or not
	sums            *sums                            // its recent values; may be nil
	restoreErr      error                            // why a snapshot could not be restored
	stopped         bool                             // an entry could not be applied: no later one may be
}

// note is kept with the machine, in the log and in snapshots, as JSON.
type note struct {
	ClusterID string          `json:"clusterId"`
	Restored  *lease.Restored `json:"restored,omitempty"`
	// Origins are the clusters that this history descends from, the last first, and
	// Members the peer addresses, by name, of those who were members with the directory
	// that it was made in: see superseded.go.
	Origins []origin          `json:"origins,omitempty"`
	Members map[string]string `json:"members,omitempty"`
	// Level, in the log, is the level to raise the machine to. In a snapshot the
	// machine itself has it. The first release does not know it.
	Level machine.Level `json:"level,omitempty"`
	// Chain, in a snapshot, is the digest of everything applied.
	Chain *chain `json:"chain,omitempty"`
}

// noteMark is the first byte of an entry that is a note; a batch begins with
// its version.
const noteMark = 0xc0

// maxNote bounds a note in a snapshot.
const maxNote = 1 << 16

// Apply implements raft.FSM.
func (f *fsm) Apply(l *raft.Log) any {
	if f.stopped {
		return lease.ErrOutcomeUnknown
	}
	if len(l.Data) > 0 && l.Data[0] == noteMark {
		var n note
		if err := json.Unmarshal(l.Data[1:], &n); err != nil {
			return f.stop(l, err)
		}
		if n.Level > f.newest {
			return f.stop(l, &LevelError{Level: n.Level, Newest: f.newest})
		}
		if n.Level > f.store.Level() {
			f.store.Raise(n.Level)
			if f.chain.Begun == 0 && n.Level >= digestLevel {
				f.chain = chain{Begun: l.Index}
			}
			f.rose.Store(true)
		}
		if f.note.ClusterID == "" { // two leaders may both have made one
			f.note.ClusterID = n.ClusterID
		}
		f.publishNote(f.note)
		if f.chain.Begun != 0 {
			f.chain.entry(l)
			f.publishDigest()
		}
		return nil
	}
	batch, err := machine.DecodeBatch(l.Data)
	if err != nil {
		return f.stop(l, err)
	}
	batch.Term = l.Term
	out := f.store.Apply(batch)
	f.digest(l, &out)
	return out
}

// digest adds an entry and its effects to the digest, which costs 1 to 2 % of
// applying it (BenchmarkApply).
func (f *fsm) digest(l *raft.Log, out *machine.Outcome) {
	if f.chain.Begun == 0 {
		return
	}
	f.chain.entry(l)
	var revision, last uint64
	f.store.Read(func(m *machine.Machine) { revision, last = m.Revision(), uint64(m.LastToken()) })
	f.chain.outcome(out, revision, last)
	f.publishDigest()
}

// publishDigest lets other members compare this node's digest.
func (f *fsm) publishDigest() {
	if f.sums != nil {
		f.sums.add(f.chain)
	}
}

func (f *fsm) publishNote(n note) {
	if f.onNote != nil {
		f.onNote(n)
	}
}

func (f *fsm) stop(l *raft.Log, err error) error {
	f.stopped = true
	f.fail(fmt.Errorf("log entry %d: %w", l.Index, err))
	return err
}

// StoreConfiguration implements raft.ConfigurationStore.
func (f *fsm) StoreConfiguration(index uint64, c raft.Configuration) {
	if f.chain.Begun != 0 && index > f.chain.Index {
		f.chain.configuration(index, c)
		f.publishDigest()
	}
	f.onConfiguration(index, c)
}

// Snapshot implements raft.FSM: a copy-on-write view, fast at any size.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped {
		return nil, lease.ErrLogFailed
	}
	n := f.note
	if f.chain.Begun != 0 {
		n.Chain = new(f.chain)
	}
	return snapshot{n, f.store.View()}, nil
}

// Restore implements raft.FSM.
func (f *fsm) Restore(from io.ReadCloser) error {
	defer from.Close()
	n, m, err := readSnapshot(from)
	if err == nil && m.Level() > f.newest {
		err = &LevelError{Level: m.Level(), Newest: f.newest}
	}
	if err != nil {
		f.restoreErr = err
		return err
	}
	f.note = n
	f.note.Chain, f.chain = nil, chain{}
	if n.Chain != nil {
		f.chain = *n.Chain
		f.publishDigest()
	}
	f.store.Restore(m)
	f.publishNote(n)
	return nil
}

func readSnapshot(from io.Reader) (n note, m *machine.Machine, err error) {
	in := bufio.NewReaderSize(from, 1<<20)
	size, err := binary.ReadUvarint(in)
	if err == nil && size > maxNote {
		err = machine.ErrCorrupt
	}
	if err != nil {
		return n, nil, err
	}
	text := make([]byte, size)
	if _, err = io.ReadFull(in, text); err == nil {
		err = json.Unmarshal(text, &n)
	}
	if err != nil {
		return n, nil, err
	}
	m, err = machine.Restore(in.Read)
	return n, m, err
}

// snapshot is a note, after its length, and a machine.
type snapshot struct {
	note note
	view *machine.View
}

func (s snapshot) write(to io.Writer) error {
	text, err := json.Marshal(s.note)
	if err != nil {
		return err
	}
	if _, err := to.Write(append(binary.AppendUvarint(nil, uint64(len(text))), text...)); err != nil {
		return err
	}
	return s.view.Snapshot(func(chunk []byte) error {
		_, err := to.Write(chunk)
		runtime.Gosched() // serving goes first, also on one processor
		return err
	})
}

// Persist implements raft.FSMSnapshot; the node goes on meanwhile.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.write(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (s snapshot) Release() {}
