package peer

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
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

	writing chan struct{} // capacity 1; full during a write
	closed  bool          // guarded by writing

	mu   sync.Mutex
	seen map[raft.ServerID]Start
}

// OpenStarts reads the starts that a data directory has recorded. write replaces a file atomically.
func OpenStarts(dir string, write func(file string, text []byte) error) (*Starts, error) {
	s := &Starts{file: filepath.Join(dir, datadir.StartsFile), write: write, writing: make(chan struct{}, 1), seen: make(map[raft.ServerID]Start)}
	text, err := os.ReadFile(s.file)
	if errors.Is(err, os.ErrNotExist) || err == nil && len(text) == 0 { // a lost file looks like a first start, too
		return s, nil
	}
	if err == nil && json.Unmarshal(text, &s.seen) != nil {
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
func (s *Starts) Last(id raft.ServerID) Start {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen[id]
}

// maxRecordWait is how long a handshake waits for the disk. A node whose disk hangs must still be able to
// talk to a member that has restarted, or it could not hand over its leadership.
const maxRecordWait = 250 * time.Millisecond

// Record stores a member's start. It fails if the start is stale or cannot be written. After maxRecordWait
// it returns nil, and the write continues in the background.
func (s *Starts) Record(id raft.ServerID, now Start) error {
	now, last, err := s.advance(id, now)
	if err != nil || now == last {
		return err
	}
	written := make(chan error, 1)
	go func() { // close waits for a write that has begun
		err := s.save()
		if err != nil {
			s.revert(id, now, last)
		}
		written <- err
	}()
	select {
	case err := <-written:
		return err
	case <-time.After(maxRecordWait):
		return nil
	}
}

// advance updates a member's start in memory, and returns the stored values after and before that.
func (s *Starts) advance(id raft.ServerID, start Start) (now, last Start, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, last = Start{Start: start.Start, Nonce: start.Nonce}, s.seen[id]
	switch {
	case now == last:
	case !start.follows(last):
		return now, last, &staleError{id, now.Start, last.Start}
	default:
		s.seen[id] = now
	}
	return now, last, nil
}

// revert undoes advance, so that the next handshake writes again.
func (s *Starts) revert(id raft.ServerID, now, last Start) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen[id] == now {
		s.seen[id] = last
	}
}

func (s *Starts) save() error {
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	if s.closed {
		return net.ErrClosed
	}
	s.mu.Lock()
	text, err := json.Marshal(s.seen)
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return s.write(s.file, append(text, '\n'))
}

// close waits for the write in progress, and prevents further ones.
func (s *Starts) close() {
	s.writing <- struct{}{}
	s.closed = true
	<-s.writing
}
