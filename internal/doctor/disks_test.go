package doctor

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// changingDisk is a server that reports a slow sync to the first probe, and another time afterward.
type changingDisk struct {
	pb.UnimplementedClusterServiceServer
	later time.Duration
	calls atomic.Int32
}

func (d *changingDisk) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	took := 300 * time.Millisecond
	if d.calls.Add(1) > connections {
		took = d.later
	}
	member := &pb.Member{Id: "n1", Role: "voter", Healthy: true, SyncTime: durationpb.New(took)}
	return &pb.StatusResponse{NodeId: "n1", Leader: "n1", Members: []*pb.Member{member}}, nil
}

// TestOneSlowSyncIsNotASlowDisk checks that a disk is reported only if a second sample is slow too.
func TestOneSlowSyncIsNotASlowDisk(t *testing.T) {
	for later, want := range map[time.Duration]bool{time.Millisecond: false, 200 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			l, err := memnet.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			s := grpc.NewServer()
			pb.RegisterClusterServiceServer(s, &changingDisk{later: later})
			go s.Serve(l)
			defer s.Stop()
			dial := func(ctx context.Context, _, address string) (net.Conn, error) { return memnet.Dial(ctx, address) }
			r, err := Examine(t.Context(), Config{Endpoints: []string{l.Addr().String()}, Within: 10 * time.Second, Dial: dial,
				Client: func(address string, opts ...client.Option) (*client.Client, error) {
					return client.New([]string{address}, append(opts, client.WithDialOptions(grpc.WithContextDialer(memnet.Dial)))...)
				}})
			if err != nil {
				t.Fatal(err)
			}
			if got := slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Check == "fsync" }); got != want {
				t.Errorf("second sample %v: reported = %t, want %t: %+v", later, got, want, r.Findings)
			}
		})
	}
}
