package goclient

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// dialCounter counts a client's dials by address, and the operations that it sends on streams.
type dialCounter struct {
	operations atomic.Int64

	mu    sync.Mutex
	dials map[string]int
}

func (d *dialCounter) of(address string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.dials[address]
}

func (d *dialCounter) intercept(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := open(ctx, desc, cc, method, opts...)
	return countedStream{s, &d.operations}, err
}

type countedStream struct {
	grpc.ClientStream
	operations *atomic.Int64
}

func (s countedStream) SendMsg(m any) error {
	s.operations.Add(int64(len(m.(*pb.MultiplexRequest).GetOperations())))
	return s.ClientStream.SendMsg(m)
}

func countDials(t *testing.T, endpoints ...string) (*client.Client, *dialCounter) {
	d := &dialCounter{dials: make(map[string]int)}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		d.mu.Lock()
		d.dials[address]++
		d.mu.Unlock()
		return memnet.Dial(ctx, address)
	}
	counting := client.WithDialOptions(grpc.WithContextDialer(dial), grpc.WithChainStreamInterceptor(d.intercept))
	c, err := client.New(endpoints, counting, client.WithOnWarning(func(client.Warning) {}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c, d
}

func TestDeadMemberIsNotRedialed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dead := memnet.Address()
		c, dials := countDials(t, dead, clienttest.StartInBubble(t).Endpoint)
		lock := acquire(t, c, "a")
		time.Sleep(time.Minute)
		if n := dials.of(dead); n != 1 || lock.Err() != nil {
			t.Errorf("%d dials to a dead member while another one works, want 1; the lock: %v", n, lock.Err())
		}
	})
}

// TestDialsDuringOutageAreBounded checks that the number of waiting calls does not matter.
func TestDialsDuringOutageAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dead := memnet.Address()
		c, dials := countDials(t, dead)
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		var calls sync.WaitGroup
		for i := range 20 {
			calls.Go(func() { c.Acquire(ctx, fmt.Sprint("lock/", i)) })
		}
		time.Sleep(5 * time.Second)
		early := dials.of(dead)
		calls.Wait()
		if late := dials.of(dead) - early; early > 60 || late > 40 || late < 10 {
			t.Errorf("%d dials in the first 5 s and %d in the next 10 s, want at most 60, and 10 to 40", early, late)
		}
	})
}

// slowEndpoints returns endpoints that all lead to one server, through a faulty network.
func slowEndpoints(t *testing.T, n int) (endpoints []string, slow func(time.Duration)) {
	server := clienttest.StartInBubble(t).Endpoint
	var networks []*nettest.Faulty
	for range n {
		network := nettest.Network{Listen: memnet.Listen, Dial: memnet.DialContext}.Faulty(t, server)
		endpoints, networks = append(endpoints, network.Address(server)), append(networks, network)
	}
	slow = func(each time.Duration) {
		for _, network := range networks {
			network.Slow(each)
		}
	}
	t.Cleanup(func() {
		slow(0)
		time.Sleep(2 * time.Second)
	})
	return endpoints, slow
}

func (d *dialCounter) total() (n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, dials := range d.dials {
		n += dials
	}
	return n
}

// TestClientAdaptsToSlowServers delays every response beyond the silence timeout.
func TestClientAdaptsToSlowServers(t *testing.T) {
	for _, row := range []struct{ endpoints, maxDials int }{{1, 3}, {2, 6}} {
		synctest.Test(t, func(t *testing.T) {
			endpoints, slow := slowEndpoints(t, row.endpoints)
			c, dials := countDials(t, endpoints...)
			lock := acquire(t, c, "a")
			slow(800 * time.Millisecond) // in each direction
			time.Sleep(2 * time.Minute)
			if n := dials.total(); n > row.maxDials || lock.Err() != nil {
				t.Errorf("%d dials to %d slow endpoints, want at most %d; the lock: %v", n, row.endpoints, row.maxDials, lock.Err())
			}
			slow(0)
		})
	}
}

// TestPatienceEndsForWaiter checks a client without renewals, whose connection is forgotten again and again.
func TestPatienceEndsForWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		network := nettest.Network{Listen: memnet.Listen, Dial: memnet.DialContext}.Faulty(t, s.Endpoint)
		acquire(t, s.Client(t), "a")
		c, dials := countDials(t, network.Address(s.Endpoint))
		go c.Acquire(t.Context(), "a", client.TTL(time.Hour))
		for round := range 4 {
			time.Sleep(5 * time.Second)
			network.Swallow()
			time.Sleep(1500 * time.Millisecond)
			if n := dials.total(); n != round+2 {
				t.Fatalf("%d dials after %d forgotten connections, want %d", n, round+1, round+2)
			}
		}
	})
}

