package goclient

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

func withForeignToken(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer for-another-service")
}

// tracer adds a header as a tracing library does.
type tracer struct{}

func (tracer) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	md, _ := metadata.FromOutgoingContext(ctx)
	md.Set("from-handler", "yes")
	return metadata.NewOutgoingContext(ctx, md)
}

func (tracer) HandleRPC(context.Context, stats.RPCStats)                         {}
func (tracer) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (tracer) HandleConn(context.Context, stats.ConnStats)                       {}

// addHeaders installs a tracer, and interceptors that run before the client's own.
func addHeaders() client.Option {
	tag := func(ctx context.Context) context.Context {
		return metadata.AppendToOutgoingContext(ctx, "from-interceptor", "yes")
	}
	unary := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		return invoke(tag(ctx), method, req, reply, cc, opts...)
	}
	stream := func(ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer,
		opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		return open(tag(ctx), d, cc, method, opts...)
	}
	return client.WithDialOptions(grpc.WithUnaryInterceptor(unary), grpc.WithStreamInterceptor(stream), grpc.WithStatsHandler(tracer{}))
}

func TestOnlyInterceptorsAndHandlersAddHeaders(t *testing.T) {
	for _, unary := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			listener, err := memnet.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			headers := make(chan metadata.MD, 100)
			server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error {
				md, _ := metadata.FromIncomingContext(call.Context())
				headers <- md
				return status.Error(codes.InvalidArgument, "recorded")
			}))
			go server.Serve(listener)
			defer server.Stop()
			c := clientOf(t, listener.Addr().String(), withUnaryIf(unary, addHeaders())...)

			ctx := withForeignToken(metadata.NewOutgoingContext(t.Context(), metadata.Pairs("cookie", "secret")))
			c.Get(ctx, "a")
			c.CheckToken(ctx, "a", 1)
			c.Admin().Backup(ctx, nil)
			if len(headers) < 3 {
				t.Fatalf("the server received %d calls, want at least 3", len(headers))
			}
			for range len(headers) {
				md := <-headers
				if got := slices.Concat(md["cookie"], md["authorization"]); len(got) > 0 {
					t.Errorf("the server received the caller's %q", got)
				}
				if len(md["from-interceptor"]) != 1 || len(md["from-handler"]) != 1 {
					t.Errorf("headers = %v, want one from the interceptor and one from the stats handler", md)
				}
			}
		})
	}
}
