package goclient

import (
	"context"
	"testing"
	"testing/synctest"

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
					acquire(t, other, "second")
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