// TestRedialGetsTimeForItsHandshake replaces a forgotten connection over a path whose handshake takes most of the silence timeout.
func TestRedialGetsTimeForItsHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := clienttest.StartInBubble(t).Endpoint
		network := nettest.Network{Listen: memnet.Listen, Dial: memnet.DialContext}.Faulty(t, server)
		c, dials := countDials(t, network.Address(server))
		lock := acquire(t, c, "a")
		network.Swallow()
		time.Sleep(10500 * time.Millisecond)
		network.Hold(nettest.FromServer)
		time.Sleep(1400 * time.Millisecond) // the second dial is after 11 s
		network.Mend()
		time.Sleep(time.Second)
		if n := dials.total(); n != 2 || lock.Remaining() < 20*time.Second {
			t.Errorf("%d dials, and the lock has %v left; want 2, and a renewal", n, lock.Remaining())
		}
	})
}

// TestWaiterStaysWithLiveServer also covers a proxy that rejects health checks.
func TestWaiterStaysWithLiveServer(t *testing.T) {
	for _, rejects := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := clienttest.StartInBubble(t)
			acquire(t, s.Client(t), "a")
			var attempts atomic.Uint32
			proxy := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				if rejects && strings.Contains(method, "Health") {
					method = "/no.Such/Method"
				}
				return invoke(ctx, method, req, reply, cc, opts...)
			}
			c := s.Client(t, client.WithDialOptions(grpc.WithChainUnaryInterceptor(proxy)), (&tap{out: func(op *pb.Operation) *pb.Answer {
				attempts.Store(max(attempts.Load(), op.GetAcquire().GetAttempt()))
				return nil
			}}).option())
			go c.Acquire(t.Context(), "a")
			time.Sleep(5 * time.Second)
			if n := attempts.Load(); n != 1 {
				t.Errorf("%d attempts, want 1; health checks rejected: %t", n, rejects)
			}
		})
	}
}

func TestStandbysAreDialedSparingly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		endpoints, slow := slowEndpoints(t, 1)
		c, dials := countDials(t, endpoints[0], memnet.Address(), memnet.Address())
		acquire(t, c, "a", client.TTL(3*time.Second))
		time.Sleep(1500 * time.Millisecond)
		slow(50 * time.Millisecond)
		time.Sleep(10 * time.Second)
		if n := dials.total(); n != 2 {
			t.Errorf("%d dials, want none for a standby since the renewals became slow", n)
		}
		slow(0)
		time.Sleep(5 * time.Minute)
		if n := dials.total(); n < 30 || n > 45 {
			t.Errorf("%d dials to two dead members in 5 minutes, want one to each in 15 s", n)
		}
	})
}

func TestHolderKeepsTwoStandbys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		endpoints, _ := slowEndpoints(t, 5)
		for listed, want := range map[int]int{2: 1, 5: 3} {
			c, dials := countDials(t, endpoints[:listed]...)
			acquire(t, c, fmt.Sprint(listed), client.TTL(3*time.Second))
			time.Sleep(10 * time.Second)
			if n := dials.total(); n != want {
				t.Errorf("%d connections with %d endpoints, want %d", n, listed, want)
			}
		}
	})
}

// TestHolderFailsOverWithoutHandshake checks that a holder connects to the other members in advance, and
// renews through those connections.
func TestHolderFailsOverWithoutHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startHidden(t)
		leader, a, b := h.members[0].address, h.members[1].address, h.members[2].address
		c, dials := countDials(t, leader, a, b)
		lock := acquire(t, c, "a", client.TTL(6*time.Second))
		time.Sleep(7 * time.Second)
		if dials.of(a) != 1 || dials.of(b) != 1 {
			t.Fatalf("%d and %d dials to the followers before the failover, want 1 each", dials.of(a), dials.of(b))
		}
		h.members[0].stop()
		before := lock.Deadline()
		eventually(t, "the lock is renewed", func() bool { return lock.Deadline().Sub(before) > time.Second })
		if n := dials.of(a) + dials.of(b); n != 2 {
			t.Errorf("%d dials to the other members, want only the two in advance", n)
		}
	})
}

// TestPatienceEndsWithSlowness checks that a client that once waited long for a probe still replaces a
// connection that later becomes a black hole, in time to renew.
func TestPatienceEndsWithSlowness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := clienttest.StartInBubble(t).Endpoint
		network := nettest.Network{Listen: memnet.Listen, Dial: memnet.DialContext}.Faulty(t, server)
		c, _ := countDials(t, network.Address(server))
		lock := acquire(t, c, "a", client.TTL(12*time.Second))
		time.Sleep(3900 * time.Millisecond)
		network.Hold(nettest.FromServer)
		time.Sleep(4500 * time.Millisecond)
		network.Mend()
		time.Sleep(12 * time.Second)
		renewed := lock.Deadline()
		eventually(t, "the next renewal", func() bool { return lock.Deadline().Sub(renewed) > time.Second })
		network.Swallow()
		time.Sleep(7 * time.Second)
		if left := lock.Remaining(); left < 5*time.Second {
			t.Errorf("the lock has %v left, want a renewal over a new connection within 3 s of the last attempt", left)
		}
	})
}

