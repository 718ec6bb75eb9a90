package logstore

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"os"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// Download is a leader's snapshot in a temporary file.
type Download struct{ *os.File }

// Close removes the file.
func (f *Download) Close() error { return errors.Join(f.File.Close(), os.Remove(f.Name())) }

var errDownloadReplaced = errors.New("another snapshot began to arrive")

// Download copies size bytes to a temporary file, and returns it for reading. It removes the file of an
// earlier call that is still copying, so that senders who fall silent cannot fill the disk.
func (d *Store) Download(from io.Reader, size int64) (*Download, error) {
	file, err := os.CreateTemp(d.snapshotsDir, "download-*"+datadir.Unfinished)
	if err != nil {
		d.snapshotFailed(err)
		return nil, err
	}
	download := &Download{file}
	if earlier := d.download.Swap(download); earlier != nil {
		earlier.Close()
	}
	_, err = io.CopyN(file, from, size)
	if !d.download.CompareAndSwap(download, nil) {
		return nil, errDownloadReplaced
	}
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		if _, ofDisk := errors.AsType[*fs.PathError](err); ofDisk {
			d.snapshotFailed(err)
		}
		download.Close()
		return nil, err
	}
	return download, nil
}

// Contains reports whether the log has the entry with this index and term.
func (d *Store) Contains(index, term uint64) bool {
	var entry raft.Log
	return d.GetLog(index, &entry) == nil && entry.Term == term
}

// IsReplaced reports whether the log does not lead up to the newest snapshot or continue it. That
// happens if the process dies after it has stored a leader's snapshot, and before it has deleted the log.
func (d *Store) IsReplaced() bool {
	snapshot := d.snapshot.Load()
	first, _ := d.wal.FirstIndex() // fails only after Close
	return 0 < first && first <= snapshot.Index && !d.Contains(snapshot.Index, snapshot.Term)
}

// rewindMark is the index of the first entry that Rewind returns.
const rewindMark = math.MaxUint64

// Rewind returns entries that make raft take a snapshot's last entry for the end of its log. Raft accepts
// them because the first is beyond any log, and then remembers the second. The store ignores them.
func Rewind(index, term uint64) []*raft.Log {
	return []*raft.Log{{Index: rewindMark, Type: raft.LogNoop}, {Index: index, Term: term, Type: raft.LogNoop}}
}
