//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/check"
	"github.com/distlock/distlock/internal/test/explore"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// needStrace skips the test where strace is not installed, except in CI.
func needStrace(t *testing.T) {
	if _, err := exec.LookPath("strace"); err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal(err)
		}
		t.Skip("strace is not installed: apt-get install strace to include this one")
	}
}

// sysCall is one that the server makes, and a number that it often reaches: strace counts
// the calls of each thread separately.
type sysCall struct {
	name string
	most int
}

var (
	atWrites    = []sysCall{{"pwrite64", 10}, {"fdatasync", 8}, {"write", 40}}
	atSnapshots = []sysCall{{"mkdirat", 1}, {"fsync", 3}, {"renameat", 1}, {"unlinkat", 2}}
	atStarts    = []sysCall{{"renameat", 4}, {"mkdirat", 4}, {"fsync", 4}, {"ftruncate", 4}, {"fallocate", 4}, {"fdatasync", 4}, {"pwrite64", 4}, {"openat", 6}}
)

// inject returns what strace is to do at one of the calls.
func inject(rng *rand.Rand, at []sysCall, fault string) string {
	c := pick(rng, at...)
	return fmt.Sprintf("%s:%s:when=%d", c.name, fault, 1+rng.IntN(c.most))
}

// TestCrashes kills the server under load: at random, at the entry to its nth
// write or sync, and at the calls that put a snapshot in place and remove the
// previous one. Every restart is checked against all that was acknowledged, and
// requests of unknown outcome are repeated by their ids. Writes and syncs that
// fail (EIO, ENOSPC) must end the server before it acknowledges anything more.
// A plain `go test` kills it once at a write, and once while it starts.
//
// It does not use runExploration, because its clients must stand still during each
// restart: the checker reads the server before anything else changes it.
func TestCrashes(t *testing.T) {
	needStrace(t)
	playSeeds(t, 1, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 1))
		if !explore.Long() {
			c := newCrasher(t)
			c.crash(0, "pwrite64:signal=KILL:when=5", 0)
			c.judge()
			crashFirstStart(t, "renameat:signal=KILL:when=1")
			return
		}
		// Snapshots need so much data that every start would be slow with it: they
		// have a server of their own.
		writes, snapshots := newCrasher(t), newCrasher(t, "--snapshot-mib", "1")
		for k := range 8 {
			c, point := writes, "" // at random
			switch {
			case k == 7:
				c, point = snapshots, inject(rng, atSnapshots, "signal=KILL")
			case k%4 == 3: // an error in place of the call
				point = inject(rng, atWrites[:2], "error="+pick(rng, "EIO", "ENOSPC"))
			case k%4 > 0:
				point = inject(rng, atWrites, "signal=KILL")
			}
			c.crash(k, point, time.Duration(50+rng.IntN(250))*time.Millisecond)
		}
		writes.judge()
		snapshots.judge()
		crashFirstStart(t, inject(rng, atStarts, "signal=KILL"))
	})
}

func newCrasher(t *testing.T, args ...string) *crasher {
	c := &crasher{t: t, trace: filepath.Join(t.TempDir(), "trace"), begin: time.Now(), history: &check.History{}, asked: map[uint64]time.Duration{}, open: map[uint64]*pb.AcquireRequest{}}
	c.srv = newServer(t, append([]string{"--data-dir", t.TempDir(), "--run-async"}, args...)...)
	return c
}

// crash works the server until the injected fault, or its kill after a while, and checks
// what is left. Without a point it is killed at random.
func (c *crasher) crash(round int, point string, after time.Duration) {
	c.srv.wrap = nil
	if point != "" {
		name, _, _ := strings.Cut(point, ":")
		os.Remove(c.trace) // of the round before
		c.srv.wrap = []string{"strace", "-f", "-qq", "-o", c.trace, "-e", "trace=" + name, "-e", "inject=" + point}
	}
	c.srv.spawn()
	crashed := c.load(round, after, strings.Contains(strings.Join(c.srv.args, " "), "--snapshot-mib"))
	c.t.Logf("round %d: fault %q, ended before the kill: %v", round, point, crashed)
	c.srv.wrap = nil
	c.srv.start()
	c.verify()
	c.srv.kill()
}

// judge checks the history of all restarts.
func (c *crasher) judge() {
	checkHistory(c.t, c.history, c.begin)
	c.t.Logf("%d acquisitions and %d releases acknowledged, %d unknown ones resolved by request id, %d reads compared", c.acquired, c.released, c.resolved, c.reads)
}

