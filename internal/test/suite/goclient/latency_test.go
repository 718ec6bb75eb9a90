package goclient

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/nettest"
)

// TestHighLatencyClient checks that a client with 400 ms of latency in each direction can wait
// for a lock, receive the grant even after a reconnect, and keep the lock.
func TestHighLatencyClient(t *testing.T) {
	for _, unary := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) { testHighLatency(t, unary) })
	}
}

func testHighLatency(t *testing.T, unary bool) {
	ctx, address := t.Context(), memnet.Address()
	serveAt(t, address, "")
	// The waiter reaches a proxy over a slow network. Faulty.Slow would delay each chunk in turn, and so add up the delays.
	slow := memnet.NewNetwork(400 * time.Millisecond)
	listen := func(network, _ string) (net.Listener, error) {
		return slow.Start("proxy").Listen(network, slow.Address("proxy").String())
	}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return slow.Start("waiter").DialContext(ctx, "tcp", address)
	}
	far := nettest.Network{Listen: listen, Dial: memnet.DialContext}.Faulty(t, address)
	opts := []client.Option{client.WithOnWarning(func(client.Warning) {})}
	if unary {
		opts = append(opts, client.WithUnary())
	}
	holder := clientOf(t, address, opts...)
	waiter := clientOf(t, far.Address(address), append(opts, client.WithDialOptions(grpc.WithContextDialer(dial)))...)
	for i := range 10 {
		held, err := holder.Acquire(ctx, "a")
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(2*time.Second, far.Reset)
		time.AfterFunc(2*time.Second+time.Duration(i)*200*time.Millisecond, func() { held.Release(ctx) })
		waitCtx, stop := context.WithTimeout(ctx, time.Minute)
		l, err := waiter.Acquire(waitCtx, "a", client.TTL(3*time.Second))
		stop()
		if err != nil {
			t.Fatalf("unary %v, released %d: %v", unary, i, err)
		}
		time.Sleep(time.Minute)
		if err := l.Err(); err != nil {
			t.Fatalf("unary %v: %v", unary, err)
		}
		l.Release(ctx)
	}
	// A client whose latency is too high for its TTL must not block others for long.
	for range 10 {
		held, err := holder.Acquire(ctx, "a")
		if err != nil {
			t.Fatal(err)
		}
		hopeless, stop := context.WithCancel(ctx)
		done := make(chan struct{})
		go func() {
			defer close(done)
			waiter.Acquire(hopeless, "a", client.TTL(900*time.Millisecond))
		}()
		time.Sleep(2 * time.Second)
		far.Reset()
		time.Sleep(time.Second)
		held.Release(ctx)
		waitCtx, cancelWait := context.WithTimeout(ctx, 10*time.Second)
		if held, err = holder.Acquire(waitCtx, "a"); err != nil {
			t.Fatalf("unary %v: %v", unary, err)
		}
		cancelWait()
		held.Release(ctx)
		stop()
		<-done
	}
}
