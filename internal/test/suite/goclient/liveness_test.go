package goclient

import (
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// TestUnaryCallsLeaveSilentServer checks that unary calls fail over from a stopped server whose
// kernel still accepts connections.
func TestUnaryCallsLeaveSilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		silent, err := memnet.Listen("tcp", "127.0.0.1:0") // never accepts a connection
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		c, err := newClient([]string{silent.Addr().String(), s.Endpoint}, client.WithUnary())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		elapsed.AtMost(t, 1300*time.Millisecond, "Acquire", func() { acquire(t, c, "a") })
	})
}

// TestLeaseSurvivesBlackholedConnection checks a load balancer that drops the packets of
// connections that it has forgotten. A client with one endpoint reconnects and keeps its lease.
func TestLeaseSurvivesBlackholedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		stop := make(chan struct{})
		var ticking sync.WaitGroup
		ticking.Go(func() {
			const step = 5 * time.Millisecond
			for {
				select {
				case <-stop:
					return
				case <-time.After(step):
					s.Clock.Advance(step)
				}
			}
		})
		defer ticking.Wait()
		defer close(stop)
		b := newBalancer(t, s.Endpoint)
		for _, unary := range []bool{false, true} {
			var opts []client.Option
			if unary {
				opts = append(opts, client.WithUnary())
			}
			c, err := newClient([]string{b.address}, opts...)
			if err != nil {
				t.Fatal(err)
			}
			renewed := make(chan struct{}, 100)
			l, err := c.Acquire(t.Context(), "a", client.TTL(9*time.Second), client.OnRenew(func(time.Time) { renewed <- struct{}{} }))
			if err != nil {
				t.Fatal(err)
			}
			b.forget()
			select {
			case <-renewed:
			case <-l.Done():
				t.Errorf("unary %v: %v", unary, l.Err())
			}
			l.Release(t.Context())
			c.Close()
		}
	})
}

// balancer forwards bytes, except on connections that it has forgotten.
type balancer struct {
	address string

	mu    sync.Mutex
	now   int // the generation of connections that it still forwards
	conns []net.Conn
}

func newBalancer(t *testing.T, to string) *balancer {
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &balancer{address: l.Addr().String()}
	var group sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		b.mu.Lock()
		for _, c := range b.conns {
			c.Close()
		}
		b.mu.Unlock()
		group.Wait()
	})
	group.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := memnet.Dial(t.Context(), to)
			if err != nil {
				near.Close()
				continue
			}
			b.mu.Lock()
			of := b.now
			b.conns = append(b.conns, near, far)
			b.mu.Unlock()
			pass := func(to, from net.Conn) {
				defer to.Close()
				defer from.Close()
				buf := make([]byte, 32<<10)
				for {
					n, err := from.Read(buf)
					b.mu.Lock()
					known := of == b.now
					b.mu.Unlock()
					if n > 0 && known {
						to.Write(buf[:n])
					}
					if err != nil {
						return
					}
				}
			}
			group.Go(func() { pass(far, near) })
			group.Go(func() { pass(near, far) })
		}
	})
	return b
}

func (b *balancer) forget() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.now++
}