// crashFirstStart kills the server at one of the calls that make its data
// directory: what is left behind must start.
func crashFirstStart(t *testing.T, point string) {
	name, _, _ := strings.Cut(point, ":")
	srv := newServer(t, "--data-dir", t.TempDir()+"/data")
	srv.wrap = []string{"strace", "-f", "-qq", "-o", "/dev/null", "-e", "trace=" + name, "-e", "inject=" + point}
	if name == "openat" { // only calls on the directory's files, of which there are dozens
		srv.wrap = append(srv.wrap, "-P", srv.args[1])
	}
	srv.spawn()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		<-srv.exited
		cancel()
	}()
	_, err := pb.NewLockServiceClient(srv.dial()).Get(ctx, &pb.GetRequest{Name: "a"}, grpc.WaitForReady(true))
	t.Logf("a first start, to be killed at %s: %v", point, err)
	srv.kill()
	srv.wrap = nil
	srv.start()
	defer srv.kill()
	if out, code := srv.try("lock", "acquire", "a"); code != 0 {
		t.Errorf("killed at %s: exit code %d\n%s", point, code, out)
	}
}

var (
	synced  = regexp.MustCompile(`sync.* = 0\b`)
	toDisk  = regexp.MustCompile(`\.wal", .*O_DSYNC.* = \d`)
	written = regexp.MustCompile(`pwrite64.* = \d{1,6}\b`) // not the zeros ahead of it, a MiB
)

// TestEveryAcknowledgementIsSynced: a kill does not lose what the kernel has,
// but a power cut does. Of acquisitions made one after the other, each needs a
// sync of its own before its answer, or a write that is one. On a file system in memory
// it is always a sync.
func TestEveryAcknowledgementIsSynced(t *testing.T) {
	t.Parallel()
	needStrace(t)
	memory, err := os.MkdirTemp("/dev/shm", "distlock")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(memory)
	for _, dir := range []string{t.TempDir(), memory} {
		t.Run(strings.Split(dir, "/")[1], func(t *testing.T) { everyAcknowledgementIsSynced(t, dir) })
	}
}

func everyAcknowledgementIsSynced(t *testing.T, dir string) {
	syncs := filepath.Join(t.TempDir(), "syncs")
	srv := newServer(t, "--data-dir", dir, "--run-async")
	srv.wrap = []string{"strace", "-f", "-qq", "-o", syncs, "-e", "trace=fsync,fdatasync,openat,pwrite64"}
	srv.start()
	defer srv.kill()
	count := func() int {
		text, err := os.ReadFile(syncs)
		if err != nil {
			t.Fatal(err)
		}
		n := len(synced.FindAll(text, -1))
		if toDisk.Match(text) { // then a write of the log is its own sync
			n += len(written.FindAll(text, -1))
		}
		return n
	}
	locks := pb.NewLockServiceClient(srv.dial())
	const n = 40
	for i := range n + 1 {
		before := count()
		_, err := locks.Acquire(t.Context(), &pb.AcquireRequest{Names: []string{fmt.Sprint("synced/", i)}, Mode: pb.Mode_MODE_EXCLUSIVE, Ttl: durationpb.New(time.Minute)}, grpc.WaitForReady(true))
		if err != nil {
			t.Fatal(err)
		}
		if i > 0 && count() == before {
			t.Fatalf("acquisition %d was acknowledged without a sync", i)
		}
	}
}

// crasher keeps the history over all restarts of a server.
type crasher struct {
	t       *testing.T
	srv     *server
	trace   string // strace's file
	begin   time.Time
	history *check.History

	mu                                  sync.Mutex
	asked                               map[uint64]time.Duration      // when each request was first sent
	open                                map[uint64]*pb.AcquireRequest // outcome unknown, by id
	recent                              []string
	acquired, released, resolved, reads int
}

func (c *crasher) now() time.Duration { return time.Since(c.begin) }

func (c *crasher) dial() *grpc.ClientConn { return connect(c.t, c.srv.address) }

const crashTTL = 20 * time.Minute