// TestSlowHandshakeGetsNoMoreTraffic imitates a restarted server that needs almost a quarter of the TTL to
// reach a holder's handshake. After that time, the client would dial again.
func TestSlowHandshakeGetsNoMoreTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := clienttest.StartInBubble(t).Endpoint
		network := nettest.Network{Listen: memnet.Listen, Dial: memnet.DialContext}.Faulty(t, server)
		c, dials := countDials(t, network.Address(server))
		lock := acquire(t, c, "a", client.TTL(15*time.Second))
		network.Reset()
		network.Hold(nettest.FromServer)
		time.Sleep(5*time.Second + 3700*time.Millisecond)
		before := dials.operations.Load()
		network.Mend()
		time.Sleep(100 * time.Millisecond)
		if n, sent := dials.of(network.Address(server)), dials.operations.Load()-before; n != 2 || sent > 4 {
			t.Errorf("%d dials in all and %d operations after the handshake, want 2 and at most 4", n, sent)
		}
		if left := lock.Remaining(); left < 8*time.Second {
			t.Errorf("the lock has %v left, want it renewed as soon as the handshake ends", left)
		}
	})
}

// TestRenewalSkipsRestartedMember checks that a holder renews through a standby instead of dialing the
// member that has closed its connection.
func TestRenewalSkipsRestartedMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startHidden(t)
		leader := h.members[0].address
		c, dials := countDials(t, leader, h.members[1].address, h.members[2].address)
		lock := acquire(t, c, "a", client.TTL(12*time.Second))
		granted, firstDeadline := time.Now(), lock.Deadline()
		time.Sleep(8500 * time.Millisecond)
		h.members[0].stop()
		stopped := time.Since(granted) // stopping takes time too
		time.Sleep(3600 * time.Millisecond)
		renewed := lock.Deadline().Sub(firstDeadline)
		wasEarly := renewed >= stopped && renewed <= stopped+time.Second // the end of the stream brought it forward
		wasOnTime := renewed >= 11*time.Second && renewed <= 12*time.Second
		if !wasEarly && !wasOnTime {
			t.Errorf("the member stopped after %v and the last renewal was sent after %v, want one renewal without a pause", stopped, renewed)
		}
		if n := dials.of(leader); n > 2 { // the second is for a new standby
			t.Errorf("%d dials to the stopped member, want at most 2", n)
		}
	})
}

// TestRenewalIsNotRepeatedBehindItself delays everything from the server for longer than the interval between repeats.
func TestRenewalIsNotRepeatedBehindItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := clienttest.StartInBubble(t).Endpoint
		network := nettest.Network{Listen: memnet.Listen, Dial: memnet.DialContext}.Faulty(t, server)
		c, dials := countDials(t, network.Address(server))
		acquire(t, c, "a", client.TTL(6*time.Second))
		before := dials.operations.Load()
		network.Hold(nettest.FromServer)
		time.Sleep(2700 * time.Millisecond)
		network.Mend()
		if sent := dials.operations.Load() - before; sent != 1 {
			t.Errorf("%d renewals, want 1", sent)
		}
	})
}

// TestSlowRenewalCounts delays each renewal until its lease has little time left.
func TestSlowRenewalCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		delay := func(a *pb.Answer) {
			if a.GetKeepAlive() != nil {
				time.Sleep(2500 * time.Millisecond)
			}
		}
		c := clienttest.StartInBubble(t).Client(t, client.WithClock(clockwork.NewRealClock()), (&tap{in: delay}).option())
		lock := acquire(t, c, "a", client.TTL(6*time.Second))
		time.Sleep(5500 * time.Millisecond)
		if err := lock.Err(); err != nil {
			t.Error(err)
		}
		c.Close()
		time.Sleep(time.Minute) // for the delayed responses
	})
}

// TestHolderStaysWithSlowRenewals covers a server that answers health checks at once, and renewals after a quarter of the TTL.
func TestHolderStaysWithSlowRenewals(t *testing.T) {
	for _, ttl := range []time.Duration{5 * time.Second, 9 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			endpoints, _ := slowEndpoints(t, 2)
			var atSecond atomic.Int64
			delay := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				if strings.HasSuffix(cc.Target(), endpoints[1]) {
					atSecond.Add(1)
				}
				if method == pb.LeaseService_KeepAlive_FullMethodName {
					time.Sleep(ttl / 4)
				}
				return invoke(ctx, method, req, reply, cc, opts...)
			}
			slow := client.WithDialOptions(grpc.WithChainUnaryInterceptor(delay))
			c, err := newClient(endpoints, client.WithUnary(), slow, client.WithOnWarning(func(client.Warning) {}))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			lock := acquire(t, c, "a", client.TTL(ttl))
			time.Sleep(5 * ttl)
			if n := atSecond.Load(); n != 0 || lock.Err() != nil {
				t.Errorf("TTL %v: %d calls at the second endpoint, want 0; the lock: %v", ttl, n, lock.Err())
			}
		})
	}
}
