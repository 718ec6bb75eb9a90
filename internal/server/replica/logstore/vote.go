package logstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sync"

	"github.com/hashicorp/raft-wal/metadb"
)

// Raft's keys in its stable store.
const (
	keyTerm      = "CurrentTerm"
	keyVoteTerm  = "LastVoteTerm"
	keyCandidate = "LastVoteCand"
)

// termState is raft's current term and its latest vote.
type termState struct {
	term      uint64
	voteTerm  uint64
	candidate string
}

// votes holds the termState. Raft sets its three keys one by one, which would take six syncs. A new
// term therefore stays in memory until the node votes or changes its log, and is then written in
// one transaction with the vote. Until then the node has promised nothing in that term, so a crash
// that loses the term is the same as a lost message.
type votes struct {
	writer     chan struct{}  // capacity 1; full during a write
	background sync.WaitGroup // writes of this node's votes for itself
	staged     uint64         // the term of the vote that raft is about to set; only raft's goroutine uses it

	mu      sync.Mutex
	current termState     // as raft sees it
	stored  termState     // as it is on disk
	changed chan struct{} // closed and replaced when stored changes
}

func (v *votes) get() (current, stored termState, changed <-chan struct{}) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.current, v.stored, v.changed
}

func (v *votes) update(change func(*termState)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	change(&v.current)
}

func (v *votes) setStored(state termState) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.stored = state
	close(v.changed)
	v.changed = make(chan struct{})
}

func (d *Store) loadVote() error {
	term, termErr := d.wal.GetUint64([]byte(keyTerm))
	voteTerm, voteErr := d.wal.GetUint64([]byte(keyVoteTerm))
	candidate, candidateErr := d.wal.Get([]byte(keyCandidate))
	state := termState{term, voteTerm, string(candidate)}
	d.votes = votes{writer: make(chan struct{}, 1), current: state, stored: state, changed: make(chan struct{})}
	return errors.Join(termErr, voteErr, candidateErr)
}

// Term returns the current term, which may not be on disk yet.
func (d *Store) Term() uint64 {
	current, _, _ := d.votes.get()
	return current.term
}

// WriteTerm replaces the term on disk. Raft must not be running.
func (d *Store) WriteTerm(term uint64) error {
	d.votes.update(func(s *termState) { s.term = term })
	return d.saveVote()
}

// GetUint64 implements raft.StableStore.
func (d *Store) GetUint64(key []byte) (uint64, error) {
	switch current, _, _ := d.votes.get(); string(key) {
	case keyTerm:
		return current.term, nil
	case keyVoteTerm:
		return current.voteTerm, nil
	}
	return 0, unknownKey(key)
}

// Get implements raft.StableStore.
func (d *Store) Get(key []byte) ([]byte, error) {
	if string(key) != keyCandidate {
		return nil, unknownKey(key)
	}
	if current, _, _ := d.votes.get(); current.candidate != "" {
		return []byte(current.candidate), nil
	}
	return nil, nil
}

// SetUint64 implements raft.StableStore, without writing. It first waits for the background write,
// because in a later term raft votes and acknowledges entries on the assumption that its whole log
// is on disk.
func (d *Store) SetUint64(key []byte, value uint64) error {
	d.flush() // if the write has failed, the node is stopping and stores no further entry
	switch string(key) {
	case keyTerm:
		d.votes.update(func(s *termState) { s.term = max(s.term, value) })
	case keyVoteTerm:
		d.votes.staged = value
	default:
		return unknownKey(key)
	}
	return nil
}

// Set implements raft.StableStore. It completes a vote, and returns once that is on disk, unless
// Config.VoteInBackground allows it to return before. If the vote cannot be written, Set terminates
// raft's goroutine, which would otherwise keep holding elections. Only raft may call it.
func (d *Store) Set(key, candidate []byte) error {
	if string(key) != keyCandidate {
		return unknownKey(key)
	}
	d.votes.update(func(s *termState) { s.voteTerm, s.candidate = d.votes.staged, string(candidate) })
	if d.voteInBackground != nil && d.voteInBackground(string(candidate)) {
		d.votes.background.Go(func() { d.saveVote() }) // it reports its own failure
		return nil
	}
	if err := d.writeVote(); err != nil {
		d.reportFailure("write the vote", err)
		close(d.raftExited)
		runtime.Goexit()
	}
	return nil
}

// WaitVote returns nil once a vote in the given term or a later one is on disk. It fails when cancel
// is closed.
func (d *Store) WaitVote(term uint64, cancel <-chan struct{}) error {
	for {
		_, stored, changed := d.votes.get()
		if stored.voteTerm >= term {
			return nil
		}
		select {
		case <-changed:
		case <-cancel:
			return ErrWaitCanceled
		}
	}
}

// saveVote is writeVote, and reports a failure. It must be called before the log or a snapshot
// changes: after a crash, a node with an older term would let a former leader undo that change.
func (d *Store) saveVote() error { return d.reportFailure("write the term", d.writeVote()) }

// writeVote returns once the current term and vote are on disk.
func (d *Store) writeVote() error {
	if current, stored, _ := d.votes.get(); current == stored {
		return nil
	}
	d.votes.writer <- struct{}{}
	defer func() { <-d.votes.writer }()
	current, stored, _ := d.votes.get()
	if current == stored {
		return nil
	}
	values := map[string][]byte{keyTerm: binary.LittleEndian.AppendUint64(nil, current.term)}
	if current.candidate != "" || current.voteTerm != 0 {
		values[keyVoteTerm] = binary.LittleEndian.AppendUint64(nil, current.voteTerm)
		values[keyCandidate] = []byte(current.candidate)
	}
	_, err := d.timeWrite(voteWrite, func() error {
		return d.wrapVote(func() error { return d.meta.put(metadb.StableBucket, values) })
	})
	if err == nil {
		d.votes.setStored(current)
	}
	return err
}

func unknownKey(key []byte) error { return fmt.Errorf("unknown key %q in raft's stable store", key) }