// load works until the server has crashed, or kills it after a while; for snapshots it adds
// metadata that soon makes the server take one.
func (c *crasher) load(round int, after time.Duration, snapshots bool) (crashed bool) {
	linger, held := 1500*time.Millisecond, 2
	var metadata map[string]string
	if snapshots {
		linger, held = 4*time.Second, 20
		metadata = map[string]string{"filler": strings.Repeat("x", 4000)}
	}
	const workers = 4
	var grants, failed atomic.Int64
	stop := startGoroutines(c.t, workers, func(ctx context.Context, worker int) {
		defer failed.Add(1)
		conn := c.dial()
		defer conn.Close()
		locks := pb.NewLockServiceClient(conn)
		for i := 0; ctx.Err() == nil; i++ {
			name := fmt.Sprintf("crash/%d/%d/%d", round, worker, i)
			id := uint64(round+1)<<32 | uint64(worker)<<24 | uint64(i+1)
			req := &pb.AcquireRequest{Names: []string{name}, Mode: pb.Mode_MODE_EXCLUSIVE, Ttl: durationpb.New(crashTTL), RequestId: id, Owner: "crash", Metadata: metadata}
			g, err := c.acquire(ctx, locks, req)
			if err != nil {
				if i == 0 && ctx.Err() == nil { // not up yet
					i--
					time.Sleep(5 * time.Millisecond)
					continue
				}
				return
			}
			grants.Add(1)
			if i%held != 1 {
				if err := c.release(ctx, locks, g); err != nil {
					return
				}
			}
		}
	})
	began := time.Now()
	runUntil := func(d time.Duration) {
		select {
		case <-c.srv.exited:
		case <-time.After(d - time.Since(began)):
		}
	}
	runUntil(after)
	if c.srv.wrap != nil {
		// The injected fault may still come, or have hit during the start. A slow server
		// gets enough work to reach it, however long that takes.
		await(c.t, "grants, or the crash", func() bool { return grants.Load() >= 100 || failed.Load() == workers || c.srv.ended() })
		runUntil(linger)
		if c.injected() { // after an injected error it must end by itself
			await(c.t, "the end of the server after a failed write", c.srv.ended)
		}
	}
	crashed = c.srv.ended()
	c.srv.kill() // before the calls are given up: the server must not hear of it
	stop()
	return crashed
}

// injected reports whether strace has injected a fault.
func (c *crasher) injected() bool {
	text, err := os.ReadFile(c.trace)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		c.t.Fatal(err)
	}
	return strings.Contains(string(text), "(INJECTED)")
}

// acquire makes one attempt and records what it learns.
func (c *crasher) acquire(ctx context.Context, locks pb.LockServiceClient, req *pb.AcquireRequest) (*pb.Hold, error) {
	c.mu.Lock()
	sent, again := c.asked[req.RequestId]
	if !again {
		sent = c.now()
		c.asked[req.RequestId] = sent
	}
	c.mu.Unlock()
	resp, err := locks.Acquire(ctx, req)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.open[req.RequestId] = req
		return nil, err
	}
	delete(c.open, req.RequestId)
	c.acquired++
	c.recent = append(c.recent, req.Names[0])
	g := resp.GetHold()
	c.history.Add(check.Event{At: c.now(), Kind: check.Acquired, Request: req.RequestId, Token: g.GetToken(), Lease: g.GetLeaseId(), Locks: req.Names, Sent: sent, TTL: crashTTL})
	return g, nil
}

func (c *crasher) release(ctx context.Context, locks pb.LockServiceClient, g *pb.Hold) error {
	c.history.Add(check.Event{At: c.now(), Kind: check.Releasing, Token: g.GetToken()})
	_, err := locks.Release(ctx, &pb.ReleaseRequest{LeaseId: g.GetLeaseId(), Name: g.GetLocks()[0].GetName(), Token: g.GetToken()})
	if err != nil {
		return err
	}
	c.history.Add(check.Event{At: c.now(), Kind: check.Released, Token: g.GetToken()})
	c.mu.Lock()
	c.released++
	c.mu.Unlock()
	return nil
}

// verify repeats each request of unknown outcome twice, and reads every lock
// acknowledged since the last restart.
func (c *crasher) verify() {
	ctx := c.t.Context()
	conn := c.dial()
	defer conn.Close()
	locks := pb.NewLockServiceClient(conn)
	open := c.open
	c.open = map[uint64]*pb.AcquireRequest{}
	// The first connection may still reach the process that was killed.
	answered := func(call func() error) (err error) {
		for ctx.Err() == nil {
			if err = call(); status.Code(err) != codes.Unavailable {
				return err
			}
			time.Sleep(10 * time.Millisecond)
		}
		return err
	}
	for _, req := range open {
		for range 2 {
			if err := answered(func() error {
				_, err := c.acquire(ctx, locks, req)
				return err
			}); err != nil {
				c.t.Errorf("request %d, asked again: %v", req.RequestId, err)
				return
			}
		}
		c.resolved++
	}
	for _, name := range c.recent {
		sent := c.now()
		var resp *pb.GetResponse
		if err := answered(func() (err error) {
			resp, err = locks.Get(ctx, &pb.GetRequest{Name: name})
			return err
		}); err != nil {
			c.t.Errorf("get %s: %v", name, err)
			return
		}
		e := check.Event{At: c.now(), Kind: check.Read, Locks: []string{name}, Sent: sent}
		for _, h := range resp.GetLock().GetHolders() {
			e.Holders = append(e.Holders, h.GetToken())
		}
		c.history.Add(e)
		c.reads++
	}
	// Some old locks are read again after every restart.
	rand.Shuffle(len(c.recent), func(i, j int) { c.recent[i], c.recent[j] = c.recent[j], c.recent[i] })
	c.recent = c.recent[:min(len(c.recent), 40)]
}
