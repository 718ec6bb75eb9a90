package goclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// startCluster runs a server with a data directory, so that it has a cluster ID and a history.
func startCluster(t *testing.T) (address string) {
	t.Helper()
	dir := t.TempDir() // removed after the server has stopped
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(server.Config{
		Listener: l, DataDir: dir, SegmentBytes: 1 << 20, DrainTimeout: 10 * time.Millisecond, HistoryAge: time.Hour, HistoryBytes: 1 << 20,
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return l.Addr().String()
}

// movableAddress is an address that the test can point at different clusters.
type movableAddress struct {
	mu    sync.Mutex
	to    string // "" for no server
	conns []net.Conn
}

func (m *movableAddress) move(to string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.to = to
	for _, conn := range m.conns {
		conn.Close()
	}
	m.conns = nil
}

func (m *movableAddress) dial(ctx context.Context, _ string) (net.Conn, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.to == "" {
		return nil, errors.New("no server is listening")
	}
	conn, err := memnet.DialContext(ctx, "tcp", m.to)
	if err == nil {
		m.conns = append(m.conns, conn)
	}
	return conn, err
}

func (m *movableAddress) client(t *testing.T, opts ...client.Option) *client.Client {
	t.Helper()
	return clientOf(t, "moving:1", append(opts, client.WithDialOptions(grpc.WithContextDialer(m.dial)))...)
}

func clientOf(t *testing.T, endpoint string, opts ...client.Option) *client.Client {
	t.Helper()
	c, err := newClient([]string{endpoint}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// TestOldLockDoesNotAffectNewCluster checks that an operation on a lock from one cluster never
// affects a different cluster at the same address, where the same lease ID and token belong to
// another client. It covers a lock that was already lost, and an operation that is the client's
// first contact with the new cluster.
func TestOldLockDoesNotAffectNewCluster(t *testing.T) {
	acts := map[string]func(context.Context, *client.Client, *client.Lock, *client.Lease) error{
		"Release": func(ctx context.Context, _ *client.Client, l *client.Lock, _ *client.Lease) error {
			return l.Release(ctx)
		},
		"HandOver": func(ctx context.Context, _ *client.Client, l *client.Lock, _ *client.Lease) error {
			return l.HandOver(ctx, 2)
		},
		"SetMetadata": func(ctx context.Context, _ *client.Client, l *client.Lock, _ *client.Lease) error {
			return l.SetMetadata(ctx, map[string]string{"whose": "mine"})
		},
		"Revoke": func(ctx context.Context, _ *client.Client, _ *client.Lock, lease *client.Lease) error {
			return lease.Revoke(ctx)
		},
		"Acquire under a lease": func(ctx context.Context, _ *client.Client, _ *client.Lock, lease *client.Lease) error {
			_, err := lease.TryAcquire(ctx, "free")
			return err
		},
		"Close": func(_ context.Context, c *client.Client, _ *client.Lock, _ *client.Lease) error { return c.Close() },
	}
	synctest.Test(t, func(t *testing.T) {
		// Both clusters issue the same IDs, because they see the same operations.
		here, there := startCluster(t), startCluster(t)
		for what, act := range acts {
			for i := range 4 {
				unary, late := i%2 == 1, i/2 == 1
				name := fmt.Sprintf("%s, unary %v, late %v", what, unary, late)
				var at movableAddress
				at.move(here)
				clock, stranger := clockwork.NewFakeClock(), clientOf(t, there)
				c := at.client(t, withUnaryIf(unary, client.WithClock(clock))...)
				take := func(c *client.Client) (*client.Lock, *client.Lease) {
					lock := acquire(t, c, name, client.TTL(time.Minute))
					lease, err := c.Grant(t.Context(), time.Minute)
					if err == nil {
						_, err = lease.Acquire(t.Context(), name+", leased")
					}
					if err != nil {
						t.Fatal(err)
					}
					return lock, lease
				}
				mine, lease := take(c)
				theirs, leased := take(stranger)
				if mine.Token() != theirs.Token() || mine.LeaseID() != theirs.LeaseID() || lease.ID() != leased.ID() {
					t.Fatalf("%s: lock %d, %d and %d; lease %d and %d", name, mine.Token(), theirs.Token(), mine.LeaseID(), lease.ID(), leased.ID())
				}
				if late {
					at.move("")
					clock.Advance(2 * time.Minute)
					<-mine.Done()
					<-lease.Done()
				}
				at.move(there)
				if late { // the client learns of the new cluster
					if _, err := c.Get(t.Context(), "a"); err != nil {
						t.Fatal(err)
					}
				}
				err := act(t.Context(), c, mine, lease)
				var lost *client.LostError
				if what != "Close" && !errors.As(err, &lost) {
					t.Errorf("%s: the error is %v", name, err)
				}
				for _, name := range []string{name, name + ", leased"} {
					k, err := stranger.Get(t.Context(), name)
					if err != nil || len(k.Holders) != 1 || len(k.Holders[0].Metadata) != 0 {
						t.Errorf("%q is held by %+v: %v", name, k.Holders, err)
					}
				}
				if k, err := stranger.Get(t.Context(), "free"); err != nil || len(k.Holders) != 0 {
					t.Errorf("%s: a lock was acquired under the other client's lease: %+v: %v", name, k.Holders, err)
				}
				c.Close()
				stranger.Close()
			}
		}
	})
}

// TestCallsByNameFollowClusterChange checks a service that verifies tokens and breaks locks by
// name. Its first call after the cluster is replaced must apply to the new cluster.
func TestCallsByNameFollowClusterChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, there := startCluster(t), startCluster(t)
		for what, ask := range map[string]func(*client.Client, *client.Lock) error{
			"CheckToken": func(c *client.Client, l *client.Lock) error {
				check, err := c.CheckToken(t.Context(), l.Name(), l.Token())
				if err == nil && !check.Live {
					err = errors.New("the lock is not held")
				}
				return err
			},
			"ForceRelease": func(c *client.Client, l *client.Lock) error {
				return c.Admin().Break(t.Context(), l.Name(), client.BreakRequest{})
			},
			"Recall": func(c *client.Client, l *client.Lock) error {
				return c.Recall(t.Context(), l.Name(), client.RecallRequest{})
			},
		} {
			for _, unary := range []bool{false, true} {
				var at movableAddress
				at.move(here)
				service := at.client(t, withUnaryIf(unary)...)
				if _, err := service.Get(t.Context(), "a"); err != nil {
					t.Fatal(err)
				}
				at.move("")
				eventually(t, "the connection is lost", func() bool {
					ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
					defer cancel()
					_, err := service.Get(ctx, "a")
					return err != nil && strings.Contains(err.Error(), "no server is listening")
				})
				at.move(there)
				lock := acquire(t, clientOf(t, there), fmt.Sprint(what, unary))
				if err := ask(service, lock); err != nil {
					t.Errorf("%s, unary %v: %v", what, unary, err)
				}
			}
		}
	})
}

// TestWatchEndsOnClusterChange checks that a watch does not resume at the same revision in a
// different cluster, even if the client has only watched and so sends no cluster ID.
func TestWatchEndsOnClusterChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, there := startCluster(t), startCluster(t)
		for i := range 20 {
			acquire(t, clientOf(t, there), fmt.Sprint("old ", i))
		}
		for _, names := range []bool{false, true} {
			var at movableAddress
			at.move(here)
			c := at.client(t)
			if names {
				if _, err := c.Get(t.Context(), "a"); err != nil {
					t.Fatal(err)
				}
			}
			before, err := c.Admin().Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			acquire(t, clientOf(t, here), fmt.Sprint("first ", names))
			for e, err := range c.Watch(t.Context(), "", before.Revision+1) {
				if err == nil && e.Name == fmt.Sprint("first ", names) {
					at.move(there)
					continue
				}
				if !errors.Is(err, client.ErrOutOfRange) {
					t.Errorf("names %v: %+v, %v", names, e, err)
				}
				break
			}
		}
	})
}

