//go:build full && linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/internal/test/kit/process"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// needStrace skips the test where strace is not installed, except in CI.
func needStrace(t *testing.T) {
	if _, err := exec.LookPath("strace"); err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal(err)
		}
		t.Skip("this test needs strace (apt-get install strace)")
	}
}

// sysCall is a system call that the server makes, with a call count that it commonly reaches.
// strace counts calls per thread.
type sysCall struct {
	name     string
	maxCount int
}

var (
	writeCalls    = []sysCall{{"pwrite64", 10}, {"fdatasync", 8}, {"write", 40}}
	snapshotCalls = []sysCall{{"mkdirat", 1}, {"fsync", 3}, {"renameat", 1}, {"unlinkat", 2}}
	startupCalls  = []sysCall{{"renameat", 4}, {"mkdirat", 4}, {"fsync", 4}, {"ftruncate", 4}, {"fallocate", 4}, {"fdatasync", 4}, {"pwrite64", 4}, {"openat", 6}}
)

// injectSpec returns an strace inject expression that triggers fault at a random one of the calls.
func injectSpec(rng *rand.Rand, at []sysCall, fault string) string {
	c := pick(rng, at...)
	return fmt.Sprintf("%s:%s:when=%d", c.name, fault, 1+rng.IntN(c.maxCount))
}

// TestCrashes kills the server under load: at a random time, on entry to its nth write or sync,
// and at the calls that install a snapshot and remove the previous one. After every restart it
// checks everything that was acknowledged, and retries requests with an unknown outcome by request
// ID. After a failed write or sync (EIO, ENOSPC), the server must exit without acknowledging
// anything else. A run without -explore kills the server once at a write and once during startup.
//
// The test does not use runExploration, because its clients must pause during each restart so
// that the checker can read the state before anything changes it.
func TestCrashes(t *testing.T) {
	needStrace(t)
	runSeeds(t, 1, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 1))
		if !explore.Long() {
			c := newCrasher(t)
			c.crash(0, "pwrite64:signal=KILL:when=5", 0)
			c.finish()
			crashFirstStart(t, "renameat:signal=KILL:when=1")
			return
		}
		// Snapshots need enough data to slow down every start, so they get a separate server.
		writes, snapshots := newCrasher(t), newCrasher(t, "--snapshot-mib", "1")
		for k := range 8 {
			c, point := writes, "" // kill at a random time
			switch {
			case k == 7:
				c, point = snapshots, injectSpec(rng, snapshotCalls, "signal=KILL")
			case k%4 == 3: // fail the call instead of killing the server
				point = injectSpec(rng, writeCalls[:2], "error="+pick(rng, "EIO", "ENOSPC"))
			case k%4 > 0:
				point = injectSpec(rng, writeCalls, "signal=KILL")
			}
			c.crash(k, point, time.Duration(50+rng.IntN(250))*time.Millisecond)
		}
		writes.finish()
		snapshots.finish()
		crashFirstStart(t, injectSpec(rng, startupCalls, "signal=KILL"))
	})
}

// TestLeaderCrashesBeforeWrite kills a leader that has sent entries which it has not written. Every
// write starts 10 ms late, so under load a kill nearly always loses one. Killing a follower too lets
// the others elect a member that may lack the entry. The responses must still be linearizable.
func TestLeaderCrashesBeforeWrite(t *testing.T) {
	needStrace(t)
	runExploration(t, func(t *testing.T, x *exploration) {
		g := process.NewGroup(t, nil, "--run-async", "--history-mib", "0", "--election-timeout", "300ms")
		for _, m := range g.Members {
			m.Wrap = []string{"strace", "-f", "--seccomp-bpf", "-o", "/dev/null", "-e", "trace=pwrite64", "-e", "inject=pwrite64:delay_enter=10000"}
		}
		g.Start()
		x.add(startLinear(t, g.Endpoints(), x.seed))
		var faults []fault
		for followers := range 3 {
			faults = append(faults, fault{fmt.Sprintf("leader and %d followers killed", followers), func(r *rand.Rand, hold func()) {
				leader := g.Leader()
				killed := append(g.Others(leader)[:followers], leader)
				for _, m := range slices.Backward(killed) {
					m.Kill()
				}
				for _, i := range r.Perm(len(killed)) {
					hold()
					killed[i].Start()
				}
			}})
		}
		if explore.Long() {
			x.injectAtRandom(faults)
		} else {
			x.inject(faults[1])
		}
	})
}

