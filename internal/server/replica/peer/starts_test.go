package peer

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/server/replica/datadir"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
)

// TestStaleCopyStaysStale checks that an old copy of a directory is rejected however often it is
// started, even if it was never notified that it is stale. A member is still accepted if the
// others merely missed some of its starts.
func TestStaleCopyStaysStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := OpenStarts(t.TempDir(), datadir.WriteFile)
		if err != nil {
			t.Fatal(err)
		}
		var id directory
		for range 3 {
			if err := s.Record("n1", id.next()); err != nil {
				t.Fatal(err)
			}
		}
		old := id
		for range 5 {
			id.next()
		}
		if err := s.Record("n1", id.next()); err != nil {
			t.Errorf("start %d, when the last known was 3: %v", id.Starts, err)
		}
		var stale *staleError
		for range startsKept - 1 {
			if err := s.Record("n1", old.next()); !errors.As(err, &stale) {
				t.Fatalf("start %d of a copy from start 3: %v", old.Starts, err)
			}
		}
		for range 2 * startsKept { // more starts than are remembered
			id.next()
		}
		if err := s.Record("n1", id.next()); err != nil {
			t.Errorf("after many starts: %v", err)
		}
	})
}

// TestStartsArePersisted checks that other members' starts are written to disk before they are
// accepted.
func TestStartsArePersisted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		for i := range 2 {
			s, err := OpenStarts(dir, datadir.WriteFile)
			if err != nil {
				t.Fatal(err)
			}
			var stale *staleError
			if err := s.Record("n1", Start{Start: 2, Nonce: "a"}); i > 0 && !errors.As(err, &stale) {
				t.Errorf("forgotten: %v", err)
			}
			for _, x := range []struct {
				Start
				ok bool
			}{
				{Start{Start: 3, Nonce: "a"}, true}, {Start{Start: 3, Nonce: "a"}, true}, {Start{Start: 3, Nonce: "b"}, false}, {Start{Start: 2, Nonce: "a"}, false}, {Start{}, false},
			} {
				if err := s.Record("n1", x.Start); (err == nil) != x.ok || err != nil && !errors.As(err, &stale) {
					t.Errorf("%+v: %v", x.Start, err)
				}
			}
		}
		if err := os.WriteFile(filepath.Join(dir, datadir.StartsFile), []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		var corrupt *datadir.CorruptError
		if _, err := OpenStarts(dir, datadir.WriteFile); !errors.As(err, &corrupt) {
			t.Errorf("damaged: %v", err)
		}
		if err := os.Truncate(filepath.Join(dir, datadir.StartsFile), 0); err != nil {
			t.Fatal(err)
		}
		if s, err := OpenStarts(dir, datadir.WriteFile); err != nil || s.Record("n1", Start{Start: 1}) != nil { // as without the file
			t.Errorf("empty: %v", err)
		}
	})
}

// directory is what a data directory remembers of its starts.
type directory struct {
	Starts uint64
	nonces string
}

func (d *directory) next() (s Start) {
	s, d.nonces = NextStart(d.Starts, d.nonces)
	d.Starts++
	return s
}

// TestStartsAreRecordedWhileDiskHangs checks that members can connect, that a copy is still detected, and
// that the starts reach the disk once it recovers.
func TestStartsAreRecordedWhileDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, recovered := t.TempDir(), make(chan struct{})
		starts, err := OpenStarts(dir, func(file string, text []byte) error {
			<-recovered
			return os.WriteFile(file, text, 0o600)
		})
		if err != nil {
			t.Fatal(err)
		}
		first, _ := NextStart(0, "")
		copied, _ := NextStart(0, "")
		elapsed.AtMost(t, 2*maxRecordWait, "three handshakes", func() {
			if err := errors.Join(starts.Record("n1", first), starts.Record("n2", first), starts.Record("n1", first)); err != nil {
				t.Errorf("Record = %v, want nil", err)
			}
		})
		if err := starts.Record("n1", copied); err == nil {
			t.Error("the start of a copy was accepted")
		}
		close(recovered)
		synctest.Wait()
		if stored, err := OpenStarts(dir, nil); err != nil || stored.Last("n1") != first || stored.Last("n2") != first {
			t.Errorf("stored starts = %v, %v; want both", stored.seen, err)
		}
	})
}
