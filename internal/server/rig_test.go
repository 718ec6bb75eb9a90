package server

import (
	"context"
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/jonboulle/clockwork"
	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease/machine"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig is a running server on a fake clock, and a connection to it.
type rig struct {
	*Server
	t      *testing.T
	config Config // as passed to New
	clock  *clockwork.FakeClock
	conn   *grpc.ClientConn
	stop   func() error // stops the server as SIGTERM does, and returns Run's result
}

func (r *rig) locks() pb.LockServiceClient       { return pb.NewLockServiceClient(r.conn) }
func (r *rig) leases() pb.LeaseServiceClient     { return pb.NewLeaseServiceClient(r.conn) }
func (r *rig) cluster() pb.ClusterServiceClient  { return pb.NewClusterServiceClient(r.conn) }
func (r *rig) original() original.DistlockClient { return original.NewDistlockClient(r.conn) }

// inMemory returns the configuration of a server with an in-memory log and an in-memory network.
func inMemory() Config {
	return Config{Address: "127.0.0.1", InMemory: true, Version: "test", Listen: memnet.Listen, Dial: memnet.DialContext}
}

// overTCP makes a server use the real network. The test must not run in a synctest bubble.
func overTCP(c *Config) { c.Listen, c.Dial = Defaults().Listen, Defaults().Dial }

// start runs a server, which is in memory unless the set functions change that.
func start(t *testing.T, set ...func(*Config)) *rig {
	t.Helper()
	r := &rig{t: t, clock: clockwork.NewFakeClock()}
	cfg := inMemory()
	cfg.Clock = r.clock
	for _, s := range set {
		s(&cfg)
	}
	r.config = cfg
	var err error
	if r.Server, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- r.Run(ctx) }()
	stopped := false
	r.stop = func() error {
		if stopped {
			return nil
		}
		stopped = true
		cancel()
		return <-ended
	}
	r.conn = r.dial()
	t.Cleanup(func() {
		r.conn.Close()
		if err := r.stop(); err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	return r
}

// awaitNewestLevel waits until the server reaches the newest feature level. A new cluster starts
// at the first level.
func (r *rig) awaitNewestLevel() *rig {
	r.t.Helper()
	for until := time.Now().Add(time.Minute); ; time.Sleep(2 * time.Millisecond) {
		s, err := r.cluster().Status(soon(r.t), &pb.StatusRequest{})
		switch {
		case err != nil && status.Code(err) != codes.Unavailable: // a new single-member cluster needs a second to elect its leader
			r.t.Fatal(err)
		case machine.Level(s.GetLevel()) == machine.NewestLevel:
			return r
		case time.Now().After(until):
			r.t.Fatalf("level %d", s.GetLevel())
		}
	}
}

// durable makes a server keep its log in dir.
func durable(dir string) func(*Config) {
	return func(c *Config) { c.InMemory, c.DataDir = false, dir }
}

// trio is a three-member cluster.
type trio []*rig

// startThree starts a cluster whose members serve metrics.
func startThree(t *testing.T, set ...func(*Config)) (all trio) {
	members := map[string]string{"n1": memnet.Address(), "n2": memnet.Address(), "n3": memnet.Address()}
	for id, address := range members {
		all = append(all, start(t, durable(filepath.Join(t.TempDir(), "data")), withMetrics, func(c *Config) {
			c.NodeID, c.PeerAddress, c.InitialCluster, c.ElectionTimeout = id, address, members, 2*time.Second
			for _, s := range set {
				s(c)
			}
		}))
	}
	for _, r := range all {
		r.awaitNewestLevel()
	}
	return all
}

// leader moves the leader to the front and returns it.
func (all trio) leader() *rig {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for i, r := range all {
			s, err := r.cluster().Status(soon(r.t), &pb.StatusRequest{})
			if err == nil && s.GetLeader() == r.config.NodeID {
				all[0], all[i] = all[i], all[0]
				return r
			}
		}
	}
	all[0].t.Fatal("no leader was elected")
	return nil
}

// dial returns another connection to the server.
func (r *rig) dial(opts ...grpc.DialOption) *grpc.ClientConn {
	r.t.Helper()
	overItsNetwork := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		return r.config.Dial(ctx, "tcp", address)
	})
	conn, err := grpc.NewClient("passthrough:///"+r.Addr().String(),
		append([]grpc.DialOption{overItsNetwork, grpc.WithTransportCredentials(insecure.NewCredentials())}, opts...)...)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close() })
	return conn
}

// dialLossy returns a connection to the server, and a function that cuts it like a network failure.
func (r *rig) dialLossy() (conn *grpc.ClientConn, cut func()) {
	conns := make(chan net.Conn, 8)
	conn = r.dial(grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		c, err := r.config.Dial(ctx, "tcp", address)
		if err == nil {
			conns <- c
		}
		return c, err
	}))
	return conn, func() { (<-conns).Close() }
}