func newCrasher(t *testing.T, args ...string) *crasher {
	c := &crasher{t: t, trace: filepath.Join(t.TempDir(), "trace"), begin: time.Now(), history: &invariants.History{}, firstSent: map[uint64]time.Duration{}, unresolved: map[uint64]*pb.AcquireRequest{}}
	c.srv = process.NewServer(t, append([]string{"--data-dir", t.TempDir(), "--run-async"}, args...)...)
	return c
}

// crash loads the server until it hits the injected fault or is killed, then restarts it and
// verifies its state. If point is empty, the server is simply killed after the given delay.
func (c *crasher) crash(round int, point string, after time.Duration) {
	c.srv.Wrap = nil
	if point != "" {
		name, _, _ := strings.Cut(point, ":")
		os.Remove(c.trace) // left by the previous round
		c.srv.Wrap = []string{"strace", "-f", "-qq", "-o", c.trace, "-e", "trace=" + name, "-e", "inject=" + point}
	}
	args := c.srv.Args
	if strings.Contains(point, ":error=") { // the error must hit the log, because the server outlives its history
		c.srv.Args = append([]string{"--history-mib", "0"}, args...)
	}
	c.srv.Spawn()
	c.srv.Args = args
	crashed := c.load(round, after, strings.Contains(strings.Join(c.srv.Args, " "), "--snapshot-mib"))
	c.t.Logf("round %d: fault %q, exited before the kill: %v", round, point, crashed)
	c.srv.Wrap = nil
	c.srv.Start()
	c.verify()
	c.srv.Kill()
}

// finish checks the history across all restarts.
func (c *crasher) finish() {
	checkHistory(c.t, c.history, c.begin)
	c.t.Logf("%d acquisitions and %d releases acknowledged, %d unknown outcomes resolved by request ID, %d reads compared", c.acquired, c.released, c.resolved, c.reads)
}

// crashFirstStart kills the server at one of the calls that create its data directory, and checks
// that it can start from what is left.
func crashFirstStart(t *testing.T, point string) {
	name, _, _ := strings.Cut(point, ":")
	srv := process.NewServer(t, "--data-dir", t.TempDir()+"/data")
	srv.Wrap = []string{"strace", "-f", "-qq", "-o", "/dev/null", "-e", "trace=" + name, "-e", "inject=" + point}
	if name == "openat" { // count only calls on the directory's files, of which there are dozens
		srv.Wrap = append(srv.Wrap, "-P", srv.Args[1])
	}
	srv.Spawn()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		<-srv.Exited
		cancel()
	}()
	_, err := pb.NewLockServiceClient(srv.Dial()).Get(ctx, &pb.GetRequest{Name: "a"}, grpc.WaitForReady(true))
	t.Logf("first start, with a kill at %s: %v", point, err)
	srv.Kill()
	srv.Wrap = nil
	srv.Start()
	defer srv.Kill()
	if out, code := srv.Try("lock", "acquire", "a"); code != 0 {
		t.Errorf("killed at %s: exit code %d\n%s", point, code, out)
	}
}

var (
	syncCall  = regexp.MustCompile(`sync.* = 0\b`)
	dsyncOpen = regexp.MustCompile(`\.wal", .*O_DSYNC.* = \d`)
	logWrite  = regexp.MustCompile(`pwrite64.* = \d{1,6}\b`) // excludes the 1 MiB zero-fill writes
)

// TestEveryAcknowledgementIsSynced checks that each sequential acquisition is synced before it is
// acknowledged, by a sync call or an O_DSYNC write. On an in-memory file system it is always a
// sync call. Killing the server cannot test this: only a power failure loses the page cache.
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
	srv := process.NewServer(t, "--data-dir", dir, "--run-async", "--history-mib", "0") // its syncs would be counted too
	srv.Wrap = []string{"strace", "-f", "-qq", "-o", syncs, "-e", "trace=fsync,fdatasync,openat,pwrite64"}
	srv.Start()
	defer srv.Kill()
	count := func() int {
		text, err := os.ReadFile(syncs)
		if err != nil {
			t.Fatal(err)
		}
		n := len(syncCall.FindAll(text, -1))
		if dsyncOpen.Match(text) { // with O_DSYNC, every log write counts as a sync
			n += len(logWrite.FindAll(text, -1))
		}
		return n
	}
	locks := pb.NewLockServiceClient(srv.Dial())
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

