package doctor

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// changingDisk is a server whose sync time differs between the first probe and the two later samples.
type changingDisk struct {
	pb.UnimplementedClusterServiceServer
	samples [3]time.Duration
	calls   atomic.Int32
}

func (d *changingDisk) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	took := d.samples[max(d.calls.Add(1)-connections, 0)]
	member := &pb.Member{Id: "n1", Role: "voter", Healthy: true, SyncTime: durationpb.New(took)}
	return &pb.StatusResponse{NodeId: "n1", Leader: "n1", Members: []*pb.Member{member}}, nil
}

func (d *changingDisk) Health(context.Context, *pb.HealthRequest) (*pb.HealthResponse, error) {
	return &pb.HealthResponse{Time: timestamppb.Now()}, nil
}

// hungLeader never gives a verdict.
type hungLeader struct {
	pb.UnimplementedLockServiceServer
}

func (hungLeader) Expectations(ctx context.Context, _ *pb.ExpectationsRequest) (*pb.ExpectationsResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// TestDisksAreMeasuredAgain checks that one slow sync is not reported, and that a disk that has just
// become slow is reported with its full sync time, even while the verdicts are overdue.
func TestDisksAreMeasuredAgain(t *testing.T) {
	const ms = time.Millisecond
	for samples, want := range map[[3]time.Duration]Result{
		{300 * ms, 300 * ms, ms}:  Unseen, // only the verdicts
		{ms, 60 * ms, 60 * ms}:    Hint,
		{ms, 500 * ms, 1500 * ms}: Wrong,
	} {
		synctest.Test(t, func(t *testing.T) {
			l, err := memnet.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			s := grpc.NewServer()
			pb.RegisterClusterServiceServer(s, &changingDisk{samples: samples})
			pb.RegisterLockServiceServer(s, hungLeader{})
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
			if got := r.Worst(); got != want {
				t.Errorf("samples %v: result = %s, want %s: %+v", samples, got, want, r.Findings)
			}
		})
	}
}
