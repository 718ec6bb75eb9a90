package transport

import (
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
)

// TestWhichClientsUnderstandRecalls checks that a renewal signals recall support explicitly or by
// using a newer feature, and that the forwarded request signals it too.
func TestWhichClientsUnderstandRecalls(t *testing.T) {
	cluster := metadata.MD{wire.ClusterKey: {"c"}}
	for what, x := range map[string]struct {
		headers metadata.MD
		req     *pb.KeepAliveRequest
		want    bool
	}{
		"the first build":           {nil, &pb.KeepAliveRequest{LeaseIds: []uint64{1}}, false},
		"the client says so":        {nil, &pb.KeepAliveRequest{LeaseIds: []uint64{1}, Recalls: true}, true},
		"the client names requests": {nil, &pb.KeepAliveRequest{LeaseIds: []uint64{1}, RequestIds: []uint64{2}}, true},
		"the client names clusters": {cluster, &pb.KeepAliveRequest{LeaseIds: []uint64{1}}, true},
	} {
		op, err := new(operations).convert(metadata.NewIncomingContext(t.Context(), x.headers), x.req)
		if err != nil || op.(*lease.KeepAliveRequest).Recalls != x.want || x.req.GetRecalls() != x.want {
			t.Errorf("%s: %v, forwarded as %v, %v", what, op, x.req, err)
		}
	}
}
