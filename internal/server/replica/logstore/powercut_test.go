package logstore

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/test/kit/explore"
)

// write is one write to the log's segment.
type write struct {
	at   int64
	data []byte
	log  int // the last entry in it
}

// recorder records the writes to the log's segment, in order.
type recorder struct {
	files
	writes []write
	log    int
}

func (r *recorder) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := r.files.Create(dir, name, size)
	return recorded{f, r}, err
}

type recorded struct {
	types.WritableFile
	by *recorder
}

func (f recorded) WriteAt(p []byte, off int64) (int, error) {
	f.by.writes = append(f.by.writes, write{off, bytes.Clone(p), f.by.log})
	return f.WritableFile.WriteAt(p, off)
}

// TestPowerCut simulates a power failure during the log's writes, with an arbitrary subset of
// sectors reaching the disk. Acknowledged entries must survive, including after further writes
// and reopens.
func TestPowerCut(t *testing.T) {
	for seed := range explore.Seeds(t, 1) {
		rng := rand.New(rand.NewPCG(seed, 0))
		dir := t.TempDir()
		cfg := Config{Dir: dir, Logger: zap.NewNop(), SegmentSize: 4 << 20} // one segment
		keep := func(string, int64) error { return nil }
		rec := &recorder{files: files{fs.New(), keep, func() error { return nil }}}
		log, err := wal.Open(dir, wal.WithSegmentSize(cfg.SegmentSize), wal.WithSegmentFiler(segment.NewFiler(dir, rec)))
		if err != nil {
			t.Fatal(err)
		}
		data := func(i int) []byte {
			r := rand.New(rand.NewPCG(uint64(i), 2))
			return bytes.Repeat([]byte{byte(1 + i%250)}, 1+r.IntN([]int{100, 5000, 40_000}[i%3]))
		}
		store := func(log *wal.WAL, n int) int {
			var batch []*raft.Log
			from, err := log.LastIndex()
			if err != nil {
				t.Fatal(err)
			}
			for i := range n {
				index := int(from) + 1 + i
				batch = append(batch, &raft.Log{Index: uint64(index), Data: data(index)})
			}
			rec.log = int(from) + n
			if err := log.StoreLogs(batch); err != nil {
				t.Fatal(err)
			}
			return int(from) + n
		}
		last := 0
		for last < 120 {
			last = store(log, 1+rng.IntN(4))
		}
		if err := log.Close(); err != nil {
			t.Fatal(err)
		}
		text := make([]byte, cfg.SegmentSize)
		acknowledged, cuts := 0, 0
		for i, w := range rec.writes {
			torn := bytes.Clone(text)
			for at := int(w.at); at < int(w.at)+len(w.data); {
				next := min(at&^511+512, int(w.at)+len(w.data)) // sector
				if rng.IntN(3) > 0 {
					copy(torn[at:next], w.data[at-int(w.at):])
				}
				at = next
			}
			if i%2 == 0 {
				cuts++
				copied := copyDir(t, dir)
				if err := os.WriteFile(filepath.Join(copied, NewestSegment(dir)), torn, 0o600); err != nil {
					t.Fatal(err)
				}
				again := cfg
				again.Dir = copied
				least := acknowledged
				for range 3 {
					log, err := openWAL(again, &metaStore{failures: &failures{fail: func(err error) { t.Error(err) }}}, keep)
					if err != nil {
						t.Fatalf("write %d: %v", i, err)
					}
					var l raft.Log
					end, _ := log.LastIndex()
					if int(end) < least || int(end) > max(w.log, least) {
						t.Fatalf("write %d: %d entries, %d were acknowledged, %d written", i, end, least, w.log)
					}
					for n := 1; n <= int(end); n++ {
						if err := log.GetLog(uint64(n), &l); err != nil || !bytes.Equal(l.Data, data(n)) {
							t.Fatalf("write %d: entry %d is not what was written: %v", i, n, err)
						}
					}
					least = store(log, 1+rng.IntN(3))
					if err := log.Close(); err != nil {
						t.Fatal(err)
					}
				}
			}
			copy(text[w.at:], w.data)
			acknowledged = w.log
		}
		t.Logf("%d cuts of %d entries", cuts, acknowledged)
		if cuts < 10 {
			t.Errorf("only %d cuts", cuts)
		}
	}
}
