package server_test

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
)

// faultyCluster is a cluster with default timeouts, in which one member can be cut off or its disk can hang.
type faultyCluster struct {
	rig.Cluster // the first leader is in front
	disks       map[string]*virtualdisk.Disk
	cutOff      atomic.Value // a peer address
}

func startFaulty(t *testing.T) *faultyCluster {
	f := &faultyCluster{disks: make(map[string]*virtualdisk.Disk)}
	f.Cluster = rig.StartThree(t, rig.WithHTTP, func(c *server.Config) {
		f.disks[c.NodeID] = virtualdisk.New(time.Millisecond)
		onDisk(f.disks[c.NodeID])(c)
		c.Clock, c.ElectionTimeout = clockwork.NewRealClock(), server.Defaults().ElectionTimeout
		from := c.PeerAddress
		c.Dial = func(ctx context.Context, network, to string) (net.Conn, error) {
			conn, err := memnet.DialContext(ctx, network, to)
			isPeer := slices.Contains(slices.Collect(maps.Values(c.InitialCluster)), to)
			if err != nil || !isPeer {
				return conn, err
			}
			return &cuttableConn{conn, func() bool { return f.cutOff.Load() == from || f.cutOff.Load() == to }}, nil
		}
	})
	f.Leader()
	t.Cleanup(f.repair)
	return f
}

func (f *faultyCluster) cut(member *rig.Server)  { f.cutOff.Store(member.Config.PeerAddress) }
func (f *faultyCluster) hang(member *rig.Server) { f.disks[member.Config.NodeID].Set(time.Hour) }

func (f *faultyCluster) repair() {
	f.cutOff.Store("")
	for _, disk := range f.disks {
		disk.Repair()
	}
}

// cuttableConn breaks when it is used during a partition.
type cuttableConn struct {
	net.Conn
	isCut func() bool
}

func (c *cuttableConn) Write(b []byte) (int, error) {
	if c.isCut() {
		c.Close()
	}
	return c.Conn.Write(b)
}

// watchLog records a watch of all locks.
type watchLog struct {
	calls atomic.Int32 // of the Watch method

	mu    sync.Mutex
	names []string
	err   error
}

// follow watches from now on, with a client that tries the members in order.
func follow(t *testing.T, members ...*rig.Server) *watchLog {
	w := &watchLog{}
	var endpoints []string
	for _, member := range members {
		endpoints = append(endpoints, member.Addr().String())
	}
	count := func(ctx context.Context, d *grpc.StreamDesc, c *grpc.ClientConn, m string, open grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
		w.calls.Add(1)
		return open(ctx, d, c, m, o...)
	}
	c, err := client.New(endpoints, client.WithClock(clockwork.NewRealClock()), client.WithOnWarning(func(client.Warning) {}),
		client.WithDialOptions(grpc.WithContextDialer(memnet.Dial), grpc.WithChainStreamInterceptor(count)))
	if err != nil {
		t.Fatal(err)
	}
	var reader sync.WaitGroup
	t.Cleanup(func() { reader.Wait(); c.Close() })
	reader.Go(func() {
		for e, err := range c.Watch(t.Context(), "", 0) {
			w.mu.Lock()
			if w.err = err; err == nil {
				w.names = append(w.names, e.Name)
			}
			w.mu.Unlock()
		}
	})
	time.Sleep(100 * time.Millisecond)
	return w
}

func (w *watchLog) check(t *testing.T, want []string) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(w.names, want) || w.err != nil {
		t.Errorf("watch = %v, %v; want %v", w.names, w.err, want)
	}
}

// grant acquires new locks for the given time, and returns their names.
func grant(t *testing.T, c *client.Client, prefix string, length time.Duration) (names []string) {
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		name := fmt.Sprint(prefix, len(names))
		if _, err := c.Acquire(t.Context(), name, client.TTL(time.Hour)); err != nil {
			t.Fatal(err)
		}
		names = append(names, name)
	}
	return names
}

func TestFailoverEndsNoWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFaulty(t)
		w, writer := follow(t, f.Cluster[1]), connectTo(t, f.Cluster[1:])
		before := w.calls.Load()
		f.cut(f.Cluster[0])
		w.check(t, grant(t, writer, "lock", 10*time.Second))
		if calls := w.calls.Load() - before; calls != 0 {
			t.Errorf("the client opened %d watches during the failover, want 0", calls)
		}
	})
}

// TestWatchOfOnlyEndpoint checks that a client without another member retries at a modest rate until its member is back.
func TestWatchOfOnlyEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFaulty(t)
		w, writer := follow(t, f.Cluster[1]), connectTo(t, f.Cluster[:1])
		f.cut(f.Cluster[1])
		want := grant(t, writer, "lock", 30*time.Second)
		f.repair()
		time.Sleep(15 * time.Second)
		w.check(t, want)
		if calls := w.calls.Load(); calls > 150 {
			t.Errorf("the client opened %d watches in 30 s, want at most 150", calls)
		}
	})
}

// TestStaleMemberEndsEventStreams checks that an HTTP client is disconnected, so that it resumes from its last event.
func TestStaleMemberEndsEventStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFaulty(t)
		member := f.Cluster[1]
		raw := member.Watch("", 0)
		f.cut(member)
		for _, which := range []string{"an open stream", "a new stream"} {
			resp, err := member.Client().Get("http://" + member.HTTPAddr().String() + "/v1/locks/watch")
			if err != nil {
				t.Fatal(err)
			}
			failed := false
			for lines := bufio.NewScanner(resp.Body); lines.Scan() && !strings.HasPrefix(lines.Text(), ": no leader"); {
				failed = failed || lines.Text() == "event: failure"
			}
			resp.Body.Close()
			if !failed || resp.StatusCode != 200 {
				t.Errorf("%s: status = %d, failure event = %t; want 200 and true", which, resp.StatusCode, failed)
			}
		}
		_, err := raw.Stream.Recv()
		rig.CheckError(t, err, codes.Unavailable, "NOT_LEADER")
	})
}
