package compatibility

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/server/replica"
	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/lease/machine"
)

// replayedFile is the backup that a release made of its stopped directory. The archives have one since firstReplayed.
const (
	replayedFile  = "replayed"
	firstReplayed = "44c643c0"
)

// TestReplaysGiveTheSameBytes covers the state that no read reports, such as kept places and tombstones.
func TestReplaysGiveTheSameBytes(t *testing.T) {
	forEachReplayed(t, func(t *testing.T, dir string, want []byte) {
		var backup bytes.Buffer
		if _, err := replica.BackupDirectory(filepath.Join(dir, "data"), &backup, "test", time.Now()); err != nil {
			t.Fatal(err)
		}
		checkSameBytes(t, snapshotIn(t, backup.Bytes()), want)
	})
}

// TestSnapshotsOpenWhole checks that reading a release's snapshot loses nothing.
func TestSnapshotsOpenWhole(t *testing.T) {
	forEachReplayed(t, func(t *testing.T, _ string, want []byte) {
		m, err := machine.Restore(bytes.NewReader(want).Read)
		if err != nil {
			t.Fatal(err)
		}
		var got []byte
		err = m.Snapshot(func(chunk []byte) error {
			got = append(got, chunk...)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		checkSameBytes(t, got, want)
	})
}

// forEachReplayed runs test with each unpacked archive, and the snapshot that its release replayed it to.
func forEachReplayed(t *testing.T, test func(t *testing.T, dir string, snapshot []byte)) {
	for _, release := range build.Since(firstReplayed) {
		for _, archive := range []string{release.Commit, release.Commit + logSuffix} {
			t.Run(archive, func(t *testing.T) {
				dir := unpack(t, archive)
				backup, err := os.ReadFile(filepath.Join(dir, replayedFile))
				if err != nil {
					t.Fatal(err)
				}
				test(t, dir, snapshotIn(t, backup))
			})
		}
	}
}

// snapshotIn returns the machine's snapshot in a backup. It follows two lines and the replica's
// length-prefixed note, and precedes the checksum.
func snapshotIn(t *testing.T, backup []byte) []byte {
	t.Helper()
	if _, err := replica.CheckBackup(bytes.NewReader(backup)); err != nil {
		t.Fatal(err)
	}
	body := bytes.SplitN(backup, []byte("\n"), 3)[2]
	noteSize, prefixSize := binary.Uvarint(body)
	return body[prefixSize+int(noteSize) : len(body)-sha256.Size]
}

func checkSameBytes(t *testing.T, got, want []byte) {
	t.Helper()
	if bytes.Equal(got, want) {
		return
	}
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	t.Errorf("snapshot of %d bytes has %.60q at offset %d, want the release's %d bytes with %.60q", len(got), got[at:], at, len(want), want[at:])
}
