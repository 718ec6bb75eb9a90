package api

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestOnlyStatusesShrinkForProxies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t, rig.WithHTTP)
		leader := all.Leader()
		for i := range 16 {
			owner := fmt.Sprint(strings.Repeat("x", 145), i)
			req := &pb.AcquireRequest{Names: []string{"a"}, Mode: pb.Mode_MODE_SHARED, Ttl: rig.Span(time.Minute), Owner: owner}
			if _, err := leader.Locks().Acquire(rig.Soon(t), req); err != nil {
				t.Fatal(err)
			}
		}
		for _, r := range all[:2] {
			_, err := r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute)})
			o := rig.CheckError(t, err, codes.Aborted, "LOCK_HELD").GetObstacles()[0]
			if size := proto.Size(status.Convert(err).Proto()); size > 2300 || len(o.GetHolders()) == 0 || o.GetHolderCount() != 16 {
				t.Errorf("%s: status of %d bytes with %v, want at most 2,300, a holder and their count", r.Config.NodeID, size, o)
			}
			body := r.DoHTTP(rig.Soon(t), "/v1/locks/acquire", `{"names":["a"],"ttl":"1m"}`).Body
			if n := strings.Count(body, `"owner"`); n != 16 {
				t.Errorf("%s: HTTP lists %d holders, want 16", r.Config.NodeID, n)
			}
		}
		stream := rig.Multiplex(t, rig.Soon(t), leader.Conn)
		stream.SendAll(rig.AcquireOp(1, "a", false))
		if n := len(stream.Receive(1)[1].GetFailure().GetProblem().GetObstacles()[0].GetHolders()); n != 16 {
			t.Errorf("a stream lists %d holders, want 16", n)
		}
	})
}
