package replica

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease/machine"
)

// identity is the content of identity.json.
type identity struct {
	ClusterID string `json:"clusterId"` // empty until known
	NodeID    string `json:"nodeId"`
	// Incarnation is empty in directories created by the earliest builds.
	Incarnation string `json:"incarnation,omitempty"`
	// Starts counts the starts with a peer port, and StartsBefore has their nonces. See peer.Start.
	Starts       uint64 `json:"starts,omitempty"`
	StartsBefore string `json:"startsBefore,omitempty"`
	// Address is the peer address that a leader has confirmed. The log may not have it yet.
	Address string `json:"address,omitempty"`
	// List is Config.InitialCluster, until the cluster has formed.
	List map[string]string `json:"initialCluster,omitempty"`
	// Begun is set once the directory has a log. If the log is then missing, it was lost.
	Begun bool `json:"begun,omitempty"`
	// Unserved is set if the directory was restored and nothing has changed since.
	Unserved bool `json:"unserved,omitempty"`
	// LogEnd is how far the log must reach at the next start.
	LogEnd logstore.End `json:"logEnd,omitzero"`
	// The next four fields exclude the node permanently, because the member that reported the
	// problem may be offline at the next start.
	Removed  bool           `json:"removed,omitempty"`
	Diverged *DivergedError `json:"diverged,omitempty"`
	Replaced *ReplacedError `json:"replaced,omitempty"`
	Copied   *CopyError     `json:"copied,omitempty"`
	// OutlivedBy is the member that superseded this node. It keeps the node down until an
	// operator calls Reinstate. Outlived is that member's peer address. It is kept, so that
	// a reinstated node finds a rival that is still running.
	OutlivedBy *rival `json:"outlivedBy,omitempty"`
	Outlived   string `json:"outlived,omitempty"`
	// Alone is when the directory formed a single-node cluster, or zero if it did not.
	Alone time.Time `json:"alone,omitzero"`
}

func (id *identity) serverID() raft.ServerID { return peer.ID(id.NodeID, id.Incarnation) }

// permanentExclusion returns why the directory can never rejoin its cluster, or nil.
func (id *identity) permanentExclusion() error {
	switch {
	case id.Removed:
		return &RemovedError{NodeID: id.NodeID, ClusterID: id.ClusterID}
	case id.Diverged != nil:
		return id.Diverged
	case id.Replaced != nil:
		return id.Replaced
	case id.Copied != nil:
		return id.Copied
	}
	return nil
}

// requiredLogEnd returns how far the directory's log must reach.
func (id *identity) requiredLogEnd() logstore.End {
	end := id.LogEnd
	if id.Begun {
		end.Index = max(end.Index, 1)
	}
	return end
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(text []byte) string { return fmt.Sprintf("%08x", crc32.Checksum(text, castagnoli)) }

// writeTo writes identity.json. Its last field is a checksum of all the text before it.
func (id *identity) writeTo(dir string, write func(file string, text []byte) error) error {
	text, err := json.Marshal(id)
	if err != nil {
		return err
	}
	text = text[:len(text)-1] // drop the closing brace
	return write(filepath.Join(dir, datadir.IdentityFile), fmt.Appendf(text, `,"checksum":"%s"}`+"\n", checksum(text)))
}

// readIdentity reads identity.json. Files written by earlier builds have no checksum. Errors:
// *datadir.CorruptError, file system errors.
func readIdentity(dir string) (*identity, error) {
	file := filepath.Join(dir, datadir.IdentityFile)
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %s cannot be read: %w", dir, datadir.IdentityFile, datadir.Cause(err))
	}
	var stored struct {
		identity
		Checksum string `json:"checksum"`
	}
	switch err = json.Unmarshal(text, &stored); {
	case err != nil:
	case stored.Checksum != "" && stored.Checksum != checksum(text[:max(bytes.LastIndexByte(text, ','), 0)]):
		err = logstore.ErrChecksum
	case stored.NodeID == "":
		err = machine.ErrCorrupt
	default:
		return &stored.identity, nil
	}
	return nil, &datadir.CorruptError{File: file, Err: err}
}

// loadIdentity reads this node's identity, or creates it at the first start. It fails if the
// directory must not be used, or not under this name.
func (d *directory) loadIdentity(name string, initialCluster map[string]string) error {
	id, err := readIdentity(d.path)
	if errors.Is(err, os.ErrNotExist) {
		return d.createIdentity(cmp.Or(name, defaultNodeID), initialCluster)
	}
	if err != nil {
		return err
	}
	d.id.Store(id)
	if err := id.permanentExclusion(); err != nil {
		return err
	}
	switch {
	case id.OutlivedBy != nil:
		return id.OutlivedBy.supersededError(d)
	case name != "" && name != id.NodeID:
		return permanentErrorf("data directory %s belongs to member %s, not %s: start it with --node-id %s, or with another directory",
			d.path, id.NodeID, name, id.NodeID)
	}
	return nil
}

func (d *directory) createIdentity(name string, initialCluster map[string]string) error {
	for _, writtenLater := range []string{datadir.MetaFile, "*.wal", datadir.SnapshotsDir, datadir.StartsFile} {
		if found, _ := filepath.Glob(filepath.Join(d.path, writtenLater)); len(found) > 0 {
			return &datadir.CorruptError{File: filepath.Join(d.path, datadir.IdentityFile), Err: os.ErrNotExist}
		}
	}
	if initialCluster != nil && initialCluster[name] == "" {
		return permanentErrorf("the initial cluster does not include this member, %s", name)
	}
	d.id.Store(&identity{NodeID: name, Incarnation: peer.RandomID()})
	return d.writeError(d.identity().writeTo(d.path, d.writeFile))
}

// identity returns the identity as last written. The caller must not modify it.
func (d *directory) identity() *identity { return d.id.Load() }

// update changes the identity. Readers see the change once it is on the disk.
func (d *directory) update(change func(*identity)) error {
	d.saving.Lock()
	defer d.saving.Unlock()
	id := *d.identity()
	change(&id)
	if err := id.writeTo(d.path, d.writeFile); err != nil {
		return err
	}
	d.id.Store(&id)
	return nil
}

// recordExclusion is update for a change that keeps the node from starting again. It only logs
// a failure, because the node must stop either way.
func (d *directory) recordExclusion(change func(*identity)) {
	if err := d.update(change); err != nil {
		d.life.logger.Error("failed to record that this data directory must not be used again", zap.Error(err))
	}
}

// exclude stops the node. record stores the reason for later starts.
func (d *directory) exclude(reason error, record func(*identity)) {
	d.recordExclusion(record)
	d.life.fail(exclusionError{reason})
}
