package replica

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease/machine"
)

// identity is kept in identity.json.
type identity struct {
	ClusterID string `json:"clusterId"` // empty until known
	NodeID    string `json:"nodeId"`
	// Incarnation is the directory's; "" in directories of the first builds.
	Incarnation string `json:"incarnation,omitempty"`
	Starts      uint64 `json:"starts,omitempty"` // counted with a peer port
	// StartsBefore is the Before of the next start.
	StartsBefore string `json:"startsBefore,omitempty"`
	// Address is the peer address that a leader has confirmed: the log may not
	// have it yet.
	Address string `json:"address,omitempty"`
	// List is cfg.InitialCluster, until the cluster has begun.
	List map[string]string `json:"initialCluster,omitempty"`
	// Begun says that the directory has had a history: if it has none now, it was
	// lost.
	Begun bool `json:"begun,omitempty"`
	// Unserved says that the directory was restored, and nothing was changed since.
	Unserved bool `json:"unserved,omitempty"`
	// LogEnd is what the log must have at the next start.
	LogEnd  logstore.End `json:"logEnd,omitzero"`
	Removed bool         `json:"removed,omitempty"` // from the cluster
	// Diverged says that the state differed from the other voters'.
	Diverged *DivergedError `json:"diverged,omitempty"`
	// Replaced says that the member of another cluster had this name and another
	// directory, and Copied that this is a copy. Both are for good: at the next start
	// there may be nobody who says so.
	Replaced *ReplacedError `json:"replaced,omitempty"`
	Copied   *CopyError     `json:"copied,omitempty"`
	// OutlivedBy is the leader that this node has given way to, until an operator makes
	// another history of the directory. Outlived is its peer address, and OutlivedAt when
	// that was: earlier builds have only these two.
	OutlivedBy *successor `json:"outlivedBy,omitempty"`
	Outlived   string     `json:"outlived,omitempty"`
	OutlivedAt time.Time  `json:"outlivedAt,omitzero"`
	// Alone is when the directory began a history without others; zero if it did not.
	Alone time.Time `json:"alone,omitzero"`
}

// mustHave is what the directory's log must have.
func (id *identity) mustHave() logstore.End {
	end := id.LogEnd
	if id.Begun {
		end.Index = max(end.Index, 1)
	}
	return end
}

// sealedIdentity is an identity as it is in the file: with a checksum of all the text
// before it, which files of earlier builds do not have.
type sealedIdentity struct {
	plainIdentity
	Checksum string `json:"checksum"`
}

type plainIdentity identity // without the methods

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(text []byte) string { return fmt.Sprintf("%08x", crc32.Checksum(text, castagnoli)) }

// MarshalJSON implements json.Marshaler.
func (id identity) MarshalJSON() ([]byte, error) {
	text, err := json.Marshal(plainIdentity(id))
	if err != nil {
		return nil, err
	}
	text = text[:len(text)-1] // without the bracket
	return fmt.Appendf(text, `,"checksum":"%s"}`, checksum(text)), nil
}

// UnmarshalJSON implements json.Unmarshaler. Errors: errChecksum, those of json.
func (id *identity) UnmarshalJSON(text []byte) error {
	var file sealedIdentity
	if err := json.Unmarshal(text, &file); err != nil {
		return err
	}
	if file.Checksum != "" && file.Checksum != checksum(text[:bytes.LastIndexByte(text, ',')]) {
		return logstore.ErrChecksum
	}
	*id = identity(file.plainIdentity)
	return nil
}

// identify reads this node's identity, or makes it at the first start.
func (r *Replica) identify() error {
	file := filepath.Join(r.dir, datadir.IdentityFile)
	text, err := os.ReadFile(file)
	if err == nil {
		if err = json.Unmarshal(text, &r.id); err == nil && r.id.NodeID == "" {
			err = machine.ErrCorrupt
		}
		if err != nil {
			return &CorruptError{File: file, Err: err}
		}
		r.nodeID = r.id.NodeID
		r.self = peer.ID(r.nodeID, r.id.Incarnation)
		switch {
		case r.id.Removed:
			return &RemovedError{NodeID: r.nodeID, ClusterID: r.id.ClusterID}
		case r.id.Diverged != nil:
			return r.id.Diverged
		case r.id.Replaced != nil:
			return r.id.Replaced
		case r.id.Copied != nil:
			return r.id.Copied
		case r.id.OutlivedBy != nil:
			return r.givenWay(r.id.OutlivedBy)
		case r.cfg.NodeID != "" && r.cfg.NodeID != r.nodeID:
			return refuse("data directory %s belongs to node %s, not %s: start it with --node-id %s, or with another directory",
				r.dir, r.nodeID, r.cfg.NodeID, r.nodeID)
		}
		return nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("data directory %s: %s cannot be read: %w", r.dir, datadir.IdentityFile, datadir.Cause(err))
	}
	for _, later := range []string{datadir.MetaFile, "*.wal", datadir.SnapshotsDir, datadir.StartsFile} {
		if found, _ := filepath.Glob(filepath.Join(r.dir, later)); len(found) > 0 {
			return &CorruptError{File: file, Err: os.ErrNotExist}
		}
	}
	r.nodeID = orDefault(r.cfg.NodeID, "n1")
	if r.cfg.InitialCluster != nil && r.cfg.InitialCluster[r.nodeID] == "" {
		return refuse("the initial cluster does not name this node, %s", r.nodeID)
	}
	if err := r.saveIdentity(func(id *identity) { id.NodeID, id.Incarnation = r.nodeID, peer.RandomID() }); err != nil {
		return fmt.Errorf("data directory %s: %w", r.dir, datadir.CannotWrite(r.dir, err))
	}
	r.self = peer.ID(r.nodeID, r.id.Incarnation)
	return nil
}

// saveIdentity changes this node's identity in the directory.
func (r *Replica) saveIdentity(change func(*identity)) error {
	r.saving.Lock()
	defer r.saving.Unlock()
	r.mu.Lock()
	id := r.id
	r.mu.Unlock()
	change(&id)
	text, err := json.Marshal(id)
	if err != nil {
		return err
	}
	if err := r.writeFile(filepath.Join(r.dir, datadir.IdentityFile), append(text, '\n')); err != nil {
		return err
	}
	r.mu.Lock()
	r.id = id
	r.mu.Unlock()
	return nil
}
