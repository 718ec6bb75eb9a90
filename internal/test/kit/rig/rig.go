// Package rig runs a server in the test's process, on a fake clock and an in-memory network, and
// calls its API without package client. Use it in a synctest bubble.
package rig

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/lease/machine"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Server is a running server on a fake clock, and a connection to it.
type Server struct {
	*server.Server
	T      *testing.T
	Config server.Config // as passed to New
	Clock  *clockwork.FakeClock
	Conn   *grpc.ClientConn
	Stop   func() error // stops the server as SIGTERM does, and returns Run's result
}

func (r *Server) Locks() pb.LockServiceClient       { return pb.NewLockServiceClient(r.Conn) }
func (r *Server) Leases() pb.LeaseServiceClient     { return pb.NewLeaseServiceClient(r.Conn) }
func (r *Server) Cluster() pb.ClusterServiceClient  { return pb.NewClusterServiceClient(r.Conn) }
func (r *Server) Original() original.DistlockClient { return original.NewDistlockClient(r.Conn) }

// Start runs a server, which is in memory unless the set functions change that.
func Start(t *testing.T, set ...func(*server.Config)) *Server {
	t.Helper()
	r := &Server{T: t, Clock: clockwork.NewFakeClock()}
	cfg := InMemory()
	cfg.Clock = r.Clock
	for _, s := range set {
		s(&cfg)
	}
	r.Config = cfg
	var err error
	if r.Server, err = server.New(cfg); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- r.Run(ctx) }()
	stopped := false
	r.Stop = func() error {
		if stopped {
			return nil
		}
		stopped = true
		cancel()
		return <-ended
	}
	r.Conn = r.Dial()
	t.Cleanup(func() {
		r.Conn.Close()
		if err := r.Stop(); err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	if cfg.HistoryAge > 0 && cfg.Clock == r.Clock {
		synctest.Wait() // the history reads its start time in the background, and the test must not advance the clock before that
	}
	return r
}

// StoreFromOne returns a data directory whose tokens and lease IDs begin at 1, as those of earlier builds do.
func StoreFromOne(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if err := Start(t, Durable(dir)).AwaitNewestLevel().Stop(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// AwaitNewestLevel waits until the server reaches the newest feature level. A new cluster starts
// at the first level.
func (r *Server) AwaitNewestLevel() *Server {
	r.T.Helper()
	for until := time.Now().Add(time.Minute); ; time.Sleep(2 * time.Millisecond) {
		s, err := r.Cluster().Status(Soon(r.T), &pb.StatusRequest{})
		switch {
		case err != nil && status.Code(err) != codes.Unavailable: // a new single-member cluster needs a second to elect its leader
			r.T.Fatal(err)
		case machine.Level(s.GetLevel()) == machine.NewestLevel:
			return r
		case time.Now().After(until):
			r.T.Fatalf("level %d", s.GetLevel())
		}
	}
}

// Dial returns another connection to the server.
func (r *Server) Dial(opts ...grpc.DialOption) *grpc.ClientConn {
	r.T.Helper()
	overItsNetwork := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		return r.Config.Dial(ctx, "tcp", address)
	})
	conn, err := grpc.NewClient("passthrough:///"+r.Addr().String(),
		append([]grpc.DialOption{overItsNetwork, grpc.WithTransportCredentials(insecure.NewCredentials())}, opts...)...)
	if err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(func() { conn.Close() })
	return conn
}
