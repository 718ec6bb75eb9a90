//go:build full && linux

package faults

import (
	"bufio"
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestSoak churns connections, expiring leases, abandoned waits, watches and new lock names on one
// server. Heap, goroutine, file descriptor and disk usage must stay flat for two minutes. A plain
// `go test` only checks that the workload and the sampling work.
func TestSoak(t *testing.T) {
	runExploration(t, soak)
}

func soak(t *testing.T, x *exploration) {
	dir, metrics := t.TempDir(), process.FreeAddress(t)
	srv := process.StartServer(t, "--data-dir", dir, "--run-async", "--metrics-address", metrics, "--history-mib", "4") // the history grows up to its limit
	var done atomic.Int64
	stop := startGoroutines(t, 8, func(ctx context.Context, n int) {
		r := rand.New(rand.NewPCG(uint64(n), x.seed))
		for i := 0; ctx.Err() == nil; i++ {
			soakOnce(ctx, t, srv.Address, n, i, r, &done)
		}
	})
	x.add(workload{name: "operations", progress: func() int { return int(done.Load()) }, finish: stop})
	process.Await(t, "operations", func() bool { return done.Load() > 50 })
	var samples []usage
	for range 24 {
		if explore.Long() {
			time.Sleep(5 * time.Second)
		}
		u, err := usageOf(srv, metrics, dir)
		if err != nil {
			t.Error(err)
		}
		samples = append(samples, u)
	}
	if !explore.Long() {
		return
	}
	early, late := samples[len(samples)/4:len(samples)/2], samples[3*len(samples)/4:]
	for _, c := range []struct {
		what   string
		of     func(usage) float64
		factor float64
		slack  float64 // allows for retained state, which grows up to a limit
	}{
		{"heap bytes", func(u usage) float64 { return u.heap }, 1.25, 48 << 20},
		{"goroutines", func(u usage) float64 { return u.goroutines }, 1.25, 40},
		{"file descriptors", func(u usage) float64 { return u.files }, 1.25, 20},
		{"bytes on disk", func(u usage) float64 { return u.disk }, 1.25, 160 << 20},
	} {
		a, b := median(early, c.of), median(late, c.of)
		t.Logf("%s: %.0f early, %.0f late", c.what, a, b)
		if b > a*c.factor+c.slack {
			t.Errorf("%s grew from %.0f to %.0f", c.what, a, b)
		}
	}
}

// soakOnce creates a client, runs a batch of operations and closes it.
func soakOnce(ctx context.Context, t *testing.T, address string, n, i int, r *rand.Rand, done *atomic.Int64) {
	c, err := client.New([]string{address}, client.WithOwner(fmt.Sprint("soak-", n)))
	if err != nil {
		t.Error(err)
		return
	}
	defer c.Close()
	watching, stop := context.WithCancel(ctx)
	defer stop()
	var group sync.WaitGroup
	group.Go(func() {
		for _, err := range c.Watch(watching, "soak/", 0) {
			if err != nil {
				return
			}
		}
	})
	for k := range 200 {
		if ctx.Err() != nil {
			break
		}
		name := fmt.Sprintf("soak/%d", r.IntN(20))
		if r.IntN(3) == 0 {
			name = fmt.Sprintf("soak/%d/%d/%d", n, i, k)
		}
		bounded, cancel := context.WithTimeout(ctx, time.Duration(20+r.IntN(200))*time.Millisecond)
		lock, err := c.Acquire(bounded, name, client.TTL(time.Duration(200+r.IntN(1000))*time.Millisecond))
		cancel()
		if err != nil {
			continue // timed out
		}
		done.Add(1)
		switch r.IntN(8) {
		case 0:
			c.Admin().Grant(ctx, 300*time.Millisecond) // left to expire
		case 1:
			c.TryAcquire(ctx, name+"/left", client.TTL(300*time.Millisecond), client.NoRenew())
		}
		lock.Release(ctx)
	}
	stop()
	group.Wait()
}

// usage is the resource usage of a server process.
type usage struct{ heap, goroutines, files, disk float64 }

func usageOf(s *process.Server, metrics, dir string) (u usage, err error) {
	resp, err := http.Get("http://" + metrics + "/metrics")
	if err != nil {
		return u, err
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		f := strings.Fields(lines.Text())
		if len(f) != 2 {
			continue
		}
		v, _ := strconv.ParseFloat(f[1], 64)
		switch f[0] {
		case "go_memstats_heap_inuse_bytes":
			u.heap = v
		case "go_goroutines":
			u.goroutines = v
		}
	}
	if u.heap == 0 || u.goroutines == 0 {
		return u, fmt.Errorf("the heap or goroutine metric is missing")
	}
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", s.Cmd.Process.Pid))
	if err != nil {
		return u, err
	}
	u.files = float64(len(files))
	filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		var st syscall.Stat_t
		if err == nil && !d.IsDir() && syscall.Stat(path, &st) == nil {
			u.disk += float64(st.Blocks) * 512
		}
		return nil // files may disappear during the walk
	})
	return u, nil
}

func median(list []usage, of func(usage) float64) float64 {
	values := make([]float64, len(list))
	for i, u := range list {
		values[i] = of(u)
	}
	slices.Sort(values)
	return values[len(values)/2]
}
