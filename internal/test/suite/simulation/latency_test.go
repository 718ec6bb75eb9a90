package simulation_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/drift"
	"github.com/distlock/distlock/internal/test/suite/simulation"
)

// TestHighLatencyClient checks that a client with 400 ms of latency in each direction can wait
// for a lock, receive the grant even after a reconnect, and keep the lock.
func TestHighLatencyClient(t *testing.T) {
	for _, unary := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) { testHighLatency(t, unary) })
	}
}

func testHighLatency(t *testing.T, unary bool) {
	const near, far = 1, 2
	link := simulation.NewLink(1)
	link.Slow(far, 400*time.Millisecond)
	srv, err := server.New(server.Config{Listener: link, InMemory: true, Clock: drift.Clock(1)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- srv.Run(ctx) }()
	dial := func(who int) *client.Client {
		opts := []client.Option{client.WithClock(drift.Clock(1)), client.WithDialOptions(grpc.WithContextDialer(
			func(ctx context.Context, _ string) (net.Conn, error) { return link.Dial(ctx, who) }))}
		if unary {
			opts = append(opts, client.WithUnary())
		}
		c, err := client.New([]string{"10.0.0.1:50051"}, opts...)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	holder, waiter := dial(near), dial(far)
	for i := range 10 {
		held, err := holder.Acquire(ctx, "a")
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(2*time.Second, func() { link.Reset(far) })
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
		link.Reset(far)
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
	holder.Close()
	waiter.Close()
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	time.Sleep(10 * time.Second) // let traffic in flight arrive
}