// TestLockInNewClusterSurvivesRenewal checks that a lock granted by the new cluster is not lost
// at its first renewal. On a stream, this also holds for an older server, which rejects nothing
// but reports its cluster ID in its first message.
func TestLockInNewClusterSurvivesRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, there := startCluster(t), startCluster(t)
		for _, way := range []struct {
			name string
			opts []client.Option
		}{
			{"stream", nil},
			{"single calls", []client.Option{client.WithUnary()}},
			{"stream of an older server", []client.Option{client.WithDialOptions(grpc.WithChainStreamInterceptor(
				func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
					return open(metadata.NewOutgoingContext(ctx, nil), desc, cc, method, opts...)
				}))}},
		} {
			var at movableAddress
			at.move(here)
			clock, warned := clockwork.NewFakeClock(), make(chan client.Warning, 10)
			c := at.client(t, append(way.opts, client.WithClock(clock), client.WithOnWarning(func(w client.Warning) { warned <- w }))...)
			take := func(name string) *client.Lock { // also waits for the first renewal
				renewed := make(chan time.Time, 10)
				lock := acquire(t, c, name, client.TTL(time.Hour), client.OnRenew(func(at time.Time) { renewed <- at }))
				clock.Advance(20 * time.Minute)
				eventually(t, "the lock is renewed", func() bool {
					clock.Advance(10 * time.Millisecond)
					return len(renewed) > 0 || lock.Err() != nil
				})
				return lock
			}
			old := take("a, " + way.name) // stays held in the first cluster
			at.move(there)
			lock := take("b")
			if err := lock.Err(); err != nil {
				t.Errorf("%s: %v", way.name, err)
			}
			if lost := waitForLoss(t, old); lost.Cause != client.CauseExpired {
				t.Errorf("%s: the old lock: %v", way.name, lost)
			}
			var other *client.ClusterError
			if w := <-warned; !errors.As(w.Err, &other) {
				t.Errorf("%s: warned of %v", way.name, w.Err)
			}
			if err := lock.Release(t.Context()); err != nil {
				t.Errorf("%s: %v", way.name, err)
			}
			waitUntilFree(t, clientOf(t, there), "b")
		}
	})
}

