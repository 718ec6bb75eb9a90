package replica

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// A backup consists of the magic line, a line of JSON (BackupInfo), a snapshot, and the SHA-256
// of everything before it.
const backupMagic = "distlock backup 1\n"

// BackupInfo describes a backup.
type BackupInfo struct {
	ClusterID string      `json:"clusterId"`
	At        time.Time   `json:"at"`
	LastToken fence.Token `json:"lastToken"`
	Leases    int         `json:"leases"`
	Locks     int         `json:"locks"`
	Version   string      `json:"version"` // the server's version
	InGrace   bool        `json:"-"`       // holders of an earlier cluster may still run; not stored
	HasDelay  bool        `json:"-"`       // a closure, a minimum hold time or a lock-delay has not ended; not stored
}

// Backup writes a consistent copy of the state without blocking grants. Only a confirmed leader
// can do so, which guarantees that the backup contains every change acknowledged before the
// call. A lone server whose directory is gone can also be backed up, because it has the only
// copy. Errors: lease.ErrNotLeader, lease.ErrLogFailed, write errors.
func (r *Replica) Backup(to io.Writer) error {
	if err := r.confirmer.confirmNow(); err != nil {
		failed := r.Err()
		if failed == nil {
			return r.notLeader()
		}
		// Raft may have stepped down since then, if a change in flight could not be written.
		if !errors.Is(failed, ErrDirectoryGone) || !r.Alone() || !r.leadership.hasLed.Load() {
			return fmt.Errorf("%w: %w", lease.ErrLogFailed, failed)
		}
	}
	n := *r.note.Load()
	n.ClusterID = r.ClusterID()
	_, err := writeBackup(to, snapshot{n, r.cfg.Store.View()}, r.cfg.Version, time.Now())
	return err
}

func writeBackup(to io.Writer, s snapshot, version string, now time.Time) (info BackupInfo, err error) {
	info = backupInfo(s, version, now)
	text, err := json.Marshal(info)
	if err != nil {
		return info, err
	}
	sum := sha256.New()
	out := io.MultiWriter(to, sum)
	if _, err := out.Write(append(append([]byte(backupMagic), text...), '\n')); err != nil {
		return info, err
	}
	if err := s.write(out); err != nil {
		return info, err
	}
	_, err = to.Write(sum.Sum(nil))
	return info, err
}

func backupInfo(s snapshot, version string, now time.Time) BackupInfo {
	counts := s.view.Counts()
	return BackupInfo{
		ClusterID: s.note.ClusterID, At: now.UTC().Truncate(time.Second), LastToken: s.view.LastToken(),
		Leases: counts.Leases, Locks: counts.Locks, Version: version, InGrace: s.view.Grace() > 0, HasDelay: hasDelay(s.view),
	}
}

func hasDelay(view *machine.View) (found bool) {
	view.EachDelay(func(string, machine.Delay) bool {
		found = true
		return false
	})
	return found
}

// ErrNotBackup indicates that a file is not a complete backup.
var ErrNotBackup = errors.New("not a complete backup")

// CheckBackup verifies a backup's checksum in constant memory, and returns its info. Errors: ErrNotBackup, read errors.
func CheckBackup(from io.Reader) (BackupInfo, error) {
	return scanBackup(from, func(io.Reader) error { return nil })
}

func readBackup(from io.Reader) (info BackupInfo, n note, m *machine.Machine, err error) {
	info, err = scanBackup(from, func(body io.Reader) (err error) {
		n, m, err = readSnapshot(body)
		return err
	})
	return info, n, m, err
}

// scanBackup passes a backup's snapshot to read, and verifies the checksum afterward.
func scanBackup(from io.Reader, read func(io.Reader) error) (info BackupInfo, err error) {
	in := bufio.NewReaderSize(from, 1<<20)
	sum := sha256.New()
	for i := range 2 { // the magic, then the info
		line, err := in.ReadSlice('\n')
		if err != nil || i == 0 && string(line) != backupMagic {
			return info, fmt.Errorf("%w: it does not start with a distlock backup header", ErrNotBackup)
		}
		sum.Write(line)
		if i == 1 {
			if err := json.Unmarshal(line, &info); err != nil {
				return info, fmt.Errorf("%w: %w", ErrNotBackup, err)
			}
		}
	}
	body := &checksumReader{in: in, sum: sum}
	err = read(body)
	if err == nil {
		_, err = io.Copy(io.Discard, body)
	}
	if err != nil {
		return info, fmt.Errorf("%w: %w", ErrNotBackup, err)
	}
	if !bytes.Equal(sum.Sum(nil), body.tail) {
		return info, fmt.Errorf("%w: its checksum does not match", ErrNotBackup)
	}
	return info, nil
}

