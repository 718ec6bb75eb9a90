package transport

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server/bound"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestConnectionLimit checks that a call on an excess connection gets an error with the reason,
// that the oldest excess connection is closed immediately once there are too many, and that
// an idle connection is evicted for a new one.
func TestConnectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rejected atomic.Int64
		r := serve(t, Config{Manager: startManager(t), MaxConnections: 2, Refused: func(reason string) {
			if reason == ReasonExhausted {
				rejected.Add(1)
			}
		}})
		get := func(locks pb.LockServiceClient) error {
			_, err := locks.Get(t.Context(), &pb.GetRequest{Name: "a"})
			return err
		}
		for range 80 { // idle connections do not keep other clients out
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
		for range bound.RefusedAtMost + 1 { // sequentially, so that each gets the reason
			conn := dial(t, r.address)
			err := get(pb.NewLockServiceClient(conn))
			if status.Code(err) != codes.ResourceExhausted || reasonOf(err) != ReasonExhausted {
				t.Fatalf("the third connection: %v", err)
			}
			conn.Close()
			synctest.Wait()
		}
		if rejected.Load() != bound.RefusedAtMost+1 {
			t.Errorf("counted %d times", rejected.Load())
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
		elapsed.AtMost(t, 0, "evicting the oldest excess connection", func() {
			rest[0].SetReadDeadline(time.Now().Add(time.Minute))
			io.Copy(io.Discard, rest[0])
		})
		busy.Close()
		conn := dial(t, r.address)
		defer conn.Close()
		eventually(t, "a new connection is accepted", func() bool {
			code := status.Code(get(pb.NewLockServiceClient(conn)))
			return code != codes.ResourceExhausted && code != codes.Unavailable
		})
	})
}
