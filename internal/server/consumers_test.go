package server_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestHealthNamesConsumersNearLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		for range 2 {
			conn := g.Dial()
			defer conn.Close()
			watch, err := pb.NewLockServiceClient(conn).Watch(g.As(t, "token:ann"), &pb.WatchRequest{Prefix: "a/"})
			if err == nil {
				_, err = watch.Recv()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		closed := g.Dial()
		pb.NewClusterServiceClient(closed).WhoAmI(g.As(t, "token:ann"), &pb.WhoAmIRequest{})
		closed.Close()
		synctest.Wait()
		want := "calls token:ann 2, connections token:ann 2, watches token:ann 2"
		if got := describeConsumers(g.Consumers(), "token:ann"); got != want {
			t.Errorf("consumers = %s, want %s", got, want)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, func(c *server.Config) { c.Bounds.MaxLeases = 4 })
		for i, want := range []string{"", "", "leases  3"} {
			r.Acquire(fmt.Sprint(i), time.Hour)
			synctest.Wait()
			h, err := r.Cluster().Health(rig.Soon(t), &pb.HealthRequest{})
			got := describeConsumers(h.GetConsumers(), "")
			if err != nil || !strings.HasPrefix(got, want) || strings.Contains(got, "connections 127.0.0.1 1") != (want != "") {
				t.Errorf("with %d of 4 leases, consumers = %q, %v; want %q", i+1, got, err, want)
			}
		}
	})
}

func describeConsumers(list []*pb.Consumer, principal string) string {
	var parts []string
	for _, c := range list {
		if c.GetPrincipal() == principal {
			parts = append(parts, fmt.Sprintf("%s %s%s %d", c.GetOf(), principal, c.GetAddress(), c.GetUsed()))
		}
	}
	return strings.Join(parts, ", ")
}