// staleMember is the last member of an old cluster, running an older build. It responds to
// every operation with NOT_LEADER and its own cluster ID.
type staleMember struct {
	pb.UnimplementedStreamServiceServer
	asked chan struct{}
}

func (l staleMember) Multiplex(s grpc.BidiStreamingServer[pb.MultiplexRequest, pb.MultiplexResponse]) error {
	for {
		m, err := s.Recv()
		if err != nil {
			return err
		}
		out := &pb.MultiplexResponse{ClusterId: "old"}
		for _, op := range m.GetOperations() {
			out.Answers = append(out.Answers, &pb.Answer{Id: op.GetId(), Result: failure(codes.Unavailable, "NOT_LEADER").Result})
		}
		if err := s.Send(out); err != nil {
			return err
		}
		select {
		case l.asked <- struct{}{}:
		default:
		}
	}
}

// TestStaleMemberDoesNotCauseLoss checks an old member that is still running after `cluster
// recover`. It is not the leader, so its cluster ID must not end the client's leases.
func TestStaleMemberDoesNotCauseLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		old, asked := grpc.NewServer(), make(chan struct{}, 1)
		pb.RegisterStreamServiceServer(old, staleMember{asked: asked})
		go old.Serve(l)
		defer old.Stop()
		var at movableAddress
		here := startCluster(t)
		at.move(here)
		c, err := newClient([]string{"moving:1", l.Addr().String()}, client.WithDialOptions(grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
			if to != "moving:1" {
				return memnet.DialContext(ctx, "tcp", to)
			}
			return at.dial(ctx, to)
		})), client.WithOnWarning(func(w client.Warning) {
			var other *client.ClusterError
			if errors.As(w.Err, &other) {
				t.Errorf("warned: %v", w.Err)
			}
		}))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		lock := acquire(t, c, "a", client.TTL(time.Hour))
		at.move("")
		checked := make(chan error, 1)
		go func() {
			_, err := c.CheckToken(t.Context(), "a", lock.Token())
			checked <- err
		}()
		<-asked
		at.move(here)
		if err := <-checked; err != nil {
			t.Error(err)
		}
		if err := lock.Err(); err != nil {
			t.Error(err)
		}
	})
}
