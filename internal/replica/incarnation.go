package replica

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/lease/machine"
)

// A name means one disk. Each data directory has a random incarnation, made
// with it. A member is identified by its name and its directory's incarnation
// wherever members refer to each other: in raft's configurations, in greetings
// and in questions. A node with the same name and another directory is another
// node. Directories made by the first builds have no incarnation; their members
// use the bare name.

const (
	incarnationMark   = "#"
	incarnationLength = 16 // hexadecimal digits
)

func newIncarnation() string {
	var random [incarnationLength / 2]byte
	rand.Read(random[:])
	return hex.EncodeToString(random[:])
}

func serverID(name, incarnation string) raft.ServerID {
	if incarnation == "" {
		return raft.ServerID(name)
	}
	return raft.ServerID(name + incarnationMark + incarnation)
}

// split returns a member's name and its incarnation; "" for a bare name.
func split(id raft.ServerID) (name, incarnation string) {
	name, incarnation, found := cutLast(string(id), incarnationMark)
	if _, err := hex.DecodeString(incarnation); !found || err != nil || len(incarnation) != incarnationLength {
		return string(id), ""
	}
	return name, incarnation
}

func cutLast(s, mark string) (before, after string, found bool) {
	if i := strings.LastIndex(s, mark); i >= 0 {
		return s[:i], s[i+len(mark):], true
	}
	return s, "", false
}

func nameOf(id raft.ServerID) string {
	name, _ := split(id)
	return name
}

// checkName refuses names that could not be separated from the rest of an id,
// or of a list of members. Error: nameError.
func checkName(name string) error {
	if name == "" || len(name) > 64 {
		return nameError("a node id has 1 to 64 bytes")
	}
	if strings.ContainsAny(name, "#=,\n") {
		return nameError(fmt.Sprintf("a node id has none of # = , and is %q", name))
	}
	return nil
}

type nameError string

func (e nameError) Error() string { return string(e) }

// WrongUsage tells the command line that what it was given can never be right.
func (nameError) WrongUsage() {}

// named returns the server of a configuration with a name, or with an id.
func named(c raft.Configuration, name string) (raft.Server, bool) {
	for _, s := range c.Servers {
		if string(s.ID) == name {
			return s, true
		}
	}
	for _, s := range c.Servers {
		if nameOf(s.ID) == name {
			return s, true
		}
	}
	return raft.Server{}, false
}

// membersOf returns the addresses of a configuration's members, by name.
func membersOf(c raft.Configuration) map[string]string {
	members := make(map[string]string)
	for _, s := range c.Servers {
		members[nameOf(s.ID)] = string(s.Address)
	}
	return members
}

// addresses formats members like --initial-cluster.
func addresses(members map[string]string) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(members)) {
		list = append(list, name+"="+members[name])
	}
	return strings.Join(list, ",")
}

// start is one start of a member: its number, and a random number, which names it.
type start struct {
	Start uint64 `json:"start"`
	Nonce string `json:"nonce"`
	// Before has the random numbers of the starts before it, the latest first, as many
	// as are kept.
	Before string `json:"before,omitempty"`
}

// startsKept is how many starts a directory remembers.
const startsKept = 32

// next is the next start of a directory, and what it remembers from then on.
func (id *identity) next() start {
	id.Starts++
	s := start{Start: id.Starts, Nonce: newIncarnation(), Before: id.StartsBefore}
	id.StartsBefore = s.Nonce + id.StartsBefore
	id.StartsBefore = id.StartsBefore[:min(len(id.StartsBefore), startsKept*incarnationLength)]
	return s
}

// follows reports whether a start is a later one than the last, of the same directory as
// far as is known: one of a copy does not have the last among those before it.
func (s start) follows(last start) bool {
	if s.Start <= last.Start {
		return false
	}
	between := s.Start - last.Start - 1
	if last.Nonce == "" || between >= uint64(len(s.Before)/incarnationLength) {
		return true
	}
	return strings.HasPrefix(s.Before[between*incarnationLength:], last.Nonce)
}

// starts remembers the last start of every other known member, in peers.json.
// A start that does not follow it comes from a copy of the member's data directory, or
// from a disk that was set back.
type starts struct {
	file  string
	write func(file string, text []byte) error

	mu   sync.Mutex
	seen map[raft.ServerID]start
}

func openStarts(dir string) (*starts, error) {
	s := &starts{file: filepath.Join(dir, datadir.StartsFile), write: datadir.WriteFile, seen: make(map[raft.ServerID]start)}
	text, err := os.ReadFile(s.file)
	if errors.Is(err, os.ErrNotExist) || err == nil && len(text) == 0 { // lost, it looks like a first start, too
		return s, nil
	}
	if err == nil && json.Unmarshal(text, &s.seen) != nil {
		err = &CorruptError{File: s.file, Err: machine.ErrCorrupt}
	}
	return s, err
}

// staleError says that a start of a member is not its last.
type staleError struct {
	id         raft.ServerID
	this, last uint64
}

func (e *staleError) Error() string {
	return fmt.Sprintf("start %d of member %s does not follow its last one, start %d", e.this, nameOf(e.id), e.last)
}

// see records a start of a member, on the disk before it returns. Errors:
// *staleError, the file system's.
func (s *starts) see(id raft.ServerID, now start) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.seen[id]
	switch {
	case now.Start == last.Start && now.Nonce == last.Nonce:
		return nil
	case !now.follows(last):
		return &staleError{id, now.Start, last.Start}
	}
	next := maps.Clone(s.seen)
	next[id] = start{Start: now.Start, Nonce: now.Nonce}
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := s.write(s.file, append(text, '\n')); err != nil {
		return err
	}
	s.seen = next
	return nil
}
