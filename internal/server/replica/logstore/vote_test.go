package logstore

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"go.uber.org/zap"
)

// readWithLibrary returns what raft-wal alone, and therefore an earlier release, finds in a directory.
func readWithLibrary(t *testing.T, dir string) termState {
	t.Helper()
	log, err := wal.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	term, termErr := log.GetUint64([]byte(keyTerm))
	voteTerm, voteErr := log.GetUint64([]byte(keyVoteTerm))
	candidate, candidateErr := log.Get([]byte(keyCandidate))
	if err := errors.Join(termErr, voteErr, candidateErr, log.Close()); err != nil {
		t.Fatal(err)
	}
	return termState{term, voteTerm, string(candidate)}
}

// TestTermIsWrittenBeforeItMatters checks that each action in a new term writes that term first, with
// one transaction, and keeps the previous vote.
func TestTermIsWrittenBeforeItMatters(t *testing.T) {
	vote := func(d *Store, term uint64, candidate string) error {
		return errors.Join(d.SetUint64([]byte(keyVoteTerm), term), d.Set([]byte(keyCandidate), []byte(candidate)))
	}
	for name, row := range map[string]struct {
		act  func(*Store) error
		want termState
	}{
		"a vote":       {func(d *Store) error { return vote(d, 7, "b") }, termState{7, 7, "b"}},
		"an entry":     {func(d *Store) error { return d.StoreLog(&raft.Log{Index: 2, Term: 7}) }, termState{7, 3, "a"}},
		"a truncation": {func(d *Store) error { return d.DeleteRange(1, 1) }, termState{7, 3, "a"}},
		"a snapshot": {func(d *Store) error {
			_, transport := raft.NewInmemTransport("")
			sink, err := d.Snapshots.Create(raft.SnapshotVersionMax, 9, 7, raft.Configuration{}, 1, transport)
			if err != nil {
				return err
			}
			return sink.Cancel()
		}, termState{7, 3, "a"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				writes := 0
				cfg := Config{Dir: t.TempDir(), Logger: zap.NewNop(), SegmentSize: 1 << 16}
				cfg.WrapVote = func(write func() error) error { writes++; return write() }
				d, err := Open(cfg, func(err error) { t.Error(err) })
				if err != nil {
					t.Fatal(err)
				}
				err = errors.Join(d.SetUint64([]byte(keyTerm), 3), vote(d, 3, "a"), d.StoreLog(&raft.Log{Index: 1, Term: 3}), d.SetUint64([]byte(keyTerm), 7))
				if err != nil || writes != 1 {
					t.Fatalf("%d transactions for one vote, want 1: %v", writes, err)
				}
				if err := errors.Join(row.act(d), d.Close()); err != nil {
					t.Fatal(err)
				}
				if got := readWithLibrary(t, cfg.Dir); got != row.want || writes != 2 {
					t.Errorf("stored %+v after %d transactions, want %+v after 2", got, writes, row.want)
				}
				if d, err = Open(cfg, nil); err != nil {
					t.Fatal(err)
				}
				defer d.Close()
				if got, _, _ := d.votes.get(); got != row.want {
					t.Errorf("loaded %+v, want %+v", got, row.want)
				}
			})
		})
	}
}
