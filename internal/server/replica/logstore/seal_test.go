package logstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// TestLaterEntryIsFoundAnywhere puts an intact entry at every offset around the end of checkTail's
// first read, behind nothing but zeros or behind an entry with a damaged length.
func TestLaterEntryIsFoundAnywhere(t *testing.T) {
	damaged := func(length uint32) []byte {
		entry := seal(&raft.Log{Index: 6, Term: 1, Data: []byte("damaged")}, 0).Data
		binary.LittleEndian.PutUint32(entry[8:], length)
		return entry
	}
	file := filepath.Join(t.TempDir(), "segment")
	isCorrupt := func(text []byte, last uint64) bool {
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		err := checkTail(file, last)
		var corrupt *datadir.CorruptError
		if err != nil && !errors.As(err, &corrupt) {
			t.Fatal(err)
		}
		return err != nil
	}
	for _, size := range []int{8, 200 << 10} {
		later := seal(&raft.Log{Index: 7, Term: 1, Data: bytes.Repeat([]byte{1}, size)}, 0).Data
		for _, before := range [][]byte{nil, damaged(100 << 10), damaged(math.MaxUint32)} {
			for offset := 64<<10 - 32; offset <= 64<<10; offset++ {
				text := slices.Concat(before, make([]byte, offset-len(before)), later)
				if !isCorrupt(text, 5) {
					t.Errorf("%d bytes at %d after %x: the later entry was missed", size, offset, before)
				}
				if isCorrupt(text, 6) {
					t.Errorf("%d bytes at %d after %x: the next entry counts as a later one", size, offset, before)
				}
				if isCorrupt(text[:len(text)-1], 5) {
					t.Errorf("%d bytes at %d after %x: a torn entry counts as intact", size, offset, before)
				}
			}
		}
	}
}
