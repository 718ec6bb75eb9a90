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
	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// A backup is a line with the magic, a line of JSON (BackupInfo), a snapshot,
// and the SHA-256 of all of that.
const backupMagic = "distlock backup 1\n"

// BackupInfo describes a backup.
type BackupInfo struct {
	ClusterID string      `json:"clusterId"`
	At        time.Time   `json:"at"`
	LastToken fence.Token `json:"lastToken"`
	Leases    int         `json:"leases"`
	Locks     int         `json:"locks"`
	Version   string      `json:"version"` // of the server
}

// Backup writes a consistent copy of everything, while grants go on. Only the
// leader does so, once its leadership is confirmed: the backup has every change
// that was acknowledged before the call. A lone server whose directory is gone does so too:
// it has the only copy. Errors: lease.ErrNotLeader, lease.ErrLogFailed, to's.
func (r *Replica) Backup(to io.Writer) error {
	if err := r.confirmer.confirmNow(); err != nil {
		failed := r.Err()
		if failed == nil {
			return r.notLeader()
		}
		// Raft may have given up since, when a change that was under way could not be written.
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
		Leases: counts.Leases, Locks: counts.Locks, Version: version,
	}
}

// ErrNotBackup says that a file is not a complete backup.
var ErrNotBackup = errors.New("not a whole backup")

// CheckBackup reads a backup to its end and returns its info. Errors:
// ErrNotBackup, from's.
func CheckBackup(from io.Reader) (info BackupInfo, err error) {
	info, _, _, err = readBackup(from)
	return info, err
}

func readBackup(from io.Reader) (info BackupInfo, n note, m *machine.Machine, err error) {
	in := bufio.NewReaderSize(from, 1<<20)
	sum := sha256.New()
	for i := range 2 { // the magic, then the info
		line, err := in.ReadSlice('\n')
		if err != nil || i == 0 && string(line) != backupMagic {
			return info, n, nil, fmt.Errorf("%w: it does not begin like one", ErrNotBackup)
		}
		sum.Write(line)
		if i == 1 {
			if err := json.Unmarshal(line, &info); err != nil {
				return info, n, nil, fmt.Errorf("%w: %w", ErrNotBackup, err)
			}
		}
	}
	body := &summed{in: in, sum: sum}
	n, m, err = readSnapshot(body)
	if err == nil {
		_, err = io.Copy(io.Discard, body)
	}
	if err != nil {
		return info, n, nil, fmt.Errorf("%w: %w", ErrNotBackup, err)
	}
	if !bytes.Equal(sum.Sum(nil), body.tail) {
		return info, n, nil, fmt.Errorf("%w: its checksum does not match", ErrNotBackup)
	}
	return info, n, m, nil
}

// summed reads all of in except the last sha256.Size bytes, which it puts into
// tail, and hashes what it reads.
type summed struct {
	in   *bufio.Reader
	sum  hash.Hash
	tail []byte
}

// Read implements io.Reader.
func (s *summed) Read(p []byte) (int, error) {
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

// ErrNoHistory says that a directory has no history of a server.
var ErrNoHistory = errors.New("it has no history of a server")

// BackupDirectory writes a backup from a stopped server's directory: from its
// newest snapshot and all of its log, including what was not acknowledged.
// Errors: datadir.ErrLocked, ErrNoHistory, *datadir.CorruptError, *LevelError, to's.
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
func lockStopped(dir string) (*os.File, error) {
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

// readDirectory reads everything in a stopped server's directory. The caller
// has locked it.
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
	f := &fsm{store: store, newest: machine.NewestLevel, fail: func(err error) { failed = err }}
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
