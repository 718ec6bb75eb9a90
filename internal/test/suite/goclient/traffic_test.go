package goclient

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/nettest"
)

// dialCounter counts a client's dials by address.
type dialCounter struct {
	mu    sync.Mutex
	dials map[string]int
}

func (d *dialCounter) of(address string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.dials[address]
}

func countDials(t *testing.T, endpoints ...string) (*client.Client, *dialCounter) {
	d := &dialCounter{dials: make(map[string]int)}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		d.mu.Lock()
		d.dials[address]++
		d.mu.Unlock()
		return memnet.Dial(ctx, address)
	}
	c, err := client.New(endpoints, client.WithDialOptions(grpc.WithContextDialer(dial)), client.WithOnWarning(func(client.Warning) {}))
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

// TestSlowConnectionIsKept delays the responses to renewals beyond the probe's timeout.
func TestSlowConnectionIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := clienttest.StartInBubble(t).Endpoint
		network := nettest.Network{Listen: memnet.Listen, Dial: memnet.DialContext}.Faulty(t, server)
		slow := network.Address(server)
		c, dials := countDials(t, slow, memnet.Address())
		lock := acquire(t, c, "a")
		network.Slow(800 * time.Millisecond) // in each direction
		time.Sleep(time.Minute)
		if n := dials.of(slow); n != 1 || lock.Err() != nil {
			t.Errorf("%d dials to a slow server, want 1; the lock: %v", n, lock.Err())
		}
		network.Slow(0)
		time.Sleep(2 * time.Second)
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
