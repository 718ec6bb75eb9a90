package goclient

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestWatchKeepsStartRevisionOnRetry checks that a watch misses no events if the server that
// reported the current revision fails and the client has to retry.
func TestWatchKeepsStartRevisionOnRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		other, tries := s.Client(t), 0
		c := s.Client(t, client.WithDialOptions(grpc.WithChainStreamInterceptor(
			func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				if method == pb.LockService_Watch_FullMethodName {
					if tries++; tries == 1 {
						acquire(t, other, "first")
						return nil, status.Error(codes.Unavailable, "EOF")
					}
					acquire(t, other, fmt.Sprint("later/", tries))
				}
				return open(ctx, desc, cc, method, opts...)
			})))
		for e, err := range c.Watch(t.Context(), "", 0) {
			if err != nil || e.Name != "first" {
				t.Errorf("the first event is for %q, %v", e.Name, err)
			}
			break
		}
	})
}

// firstOf returns the first element of a sequence.
func firstOf[T any](all iter.Seq2[T, error]) (first T, err error) {
	for first, err = range all {
		break
	}
	return first, err
}

// interceptWatches passes the client's watch streams through wrap.
func interceptWatches(wrap func(context.Context, grpc.ClientStream) grpc.ClientStream) client.Option {
	return client.WithDialOptions(grpc.WithChainStreamInterceptor(
		func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer,
			opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			stream, err := open(ctx, desc, cc, method, opts...)
			if err != nil || method != pb.LockService_Watch_FullMethodName {
				return stream, err
			}
			return wrap(ctx, stream), nil
		}))
}

func TestWatchStartsAtItsCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var streams []context.Context
		c := clienttest.StartInBubble(t).Client(t, interceptWatches(func(ctx context.Context, s grpc.ClientStream) grpc.ClientStream {
			streams = append(streams, ctx)
			return s
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		acquire(t, c, "earlier")
		events, holders := c.Watch(ctx, "", 0), c.Observe(ctx, "own")
		for _, stream := range streams {
			if stream.Err() == nil {
				t.Error("a stream is open before the loop starts")
			}
		}
		own := acquire(t, c, "own")
		if e, err := firstOf(events); err != nil || e.Name != "own" {
			t.Errorf("the first event is for %q, %v; want own", e.Name, err)
		}
		if h, err := firstOf(holders); err != nil || h.Token != own.Token() {
			t.Errorf("the first holder has token %d, %v; want %d", h.Token, err, own.Token())
		}
		if e, err := firstOf(events); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a second loop yields %q, %v; want no event until the deadline", e.Name, err)
		}
	})
}

func TestWatchYieldsTheErrorOfItsCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t, client.WithOnWarning(func(client.Warning) {}))
		s.Cut()
		events := c.Watch(t.Context(), "", 0)
		s.Restore()
		acquire(t, c, "own")
		if e, err := firstOf(events); !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("the watch yields %q, %v; want ErrUnavailable", e.Name, err)
		}
	})
}

func TestWatchEndsWithItsContextsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clienttest.StartInBubble(t).Client(t, interceptWatches(func(_ context.Context, s grpc.ClientStream) grpc.ClientStream {
			return &earlyDeadlineStream{ClientStream: s}
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := firstOf(c.Watch(ctx, "", 0)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the watch ends with %v, want context.DeadlineExceeded", err)
		}
	})
}
