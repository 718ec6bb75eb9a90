package transport

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// leaderlessCluster has a member with a slow disk, and one that does not respond.
type leaderlessCluster struct{ Cluster }

func (leaderlessCluster) Members(context.Context) ([]lease.Member, string, uint64) {
	return []lease.Member{{ID: "n1", SyncTime: 60 * time.Millisecond}, {ID: "n2"}}, "", 1
}

func TestStatusReportsSyncTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: statusOnlyManager{}, Cluster: leaderlessCluster{}})
		s, err := pb.NewClusterServiceClient(r.conn).Status(t.Context(), &pb.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if m := s.GetMembers(); m[0].GetSyncTime().AsDuration() != 60*time.Millisecond || m[1].GetSyncTime() != nil {
			t.Errorf("members = %v, want a sync time of 60ms for n1 and none for n2", m)
		}
	})
}
