package logstore

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft-wal/fs"
)

// TestZerosStayAheadOfTheLog checks that the zeros never overwrite appended data or extend the
// segment, even after it is reopened.
func TestZerosStayAheadOfTheLog(t *testing.T) {
	const size = 3*len(zeros) + 100
	dir := t.TempDir()
	vfs := files{fs.New(), func(string, int64) error { return nil }, func() error { return nil }}
	if err := os.WriteFile(filepath.Join(dir, "segment"), bytes.Repeat([]byte{0xff}, size), 0o600); err != nil {
		t.Fatal(err)
	}
	var log []byte
	for _, lengths := range [][]int{{10, 100}, {len(zeros), 1, len(zeros) + 7}, {len(zeros) - 50}} {
		f, err := vfs.OpenWriter(dir, "segment")
		if err != nil {
			t.Fatal(err)
		}
		for i, n := range lengths {
			entry := bytes.Repeat([]byte{byte(i + 1)}, n)
			if _, err := f.WriteAt(entry, int64(len(log))); err != nil {
				t.Fatal(err)
			}
			log = append(log, entry...)
		}
		f.Close()
		got, err := os.ReadFile(filepath.Join(dir, "segment"))
		if err != nil || len(got) != size || !bytes.HasPrefix(got, append(log, 0)) {
			t.Fatalf("after %d bytes, the segment of %d bytes is not the log and a zero: %v", len(log), len(got), err)
		}
	}
}
