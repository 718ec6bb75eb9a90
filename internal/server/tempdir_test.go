package server_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// onDefaultDir returns the settings of servers that share a port and its record, and have no DataDir.
func onDefaultDir(t *testing.T) func(*server.Config) {
	records := t.TempDir()
	return func(c *server.Config) {
		rig.Durable("")(c)
		c.Port, c.RecordsDir = 1, records
		c.Listener, _ = memnet.Listen("tcp", "127.0.0.1:0")
	}
}

// enterTempDir changes to a new working directory in the system's temporary folder, and returns its default data directory.
func enterTempDir(t *testing.T) string {
	workDir := t.TempDir()
	t.Chdir(workDir)
	return filepath.Join(workDir, "distlock-data")
}

func TestTrialWithoutLeaseIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		settings := onDefaultDir(t)
		first := enterTempDir(t)
		rig.Start(t, settings).AwaitNewestLevel().Stop()
		second := enterTempDir(t)
		rig.Start(t, settings).AwaitNewestLevel().Stop()
		if _, err := os.Stat(second); err != nil {
			t.Fatalf("the second server did not use its working directory: %v", err)
		}

		t.Chdir(filepath.Dir(first)) // now both directories exist
		r := rig.Start(t, settings).AwaitNewestLevel()
		hold := r.Acquire("a", time.Minute)
		r.Stop()
		if err := os.RemoveAll(second); err != nil {
			t.Errorf("removing the second directory: %v", err)
		}
		if !rig.Start(t, settings).AwaitNewestLevel().Live("a", hold.GetToken()) {
			t.Error("a restart in the same working directory lost the lock")
		}
	})
}

func TestTrialWithOnlyFreeLocksIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		settings := onDefaultDir(t)
		enterTempDir(t)
		r := rig.Start(t, settings).AwaitNewestLevel()
		if _, err := r.Original().CreateLock(rig.Soon(t), &original.Lock{Key: "declared"}); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(closeForAMinute(r, &pb.CloseRequest{Name: "closed"}), startLockDelay(r), startMinHold(r)); err != nil {
			t.Fatal(err)
		}
		letTimePass(r, 2*time.Minute)
		r.Stop()

		second := enterTempDir(t)
		rig.Start(t, settings).AwaitNewestLevel().Stop()
		if _, err := os.Stat(second); err != nil {
			t.Errorf("the second server did not use its working directory: %v", err)
		}
	})
}

// letTimePass advances the clock in steps, and lets the server act on each.
func letTimePass(r *rig.Server, d time.Duration) {
	for range d / time.Second {
		r.Clock.Advance(time.Second)
		synctest.Wait()
	}
}

func closeForAMinute(r *rig.Server, req *pb.CloseRequest) error {
	req.Duration = rig.Span(time.Minute)
	_, err := r.Locks().Close(rig.Soon(r.T), req)
	return err
}

// startLockDelay leaves a lock-delay of a minute, and no lease.
func startLockDelay(r *rig.Server) error {
	req := &pb.AcquireRequest{Names: []string{"delayed"}, Ttl: rig.Span(time.Second), LockDelay: rig.Span(time.Minute)}
	_, err := r.Locks().Acquire(rig.Soon(r.T), req)
	letTimePass(r, 10*time.Second)
	return err
}

// startMinHold leaves a minimum hold time of a minute, and no lease.
func startMinHold(r *rig.Server) error {
	req := &pb.AcquireRequest{Names: []string{"nightly"}, Ttl: rig.Span(time.Minute), HoldAtLeast: rig.Span(time.Minute)}
	resp, err := r.Locks().Acquire(rig.Soon(r.T), req)
	if err != nil {
		return err
	}
	_, err = r.Locks().Release(rig.Soon(r.T), &pb.ReleaseRequest{Name: "nightly", Token: resp.GetHold().GetToken()})
	return err
}

func TestTrialWhoseLocksMayNotBeFreeIsRefused(t *testing.T) {
	for name, leave := range map[string]func(r *rig.Server, dir string) error{
		"lease":   func(r *rig.Server, _ string) error { r.Acquire("a", time.Minute); return r.Stop() },
		"running": func(*rig.Server, string) error { return nil },
		"closure": func(r *rig.Server, _ string) error {
			return errors.Join(closeForAMinute(r, &pb.CloseRequest{Name: "deploy"}), r.Stop())
		},
		"closed slot": func(r *rig.Server, _ string) error {
			return errors.Join(closeForAMinute(r, &pb.CloseRequest{Name: "phones", Slot: "a", Slots: []string{"a", "b"}}), r.Stop())
		},
		"lock-delay":        func(r *rig.Server, _ string) error { return errors.Join(startLockDelay(r), r.Stop()) },
		"minimum hold time": func(r *rig.Server, _ string) error { return errors.Join(startMinHold(r), r.Stop()) },
		"damaged": func(r *rig.Server, dir string) error {
			return errors.Join(r.Stop(), os.Remove(filepath.Join(dir, datadir.IdentityFile)))
		},
		"restored": func(r *rig.Server, dir string) error {
			stopErr := r.Stop()
			_, err := server.Recover(server.RestoreConfig{Dir: dir, Now: time.Now()})
			return errors.Join(stopErr, err)
		},
		"member": func(r *rig.Server, dir string) error {
			return errors.Join(r.Stop(), os.WriteFile(filepath.Join(dir, datadir.StartsFile), []byte("{}"), 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				settings, trial := onDefaultDir(t), enterTempDir(t)
				if err := leave(rig.Start(t, settings).AwaitNewestLevel(), trial); err != nil {
					t.Fatal(err)
				}
				own, cfg := enterTempDir(t), rig.InMemory()
				settings(&cfg)
				s, err := server.New(cfg)
				if err == nil {
					s.Close()
					t.Fatal("the server started, want a refusal")
				}
				for _, dir := range []string{trial, own} {
					if !strings.Contains(err.Error(), "DataDir "+dir) {
						t.Errorf("refusal = %v, want it to offer %s", err, dir)
					}
				}
				if _, err := os.Stat(own); err == nil {
					t.Errorf("the refused start created %s", own)
				}
			})
		})
	}
}
