//go:build full && linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/process"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// smallDisk mounts a small tmpfs for the duration of the test, and returns its path. It needs root.
func smallDisk(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=160m"); err != nil {
		t.Fatalf("mount: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

// fillDisk fills all the space on a small disk that its server has not preallocated.
func fillDisk(t testing.TB, dir string) (free func()) {
	t.Helper()
	ballast, err := os.Create(filepath.Join(dir, "ballast"))
	if err != nil {
		t.Fatal(err)
	}
	defer ballast.Close()
	for block := make([]byte, 1<<16); err == nil; {
		_, err = ballast.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	return func() {
		if err := os.Remove(ballast.Name()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestDiskFull fills the disk of a running server. The server must stop acknowledging requests,
// log the reason and exit. After space is freed, the restarted server must have every
// acknowledged grant. The test needs root to mount a small tmpfs.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	process.NeedsRoot(t)
	dir := smallDisk(t)
	srv := process.StartServer(t, "--data-dir", filepath.Join(dir, "data"))
	free := fillDisk(t, dir)

	ctx, serving := t.Context(), make(chan struct{})
	calls, stop := context.WithCancel(ctx)
	go func() {
		defer close(serving)
		<-srv.Exited
		stop()
	}()
	var (
		mu    sync.Mutex
		known = map[string]fence.Token{}
		group sync.WaitGroup
		count atomic.Int64
	)
	for range 16 {
		c := srv.Client()
		group.Go(func() {
			for calls.Err() == nil {
				name := fmt.Sprintf("full/%d", count.Add(1))
				if lock, err := c.AcquireAll(calls, longNames(name), client.TTL(time.Hour), client.NoRenew()); err == nil {
					mu.Lock()
					known[name] = lock.Token()
					mu.Unlock()
				}
			}
		})
	}
	group.Wait()
	<-serving
	if code := srv.Cmd.ProcessState.ExitCode(); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	if !strings.Contains(srv.Logs(), "no space left on device") {
		t.Errorf("the log does not mention the full disk:\n%s", srv.Logs())
	}
	free()
	srv.Start()
	c := srv.Client()
	for name, token := range known {
		check, err := c.CheckToken(ctx, name, token)
		if err != nil {
			t.Fatal(err)
		}
		if !check.Live {
			t.Fatalf("%s with token %d was acknowledged but lost: %+v", name, token, check)
		}
	}
	t.Logf("%d grants acknowledged before the disk was full, all present after the restart; server log:\n%s", len(known), lastLines(srv.Logs(), 4))
	lock, err := c.TryAcquire(ctx, "after", client.TTL(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	for name, token := range known {
		if lock.Token() <= token {
			t.Fatalf("token %d after the restart, %s had %d before", lock.Token(), name, token)
		}
	}
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// TestTooManyConnections checks that idle connections cannot use up the file descriptors that the
// log needs, and that new clients can connect once the idle connections are closed.
func TestTooManyConnections(t *testing.T) {
	t.Parallel()
	srv := (&process.Server{T: t, Address: process.FreeAddress(t), Args: []string{"--data-dir", t.TempDir(), "--snapshot-mib", "1"},
		Wrap: []string{"sh", "-c", `ulimit -n 128; exec "$0" "$@"`}}).Started()
	// Use raw gRPC, because the Go client opens another connection if the server seems to hang.
	ctx, locks := t.Context(), pb.NewLockServiceClient(srv.Dial())
	acquire := func(names ...string) *pb.ReleaseRequest {
		t.Helper()
		a, err := locks.Acquire(ctx, &pb.AcquireRequest{Names: names, Ttl: durationpb.New(time.Hour)})
		if err != nil {
			t.Fatal(err)
		}
		return &pb.ReleaseRequest{LeaseId: a.GetHold().GetLeaseId(), Token: a.GetHold().GetToken()}
	}
	held := acquire("held")
	var idle []net.Conn
	for range 300 {
		conn, err := net.Dial("tcp", srv.Address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		idle = append(idle, conn)
	}
	for i := range 100 { // log growth and snapshots both open files
		if _, err := locks.Release(ctx, acquire(longNames(fmt.Sprint(i))...)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := locks.Release(ctx, held); err != nil {
		t.Errorf("an already connected client lost its lock: %v", err)
	}
	if strings.Contains(srv.Logs(), "too many open files") {
		t.Error("the server ran out of file descriptors")
	}
	for _, conn := range idle {
		conn.Close()
	}
	srv.Must("lock", "acquire", "late")
}

// longNames returns name plus as many long names as one request allows. Granting them writes
// 30 KB to the log.
func longNames(name string) []string {
	names := []string{name}
	for n := range 63 {
		names = append(names, fmt.Sprintf("%s/%d/%0450d", name, n, 0))
	}
	return names
}