// crasher records the history of a server across restarts.
type crasher struct {
	t       *testing.T
	srv     *process.Server
	trace   string // strace output file
	begin   time.Time
	history *invariants.History

	mu                                  sync.Mutex
	firstSent                           map[uint64]time.Duration      // when each request was first sent
	unresolved                          map[uint64]*pb.AcquireRequest // requests with an unknown outcome, by ID
	recent                              []string
	acquired, released, resolved, reads int
}

func (c *crasher) now() time.Duration { return time.Since(c.begin) }

func (c *crasher) dial() *grpc.ClientConn { return process.Connect(c.t, c.srv.Address) }

const crashTTL = 20 * time.Minute

// load sends requests until the server crashes, or kills it after a delay. If snapshots is set,
// the requests carry enough metadata to trigger a snapshot quickly.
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
		case <-c.srv.Exited:
		case <-time.After(d - time.Since(began)):
		}
	}
	runUntil(after)
	if c.srv.Wrap != nil {
		// The injected fault may still be ahead, or may have hit during startup. Give a slow server
		// enough work to reach it, however long that takes.
		process.Await(c.t, "grants, or the crash", func() bool { return grants.Load() >= 100 || failed.Load() == workers || c.srv.HasExited() })
		runUntil(linger)
		if c.injected() { // after an injected error the server must exit on its own
			process.Await(c.t, "the server to exit after a failed write", c.srv.HasExited)
		}
	}
	crashed = c.srv.HasExited()
	c.srv.Kill() // kill first, so that the server does not see the calls being canceled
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

// acquire makes one attempt and records the result.
func (c *crasher) acquire(ctx context.Context, locks pb.LockServiceClient, req *pb.AcquireRequest) (*pb.Hold, error) {
	c.mu.Lock()
	sent, again := c.firstSent[req.RequestId]
	if !again {
		sent = c.now()
		c.firstSent[req.RequestId] = sent
	}
	c.mu.Unlock()
	resp, err := locks.Acquire(ctx, req)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.unresolved[req.RequestId] = req
		return nil, err
	}
	delete(c.unresolved, req.RequestId)
	c.acquired++
	c.recent = append(c.recent, req.Names[0])
	g := resp.GetHold()
	c.history.Add(invariants.Event{At: c.now(), Kind: invariants.Acquired, Request: req.RequestId, Token: g.GetToken(), Lease: g.GetLeaseId(), Locks: req.Names, Sent: sent, TTL: crashTTL})
	return g, nil
}

func (c *crasher) release(ctx context.Context, locks pb.LockServiceClient, g *pb.Hold) error {
	c.history.Add(invariants.Event{At: c.now(), Kind: invariants.Releasing, Token: g.GetToken()})
	_, err := locks.Release(ctx, &pb.ReleaseRequest{LeaseId: g.GetLeaseId(), Name: g.GetLocks()[0].GetName(), Token: g.GetToken()})
	if err != nil {
		return err
	}
	c.history.Add(invariants.Event{At: c.now(), Kind: invariants.Released, Token: g.GetToken()})
	c.mu.Lock()
	c.released++
	c.mu.Unlock()
	return nil
}

// verify retries each request with an unknown outcome twice, and reads every lock acknowledged
// since the last restart.
func (c *crasher) verify() {
	ctx := c.t.Context()
	conn := c.dial()
	defer conn.Close()
	locks := pb.NewLockServiceClient(conn)
	open := c.unresolved
	c.unresolved = map[uint64]*pb.AcquireRequest{}
	// The first connection may still reach the process that was killed.
	retryUnavailable := func(call func() error) (err error) {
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
			if err := retryUnavailable(func() error {
				_, err := c.acquire(ctx, locks, req)
				return err
			}); err != nil {
				c.t.Errorf("retrying request %d: %v", req.RequestId, err)
				return
			}
		}
		c.resolved++
	}
	for _, name := range c.recent {
		sent := c.now()
		var resp *pb.GetResponse
		if err := retryUnavailable(func() (err error) {
			resp, err = locks.Get(ctx, &pb.GetRequest{Name: name})
			return err
		}); err != nil {
			c.t.Errorf("get %s: %v", name, err)
			return
		}
		e := invariants.Event{At: c.now(), Kind: invariants.Read, Locks: []string{name}, Sent: sent}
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
