//go:build full && linux

package e2e

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/kit/process"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestClusterForwards checks that a follower serves every unary call, so that clients need not
// know the leader.
func TestClusterForwards(t *testing.T) {
	t.Parallel()
	g := process.StartGroup(t, "--election-timeout", "1m") // keep the leader stable
	leader := g.Leader()
	g.AwaitVoters(leader, 3)
	follower := g.Others(leader)[0]
	ctx := t.Context()
	ok := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s at a follower: %v", what, err)
		}
	}
	conn := follower.Dial()
	locks, leases, old := pb.NewLockServiceClient(conn), pb.NewLeaseServiceClient(conn), original.NewDistlockClient(conn)

	a, err := locks.Acquire(ctx, &pb.AcquireRequest{Names: []string{"a"}, Ttl: durationpb.New(time.Hour), Owner: "plain"})
	ok("Acquire", err)
	if _, err := locks.Acquire(ctx, &pb.AcquireRequest{Names: []string{"a"}, Ttl: durationpb.New(time.Hour)}); status.Code(err) != codes.Aborted {
		t.Errorf("acquiring a held lock at a follower: %v", err)
	}
	if _, err := locks.Acquire(ctx, &pb.AcquireRequest{}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("an invalid request at a follower: %v", err)
	}
	_, err = leases.KeepAlive(ctx, &pb.KeepAliveRequest{LeaseIds: []uint64{a.GetHold().GetLeaseId()}})
	ok("KeepAlive", err)
	_, err = locks.SetMetadata(ctx, &pb.SetMetadataRequest{Name: "a", Token: a.GetHold().GetToken(), Metadata: map[string]string{"step": "2"}})
	ok("SetMetadata", err)
	_, err = locks.Recall(ctx, &pb.RecallRequest{Name: "a", Within: durationpb.New(time.Hour)})
	ok("Recall", err)
	_, err = locks.Get(ctx, &pb.GetRequest{Name: "a"})
	ok("Get", err)
	l, err := leases.Grant(ctx, &pb.GrantRequest{Ttl: durationpb.New(time.Hour)})
	ok("Grant", err)
	_, err = leases.Revoke(ctx, &pb.RevokeRequest{LeaseId: l.GetLeaseId()})
	ok("Revoke", err)
	_, err = old.CreateLock(ctx, &original.Lock{Key: "old"})
	ok("CreateLock", err)
	if _, err := old.CreateLock(ctx, &original.Lock{Key: "old"}); status.Code(err) != codes.AlreadyExists || status.Convert(err).Message() != "A lock with key old already exists" {
		t.Errorf("the original protocol's error at a follower: %v", err)
	}
	if k, err := old.AcquireLock(ctx, &original.AcquireLockRequest{Key: "old"}); err != nil || !k.GetAcquired() || k.GetClock() != 1 {
		t.Errorf("AcquireLock at a follower: %v, %v", k, err)
	}

	// A canceled wait is abandoned. A wait that loses its connection keeps its queue position for
	// the client's next attempt.
	waiting := func(n int) {
		t.Helper()
		process.WaitFor(t, ctx, func() bool {
			r, err := locks.Get(ctx, &pb.GetRequest{Name: "a"})
			return err == nil && int(r.GetLock().GetWaiterCount()) == n
		})
	}
	type answer struct {
		hold *pb.Hold
		err  error
	}
	wait := func(ctx context.Context, conn *grpc.ClientConn, request uint64) chan answer {
		done := make(chan answer, 1)
		go func() {
			a, err := pb.NewLockServiceClient(conn).Acquire(ctx, &pb.AcquireRequest{
				Names: []string{"a"}, Ttl: durationpb.New(time.Hour), WaitForever: true, RequestId: request,
			})
			done <- answer{a.GetHold(), err}
		}()
		return done
	}
	canceled, stop := context.WithCancel(ctx)
	done := wait(canceled, conn, 0)
	waiting(1)
	stop()
	if a := <-done; status.Code(a.err) != codes.Canceled {
		t.Errorf("canceled: %v", a.err)
	}
	waiting(0)

	lost := follower.Dial()
	done = wait(ctx, lost, 77)
	waiting(1)
	second := wait(ctx, conn, 78)
	waiting(2)
	lost.Close()
	<-done
	done = wait(ctx, conn, 77)
	release := func(h *pb.Hold) {
		t.Helper()
		_, err := locks.Release(ctx, &pb.ReleaseRequest{LeaseId: h.GetLeaseId(), Token: h.GetToken()})
		ok("Release", err)
	}
	release(a.GetHold())
	first := <-done
	ok("a wait after a lost connection", first.err)
	release(first.hold)
	next := <-second
	ok("the wait behind it", next.err)
	if next.hold.GetToken() <= first.hold.GetToken() {
		t.Errorf("the wait lost its queue position: token %d, and %d for the one behind it", first.hold.GetToken(), next.hold.GetToken())
	}
	_, err = locks.Abandon(ctx, &pb.AbandonRequest{RequestId: 78})
	ok("Abandon", err)

	// The leader responds to a transfer even though it has stepped down by then.
	process.WaitFor(t, ctx, func() bool { // rejected while the follower appears to be down
		resp, err := pb.NewClusterServiceClient(conn).TransferLeadership(ctx, &pb.TransferLeadershipRequest{Id: follower.ID})
		return err == nil && resp.GetLeader() == follower.ID
	})
	// Any member can serve a backup. A restored server issues tokens above those in the backup.
	backup, dir := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "restored")
	follower.Must("cluster", "backup", backup)
	follower.Must("cluster", "restore", backup, "--data-dir", dir, "--holders-stopped")
	restored := process.StartServer(t, "--data-dir", dir)
	if out := restored.Must("cluster", "status"); !strings.Contains(out, "restored ") {
		t.Errorf("the status of a restored server:\n%s", out)
	}
	lock, err := restored.Client().Acquire(ctx, "a")
	if err != nil || uint64(lock.Token()) <= next.hold.GetToken() {
		t.Errorf("the first token after the restore: %v, %v", lock, err)
	}
}