// checksumReader reads and hashes all of in except the last sha256.Size bytes, which it stores
// in tail.
type checksumReader struct {
	in   *bufio.Reader
	sum  hash.Hash
	tail []byte
}

// Read implements io.Reader.
func (s *checksumReader) Read(p []byte) (int, error) {
	// Bytes that may be the tail stay in the buffer.
	ahead, err := s.in.Peek(sha256.Size + 1)
	if len(ahead) <= sha256.Size {
		if s.tail == nil {
			s.tail = bytes.Clone(ahead)
		}
		if err == nil || errors.Is(err, io.EOF) {
			return 0, io.EOF
		}
		return 0, err
	}
	n := min(len(p), s.in.Buffered()-sha256.Size)
	n, err = s.in.Read(p[:n])
	s.sum.Write(p[:n])
	return n, err
}

// ErrNoHistory indicates that a directory contains no server data.
var ErrNoHistory = errors.New("it contains no server data")

// BackupDirectory writes a backup of a stopped server's directory. It uses the newest snapshot
// and the entire log, including unacknowledged entries. Errors: datadir.ErrLocked, ErrNoHistory,
// *datadir.CorruptError, *LevelError, write errors.
func BackupDirectory(dir string, to io.Writer, version string, now time.Time) (BackupInfo, error) {
	lock, err := lockStopped(dir)
	if err != nil {
		return BackupInfo{}, err
	}
	defer lock.Close()
	_, s, err := readDirectory(dir)
	if err != nil {
		return BackupInfo{}, err
	}
	return writeBackup(to, s, version, now)
}

// lockStopped locks the directory of a server, which must be stopped.
func lockStopped(dir string) (*datadir.LockedFile, error) {
	if _, err := os.Stat(filepath.Join(dir, datadir.IdentityFile)); err != nil {
		if !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
		if part, _ := filepath.Glob(filepath.Join(dir, datadir.Restoring+"*")); len(part) == 0 {
			return nil, fmt.Errorf("data directory %s: %w", dir, ErrNoHistory)
		}
	}
	lock, err := datadir.Lock(dir)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", dir, err)
	}
	if _, err := datadir.FinishReplacing(dir); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

// readDirectory loads the identity and state from a stopped server's directory. The caller must
// hold the directory lock.
func readDirectory(dir string) (id *identity, s snapshot, err error) {
	id, err = readIdentity(dir)
	if errors.Is(err, os.ErrNotExist) {
		return id, s, fmt.Errorf("data directory %s: %w", dir, ErrNoHistory)
	}
	if err != nil {
		return id, s, err
	}
	var failed error
	store := lease.NewStore(0)
	store.Restore(machine.NewAt(0, machine.FirstLevel))
	f := &fsm{store: store, maxLevel: machine.NewestLevel, fail: func(err error) { failed = err }}
	d, err := logstore.Open(logstore.Config{Dir: dir, Logger: zap.NewNop(), SegmentSize: defaultSegmentSize, End: id.requiredLogEnd()}, f.fail)
	if err != nil {
		return id, s, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	list, err := d.Snapshots.List()
	if err != nil {
		return id, s, err
	}
	from := uint64(0)
	if len(list) > 0 {
		_, content, err := d.Snapshots.Open(list[0].ID)
		if err != nil {
			return id, s, err
		}
		if err := f.Restore(content); err != nil {
			return id, s, &datadir.CorruptError{File: filepath.Join(dir, datadir.SnapshotsDir, list[0].ID), Err: err}
		}
		from = list[0].Index
	}
	last, err := d.LastIndex() // Open has checked that the log continues where the snapshot ends
	if err != nil {
		return id, s, err
	}
	if d.IsReplaced() {
		last = from
	}
	if last == 0 && from == 0 {
		return id, s, fmt.Errorf("data directory %s: %w", dir, ErrNoHistory)
	}
	for i := from + 1; i <= last; i++ {
		var l raft.Log
		if err := d.GetLog(i, &l); err != nil {
			return id, s, errors.Join(err, failed)
		}
		if l.Type == raft.LogCommand {
			f.Apply(&l)
		}
		if failed != nil {
			return id, s, failed
		}
	}
	n := f.note
	n.ClusterID = cmp.Or(n.ClusterID, id.ClusterID)
	if c := d.Members.Latest().Servers; len(c.Servers) > 1 {
		n.Members = peer.Addresses(c)
	}
	return id, snapshot{n, store.View()}, nil
}
