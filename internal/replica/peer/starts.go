package peer

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/lease/machine"
)

// Start identifies one start of a member by a counter and a random nonce.
type Start struct {
	Start uint64 `json:"start"`
	Nonce string `json:"nonce"`
	// Before concatenates the nonces of up to startsKept earlier starts, the latest first.
	Before string `json:"before,omitempty"`
}

// startsKept is how many starts a data directory remembers.
const startsKept = 32

// NextStart returns the start that follows count earlier ones with the given nonces, and the
// nonces to store for the start after it.
func NextStart(count uint64, nonces string) (Start, string) {
	s := Start{Start: count + 1, Nonce: RandomID(), Before: nonces}
	nonces = s.Nonce + nonces
	return s, nonces[:min(len(nonces), startsKept*incarnationLength)]
}

func (s Start) equals(other Start) bool { return s.Start == other.Start && s.Nonce == other.Nonce }

// follows reports whether s is a later start of the same directory as last, as far as the
// remembered nonces show: a copy does not have last among its earlier starts.
func (s Start) follows(last Start) bool {
	if s.Start <= last.Start {
		return false
	}
	between := s.Start - last.Start - 1
	if last.Nonce == "" || between >= uint64(len(s.Before)/incarnationLength) {
		return true
	}
	return strings.HasPrefix(s.Before[between*incarnationLength:], last.Nonce)
}

// Starts stores the last start of every other known member in peers.json. A start that does not
// follow it comes from a copy of the member's data directory, or from a disk that was rolled back.
type Starts struct {
	file  string
	write func(file string, text []byte) error

	// Only a new start waits for the disk, so that known members can connect while it hangs.
	writing chan struct{}                           // capacity 1; full during a write
	seen    atomic.Pointer[map[raft.ServerID]Start] // never modified
}

// OpenStarts reads the starts that a data directory has recorded. write replaces a file atomically.
func OpenStarts(dir string, write func(file string, text []byte) error) (*Starts, error) {
	s := &Starts{file: filepath.Join(dir, datadir.StartsFile), write: write, writing: make(chan struct{}, 1)}
	seen := make(map[raft.ServerID]Start)
	s.seen.Store(&seen)
	text, err := os.ReadFile(s.file)
	if errors.Is(err, os.ErrNotExist) || err == nil && len(text) == 0 { // a lost file looks like a first start, too
		return s, nil
	}
	if err == nil && json.Unmarshal(text, &seen) != nil {
		err = &datadir.CorruptError{File: s.file, Err: machine.ErrCorrupt}
	}
	return s, err
}

// staleError indicates that a member's start does not follow its last one.
type staleError struct {
	id         raft.ServerID
	this, last uint64
}

func (e *staleError) Error() string {
	return fmt.Sprintf("start %d of member %s does not follow its last one, start %d", e.this, Name(e.id), e.last)
}

// Last returns the last recorded start of a member.
func (s *Starts) Last(id raft.ServerID) Start { return (*s.seen.Load())[id] }

// Record stores a member's start durably. It fails if the start is stale or cannot be written.
func (s *Starts) Record(id raft.ServerID, now Start) error {
	if now.equals(s.Last(id)) {
		return nil
	}
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	switch last := s.Last(id); {
	case now.equals(last):
		return nil
	case !now.follows(last):
		return &staleError{id, now.Start, last.Start}
	}
	next := maps.Clone(*s.seen.Load())
	next[id] = Start{Start: now.Start, Nonce: now.Nonce}
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := s.write(s.file, append(text, '\n')); err != nil {
		return err
	}
	s.seen.Store(&next)
	return nil
}
