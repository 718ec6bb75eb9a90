package history

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
)

func TestDamagedFileIsReplaced(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"garbage":   func(b []byte) []byte { return []byte(strings.Repeat("garbage", 2000)) },
		"short":     func(b []byte) []byte { return b[:100] },
		"truncated": func(b []byte) []byte { return b[:3*os.Getpagesize()] },
		"zeroed":    func(b []byte) []byte { clear(b[2*os.Getpagesize():]); return b },
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, nil, func(r *rig) {
				r.churn(500, flushInterval, numbered)
				r.Close(r.Context())
				content, _ := os.ReadFile(r.cfg.Path)
				os.WriteFile(r.cfg.Path, damage(content), 0o600)
				r.start()
				r.pass(2 * flushInterval)
				r.acquire("one", "a")
				if _, err := os.Stat(r.cfg.Path + ".damaged"); err != nil || len(r.tokens("a")) != 1 {
					r.Errorf("%v; logs %v", err, r.logs.All())
				}
			})
		})
	}
}

func (r *rig) queryError(name string) error {
	_, err := r.Query(r.Context(), Query{Name: name, Until: forever, Limit: 100})
	return err
}

// checkReplaced requires the history to be recording in a new file.
func (r *rig) checkReplaced(warning string) {
	r.Helper()
	r.pass(2 * flushInterval)
	r.acquire("one", "new")
	if len(r.tokens("new")) != 1 || !r.Status().Recording || r.fileSize() == 0 || r.logs.FilterMessageSnippet(warning).Len() != 1 {
		r.Errorf("status %+v, logs %v", r.Status(), r.logs.All())
	}
}

func TestQueryFindsChangedBytes(t *testing.T) {
	for old, changed := range map[string]string{"alice": "alicf", "wlock\x00": "wlocc\x00", "wlock": "wlocl"} {
		withRig(t, nil, func(r *rig) {
			r.apply(r.acquire("alice", "lock"))
			r.Close(r.Context())
			content, _ := os.ReadFile(r.cfg.Path)
			os.WriteFile(r.cfg.Path, []byte(strings.ReplaceAll(string(content), old, changed)), 0o600)
			r.start()
			if err := r.queryError("lock"); !errors.Is(err, ErrUnreadable) {
				r.Errorf("with %q: %v", changed, err)
			}
			r.checkReplaced("damaged")
		})
	}
}

// The query panics inside bbolt, which then never releases its locks.
func TestFileIsTruncatedWhileOpen(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.churn(100, 2*flushInterval, numbered)
		os.Truncate(r.cfg.Path, 0)
		for range 2 * maxReaders {
			if err := r.queryError("a"); !errors.Is(err, ErrUnreadable) {
				r.Fatal(err)
			}
		}
		r.acquire("one", "a")
		r.checkReplaced("damaged")
	})
}

func TestQueryFindsDamageWhileRecordingIsStopped(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.commits.Store(0)
		r.churn(100, flushInterval, numbered)
		os.Truncate(r.cfg.Path, 0)
		if err := r.queryError("a"); !errors.Is(err, ErrUnreadable) || r.Status().Recording {
			r.Fatal(err)
		}
		r.commits.Store(1000)
		r.pass(flushInterval)
		r.checkReplaced("damaged")
	})
}

func TestFileIsDeletedWhileOpen(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.churn(100, 2*flushInterval, numbered)
		os.Remove(r.cfg.Path)
		r.checkReplaced("gap")
	})
}

func TestCallerAbandonsAStalledRead(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		stall := make(chan struct{})
		defer close(stall)
		for range 2 * maxReaders {
			ctx, cancel := context.WithTimeout(r.Context(), time.Second)
			defer cancel()
			if _, err := read(ctx, &r.file, func(*txn) (struct{}, error) { return <-stall, nil }); err != context.DeadlineExceeded {
				r.Fatal(err)
			}
		}
	})
}

func TestNewerFormatIsLeftAlone(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.Close(r.Context())
		db, err := bbolt.Open(r.cfg.Path, 0o600, nil)
		if err != nil {
			r.Fatal(err)
		}
		db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(metaBucket).Put(formatKey, []byte("2")) })
		db.Close()
		before, _ := os.ReadFile(r.cfg.Path)
		r.start()
		r.churn(100, 3*flushInterval, numbered)
		_, err = r.Query(r.Context(), Query{})
		if after, _ := os.ReadFile(r.cfg.Path); !errors.Is(err, ErrUnreadable) || !slices.Equal(before, after) || r.logs.Len() != 1 {
			r.Errorf("%v; logs %v", err, r.logs.All())
		}
	})
}
