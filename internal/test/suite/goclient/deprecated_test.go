//lint:file-ignore SA1019 These tests check that the deprecated names keep working.

package goclient

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestDeprecatedLeaseCalls checks that the deprecated lease methods still work.
func TestDeprecatedLeaseCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c, ctx := s.Client(t, client.WithOwner("ann")), t.Context()
		id, err := c.GrantID(ctx, time.Minute, client.LeaseOwner("bob"), client.LeaseMetadata(map[string]string{"job": "7"}))
		if err != nil {
			t.Fatal(err)
		}
		lock := acquire(t, c, "a", client.UnderLeaseID(id))
		if l, err := c.LeaseInfo(ctx, id); err != nil || l.Owner != "bob" || l.Metadata["job"] != "7" || len(l.Holds) != 1 || !slices.Equal(l.Holds[0].Names(), []string{"a"}) {
			t.Errorf("LeaseInfo: %+v, %v", l, err)
		}
		s.Advance(40 * time.Second)
		if ttls, err := c.KeepAlive(ctx, id); err != nil || !slices.Equal(ttls, []time.Duration{time.Minute}) {
			t.Errorf("KeepAlive: %v, %v", ttls, err)
		}
		s.Advance(40 * time.Second) // past the first TTL
		var ids []uint64
		for l, err := range c.Leases(ctx, client.Stale()) {
			if err != nil {
				t.Error(err)
			}
			ids = append(ids, l.ID)
		}
		if !slices.Equal(ids, []uint64{id}) {
			t.Errorf("Leases: %v, not %d", ids, id)
		}
		if st, err := c.Status(ctx); err != nil || st.Leases != 1 || st.LastToken != lock.Token() {
			t.Errorf("Status: %+v, %v", st, err)
		}
		if err := c.Release(ctx, "a", lock.Token()); err != nil {
			t.Errorf("Release: %v", err)
		}
		if k, err := c.Get(ctx, "a"); err != nil || len(k.Holders) != 0 {
			t.Errorf("released: %+v, %v", k, err)
		}

		forced := acquire(t, c, "b")
		if err := c.ForceRelease(ctx, "b", 0, "eve"); err != nil {
			t.Errorf("ForceRelease: %v", err)
		}
		if lost := waitForLoss(t, forced); lost.Cause != client.CauseForceReleased || lost.By != "eve" {
			t.Errorf("ForceRelease: %+v", lost)
		}
		if err := c.Revoke(ctx, id, ""); err != nil {
			t.Errorf("Revoke: %v", err)
		}
		var e *client.Error
		if _, err := c.KeepAlive(ctx, id); !errors.As(err, &e) || !errors.Is(err, client.ErrLeaseGone) || e.Cause != client.CauseRevoked || e.By != "ann" {
			t.Errorf("KeepAlive after Revoke: %v", err)
		}
	})
}

// members is a cluster service that records the requests that it receives.
type members struct {
	pb.UnimplementedClusterServiceServer
	asked []string
}

func (m *members) record(call string, args ...any) { m.asked = append(m.asked, fmt.Sprint(call, args)) }

func (m *members) AddMember(_ context.Context, r *pb.AddMemberRequest) (*pb.AddMemberResponse, error) {
	m.record("add", r.GetId(), r.GetPeerAddress())
	return &pb.AddMemberResponse{}, nil
}

func (m *members) PromoteMember(_ context.Context, r *pb.PromoteMemberRequest) (*pb.PromoteMemberResponse, error) {
	m.record("promote", r.GetId())
	return &pb.PromoteMemberResponse{}, nil
}

func (m *members) RemoveMember(_ context.Context, r *pb.RemoveMemberRequest) (*pb.RemoveMemberResponse, error) {
	m.record("remove", r.GetId())
	return &pb.RemoveMemberResponse{}, nil
}

func (m *members) TransferLeadership(_ context.Context, r *pb.TransferLeadershipRequest) (*pb.TransferLeadershipResponse, error) {
	m.record("transfer", r.GetId())
	return &pb.TransferLeadershipResponse{Leader: r.GetId()}, nil
}

func (m *members) Backup(_ *pb.BackupRequest, out grpc.ServerStreamingServer[pb.BackupResponse]) error {
	return errors.Join(out.Send(&pb.BackupResponse{Chunk: []byte("all ")}), out.Send(&pb.BackupResponse{Chunk: []byte("of it")}))
}

// TestDeprecatedClusterCalls checks that the deprecated cluster methods pass on their arguments.
func TestDeprecatedClusterCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		m, server := &members{}, grpc.NewServer()
		pb.RegisterClusterServiceServer(server, m)
		go server.Serve(l)
		t.Cleanup(server.Stop)
		c, err := newClient([]string{l.Addr().String()})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ctx := t.Context()
		err = errors.Join(c.AddMember(ctx, "n4", "host:1"), c.PromoteMember(ctx, "n4"), c.RemoveMember(ctx, "n1"))
		leader, failed := c.TransferLeadership(ctx, "n4")
		if err = errors.Join(err, failed); err != nil || leader != "n4" {
			t.Errorf("leader %q, %v", leader, err)
		}
		if want := []string{"add[n4 host:1]", "promote[n4]", "remove[n1]", "transfer[n4]"}; !slices.Equal(m.asked, want) {
			t.Errorf("asked %q", m.asked)
		}
		var out bytes.Buffer
		if err := c.Backup(ctx, &out); err != nil || out.String() != "all of it" {
			t.Errorf("backup %q, %v", &out, err)
		}
	})
}

// TestDeprecatedCause checks that CauseDeleted matches the loss of an undeclared lock.
func TestDeprecatedCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		conn, err := grpc.NewClient("passthrough:///"+s.Endpoint, grpc.WithContextDialer(memnet.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		declared := original.NewDistlockClient(conn)
		if _, err := declared.CreateLock(t.Context(), &original.Lock{Key: "a"}); err != nil {
			t.Fatal(err)
		}
		lock := acquire(t, s.Client(t), "a")
		if _, err := declared.DeleteLock(t.Context(), &original.Lock{Key: "a"}); err != nil {
			t.Fatal(err)
		}
		if lost := waitForLoss(t, lock); lost.Cause != client.CauseDeleted {
			t.Errorf("%+v", lost)
		}
	})
}
