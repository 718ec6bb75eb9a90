package goclient

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// raw is a codec that passes messages through undecoded.
type raw struct{}

func (raw) Marshal(v any) ([]byte, error) { return *v.(*[]byte), nil }
func (raw) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = append([]byte(nil), data...)
	return nil
}
func (raw) Name() string { return "raw" }

// withoutStream starts a proxy that forwards unary calls, and rejects and counts streams.
func withoutStream(t *testing.T, server string) (address string, streams *atomic.Int64) {
	t.Helper()
	to, err := grpc.NewClient("passthrough:///"+server, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(memnet.Dial))
	if err != nil {
		t.Fatal(err)
	}
	streams = new(atomic.Int64)
	proxy := grpc.NewServer(grpc.ForceServerCodec(raw{}), grpc.UnknownServiceHandler(func(_ any, in grpc.ServerStream) error {
		method, _ := grpc.Method(in.Context())
		if strings.HasSuffix(method, "/Multiplex") {
			streams.Add(1)
			return status.Error(codes.Unimplemented, "unknown method Multiplex")
		}
		var ask, answer []byte
		if err := in.RecvMsg(&ask); err != nil {
			return err
		}
		if err := to.Invoke(in.Context(), method, &ask, &answer, grpc.ForceCodec(raw{})); err != nil {
			return err
		}
		return in.SendMsg(&answer)
	}))
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go proxy.Serve(l)
	t.Cleanup(func() {
		proxy.Stop()
		to.Close()
	})
	return l.Addr().String(), streams
}

// TestFallbackToUnaryCalls checks that the client uses unary calls if the server does not
// support the stream, and does not request the stream again for each call.
func TestFallbackToUnaryCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s, err := server.New(server.Config{Listener: l, InMemory: true})
		if err != nil {
			t.Fatal(err)
		}
		serving, stop := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- s.Run(serving) }()
		defer func() {
			stop()
			<-done
		}()
		address, streams := withoutStream(t, l.Addr().String())
		c, err := newClient([]string{address})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ctx := context.Background()
		for range 20 {
			lock, err := c.Acquire(ctx, "a")
			if err != nil {
				t.Fatal(err)
			}
			if err := lock.Release(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if n := streams.Load(); n == 0 || n > 3 {
			t.Errorf("the client asked for a stream %d times", n)
		}
	})
}
