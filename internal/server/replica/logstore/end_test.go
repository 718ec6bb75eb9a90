package logstore

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
)

func copyDir(t *testing.T, from string) string {
	t.Helper()
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	return to
}

// TestKilledDuringTruncation covers a leader replacing the end of a member's log. The next start
// must accept the log after a crash at any point.
func TestKilledDuringTruncation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		var kept End
		cfg := Config{Dir: dir, Logger: zap.NewNop(), SegmentSize: 1 << 12}
		var copies []string
		var ends []End
		killed := false
		cfg.SaveEnd = func(end End) error {
			if killed { // capture the state before and after the save
				copies, ends = append(copies, copyDir(t, dir), copyDir(t, dir)), append(ends, kept, end)
			}
			kept = end
			return nil
		}
		reopen := func(dir string, end End) *Store {
			t.Helper()
			cfg := cfg
			cfg.Dir, cfg.End = dir, end
			d, err := Open(cfg, func(err error) { t.Error(err) })
			if err != nil {
				t.Fatalf("%+v: %v", end, err)
			}
			return d
		}
		d := reopen(dir, kept)
		for i := range uint64(200) {
			if err := d.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: make([]byte, 50)}); err != nil {
				t.Fatal(err)
			}
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
		if kept.Index != 200 {
			t.Fatalf("%+v", kept)
		}
		d = reopen(dir, kept)
		killed = true
		if err := d.DeleteRange(50, 200); err != nil {
			t.Fatal(err)
		}
		killed = false
		copies, ends = append(copies, copyDir(t, dir)), append(ends, kept)
		if err := errors.Join(d.StoreLog(&raft.Log{Index: 50, Term: 2}), d.Close()); err != nil {
			t.Fatal(err)
		}
		if kept.Index != 50 || len(copies) < 5 {
			t.Errorf("%+v after %d steps", kept, len(copies))
		}
		for i, dir := range copies {
			d := reopen(dir, ends[i])
			if last, err := d.LastIndex(); err != nil || last != 49 && last != 200 {
				t.Errorf("step %d: last entry %d, %v", i, last, err)
			}
			if err := d.Close(); err != nil {
				t.Error(err)
			}
		}
	})
}
