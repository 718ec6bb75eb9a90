package goclient

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestAcquireStopsWithLostLockContext checks that Acquire does not mistake the context's cause,
// a *LostError, for the loss of the request's own lease.
func TestAcquireStopsWithLostLockContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address := startCluster(t)
		other := clientOf(t, address)
		acquire(t, other, "inner")
		// A busy loop would stop time in the bubble, so count the clock readings instead.
		var readings atomic.Int64
		start, spins := time.Now(), make(chan struct{})
		c := clientOf(t, address, withTimeline(func() time.Duration {
			if readings.Add(1) == 10_000 {
				close(spins)
			}
			return time.Since(start)
		}))
		outer := acquire(t, c, "outer")
		ended := make(chan error, 1)
		go func() {
			_, err := c.Acquire(outer.Context(), "inner")
			ended <- err
		}()
		synctest.Wait()
		if err := other.Admin().Break(t.Context(), "outer", client.BreakRequest{Token: outer.Token()}); err != nil {
			t.Fatal(err)
		}
		select {
		case <-spins:
			t.Fatal("Acquire is retrying in a busy loop")
		case err := <-ended:
			if !errors.Is(err, context.Canceled) || !errors.Is(err, client.ErrNotAcquired) || !errors.Is(err, outer.Err()) {
				t.Errorf("the error is %v", err)
			}
		}
	})
}

// TestAcquirePreservesOtherLocksLostError checks that Acquire returns the context's cause
// unchanged if the context is canceled between the grant and the lease query.
func TestAcquirePreservesOtherLocksLostError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address := startCluster(t)
		lease, err := clientOf(t, address).Grant(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		cause := &client.LostError{Cause: client.CauseExpired, Names: []string{"outer"}}
		ctx, cancel := context.WithCancelCause(t.Context())
		defer cancel(nil)
		c := clientOf(t, address, client.WithDialOptions(grpc.WithChainUnaryInterceptor(
			func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				if _, ok := req.(*pb.GetLeaseRequest); ok {
					cancel(cause)
				}
				return invoke(ctx, method, req, reply, cc, opts...)
			})))
		if _, err := c.Acquire(ctx, "inner", client.UnderLeaseID(lease.ID())); !errors.Is(err, cause) {
			t.Errorf("the error is %v", err)
		}
	})
}