// soon returns a context for a call that should complete promptly.
func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func span(d time.Duration) *durationpb.Duration { return durationpb.New(d) }

// acquire acquires a lock with an implicit lease, without waiting.
func (r *rig) acquire(name string, ttl time.Duration) *pb.Hold {
	r.t.Helper()
	resp, err := r.locks().Acquire(soon(r.t), &pb.AcquireRequest{Names: []string{name}, Ttl: span(ttl), Owner: "holder"})
	if err != nil {
		r.t.Fatalf("acquire %s: %v", name, err)
	}
	return resp.GetHold()
}

type acquireResult struct {
	grant *pb.Hold
	err   error
}

// queue sends a request that has to wait, and returns once it is waiting. The event alone is not
// enough, because it is published before the server notifies the request's connection.
func (r *rig) queue(ctx context.Context, locks pb.LockServiceClient, req *pb.AcquireRequest) <-chan acquireResult {
	r.t.Helper()
	w := r.watch(req.GetNames()[0], 0)
	done := make(chan acquireResult, 1)
	go func() {
		resp, err := locks.Acquire(ctx, req)
		done <- acquireResult{resp.GetHold(), err}
	}()
	w.await(pb.Event_KIND_QUEUED)
	synctest.Wait()
	return done
}

func (r *rig) get(name string) *pb.Lock {
	r.t.Helper()
	resp, err := r.locks().Get(soon(r.t), &pb.GetRequest{Name: name})
	if err != nil {
		r.t.Fatalf("get %s: %v", name, err)
	}
	return resp.GetLock()
}

func (r *rig) live(name string, token uint64) bool {
	r.t.Helper()
	resp, err := r.locks().CheckToken(soon(r.t), &pb.CheckTokenRequest{Name: name, Token: token})
	if err != nil {
		r.t.Fatalf("check %s: %v", name, err)
	}
	return resp.GetLive()
}

// watcher reads the events of a watch.
type watcher struct {
	t       *testing.T
	stream  pb.LockService_WatchClient
	cancel  context.CancelFunc
	pending []*pb.Event
	at      uint64 // revision
}

// watch starts a watch, and returns once it is established.
func (r *rig) watch(prefix string, from uint64) *watcher {
	r.t.Helper()
	ctx, cancel := context.WithCancel(soon(r.t))
	stream, err := r.locks().Watch(ctx, &pb.WatchRequest{Prefix: prefix, FromRevision: from})
	if err != nil {
		r.t.Fatal(err)
	}
	first, err := stream.Recv()
	if err != nil {
		r.t.Fatalf("watch %q from %d: %v", prefix, from, err)
	}
	if len(first.GetEvents()) > 0 {
		r.t.Fatalf("the first response has events: %v", first)
	}
	return &watcher{t: r.t, stream: stream, cancel: cancel, at: first.GetRevision()}
}

func (w *watcher) next() *pb.Event {
	w.t.Helper()
	for len(w.pending) == 0 {
		resp, err := w.stream.Recv()
		if err != nil {
			w.t.Fatalf("watch: %v", err)
		}
		w.pending, w.at = resp.GetEvents(), resp.GetRevision()
	}
	e := w.pending[0]
	w.pending = w.pending[1:]
	return e
}

// await skips to the next event of the given kind.
func (w *watcher) await(kind pb.Event_Kind) *pb.Event {
	w.t.Helper()
	for {
		if e := w.next(); e.GetKind() == kind {
			return e
		}
	}
}

// expect checks that the next events have exactly these kinds, and returns the last.
func (w *watcher) expect(kinds ...pb.Event_Kind) (last *pb.Event) {
	w.t.Helper()
	for _, kind := range kinds {
		if last = w.next(); last.GetKind() != kind {
			w.t.Fatalf("event %v, want %v", last, kind)
		}
	}
	return last
}

// checkError checks an error's code and reason, and returns its Problem detail.
func checkError(t *testing.T, err error, code codes.Code, reason string) *pb.Problem {
	t.Helper()
	s := status.Convert(err)
	var got string
	var problem *pb.Problem
	for _, d := range s.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			got = d.GetReason()
		case *pb.Problem:
			problem = d
		}
	}
	if s.Code() != code || got != reason {
		t.Fatalf("got %v %s (%v), want %v %s", s.Code(), got, err, code, reason)
	}
	return problem
}

// slowDisk wraps a log store and delays each write.
type slowDisk struct {
	raft.LogStore
	delay atomic.Int64 // a time.Duration
}

func (d *slowDisk) config(c *Config) {
	c.SetWrapLog(func(l raft.LogStore) raft.LogStore { d.LogStore = l; return d })
}

// StoreLogs implements raft.LogStore.
func (d *slowDisk) StoreLogs(logs []*raft.Log) error {
	time.Sleep(time.Duration(d.delay.Load()))
	return d.LogStore.StoreLogs(logs)
}
