package transport

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/bound"
	"github.com/distlock/distlock/internal/test/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestConnectionsAreBounded: a call on a connection too many is told why. When
// too many of those are open, further ones are closed at once. A connection
// without calls makes room.
func TestConnectionsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var told atomic.Int64
		r := serve(t, Config{Manager: running(t), MaxConnections: 2, Refused: func(reason string) {
			if reason == ReasonExhausted {
				told.Add(1)
			}
		}})
		get := func(locks pb.LockServiceClient) error {
			_, err := locks.Get(t.Context(), &pb.GetRequest{Name: "a"})
			return err
		}
		for range 80 { // whoever only connects keeps nobody out
			idle, err := memnet.Dial(t.Context(), r.address)
			if err != nil {
				t.Fatal(err)
			}
			defer idle.Close()
		}
		if err := get(r.locks()); status.Code(err) == codes.ResourceExhausted {
			t.Fatal(err)
		}
		busy := dial(t, r.address)
		defer busy.Close()
		for _, conn := range []*grpc.ClientConn{r.conn, busy} {
			stream, err := healthpb.NewHealthClient(conn).Watch(t.Context(), &healthpb.HealthCheckRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := stream.Recv(); err != nil {
				t.Fatal(err)
			}
		}
		for range bound.RefusedAtMost + 1 { // one after another, so each is told why
			conn := dial(t, r.address)
			err := get(pb.NewLockServiceClient(conn))
			if status.Code(err) != codes.ResourceExhausted || reasonOf(err) != ReasonExhausted {
				t.Fatalf("the third connection: %v", err)
			}
			conn.Close()
			synctest.Wait()
		}
		if told.Load() != bound.RefusedAtMost+1 {
			t.Errorf("counted %d times", told.Load())
		}
		if err := get(r.locks()); status.Code(err) == codes.ResourceExhausted {
			t.Errorf("the first connection: %v", err)
		}
		var rest []net.Conn
		for range bound.RefusedAtMost + 1 {
			c, err := memnet.Dial(t.Context(), r.address)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			rest = append(rest, c)
		}
		last := rest[len(rest)-1]
		last.SetReadDeadline(time.Now().Add(20 * time.Second))
		for buf := make([]byte, 100); ; {
			if _, err := last.Read(buf); err != nil {
				if ne, ok := err.(net.Error); ok && ne.Timeout() {
					t.Error("the last one is left open")
				}
				break
			}
		}
		busy.Close()
		conn := dial(t, r.address)
		defer conn.Close()
		soonTrue(t, "there is room", func() bool {
			code := status.Code(get(pb.NewLockServiceClient(conn)))
			return code != codes.ResourceExhausted && code != codes.Unavailable
		})
	})
}
