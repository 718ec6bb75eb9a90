package server

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/server/replica"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

func TestDataDirForPort(t *testing.T) {
	base := filepath.Join(t.TempDir(), "data")
	check := func(port int, want string) {
		t.Helper()
		if got, err := dataDirForPort(base, port); got != want || err != nil {
			t.Errorf("port %d: %s, %v; want %s", port, got, err, want)
		}
	}
	check(1, base)
	check(2, base+"-2")
	check(1, base)

	// A directory from an older version has no port file. The first server claims it, unless that
	// server already has its own directory.
	if err := os.Remove(filepath.Join(base, replica.PortFile)); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(base+"-2", 0o700); err != nil {
		t.Fatal(err)
	}
	check(2, base+"-2")
	check(3, base)
	check(1, base+"-1")

	for _, damaged := range []string{"x", "", "500"} { // the last is a truncated port
		if err := os.WriteFile(filepath.Join(base, replica.PortFile), []byte(damaged), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := dataDirForPort(base, 4); err == nil {
			t.Errorf("with the port file %q: %s", damaged, got)
		}
	}
	check(2, base+"-2") // has its own
}

// TestDataDirInUse checks that a directory is not claimed while a server with an explicit DataDir
// is using it.
func TestDataDirInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base := filepath.Join(t.TempDir(), "data")
		cfg := Config{Address: "127.0.0.1", DataDir: base, Listen: memnet.Listen, Dial: memnet.DialContext}
		s, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if got, err := dataDirForPort(base, 1); got != base+"-1" || err != nil {
			t.Errorf("%s, %v", got, err)
		}
	})
}

// TestConcurrentDataDirClaims checks that exactly one of many concurrent servers claims the directory.
func TestConcurrentDataDirClaims(t *testing.T) {
	base := filepath.Join(t.TempDir(), "data")
	var group sync.WaitGroup
	took := make(chan int, 50)
	for port := range cap(took) {
		group.Go(func() {
			if got, err := dataDirForPort(base, port); err != nil {
				t.Error(err)
			} else if got == base {
				took <- port
			}
		})
	}
	group.Wait()
	if len(took) != 1 {
		t.Errorf("%d servers claimed it", len(took))
	}
	entries, err := os.ReadDir(base)
	if err != nil || len(entries) > 2 { // the port file, and perhaps the lock file
		t.Errorf("%v, %v", entries, err)
	}
}
