//go:build promises

package compatibility

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/featurelevel"
	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/lease/machine"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

var record = flag.String("record", "", "write the data of the release at this commit to testdata")

// TestRecord writes a release's data to testdata if -record is set.
func TestRecord(t *testing.T) {
	if *record == "" {
		return
	}
	t.Run("directory", func(t *testing.T) {
		t.Parallel()
		recordServer(t, *record, func(r *recorder, dir string) {
			r.fillRecent("snapshot/")
			r.fill(filepath.Join(dir, "data", "snapshots"))
			r.fillByLevel("tail/")
			r.backUp(filepath.Join(dir, "backup"))
		})
	})
	t.Run("log", func(t *testing.T) {
		t.Parallel()
		recordServer(t, *record+logSuffix, func(r *recorder, _ string) {
			r.fillByLevel("log/")
			r.fillLog()
		})
	})
}

// fillByLevel creates the state that only some releases support, as far as this one does.
func (r *recorder) fillByLevel(prefix string) {
	if r.level >= featurelevel.Recalls {
		r.fillNewer()
	}
	if r.level >= featurelevel.HoldLimits {
		r.fillHoldLimits()
	}
	if r.level >= featurelevel.MinHolds {
		r.fillMinHolds()
	}
	if r.level >= featurelevel.Unused {
		r.fillUnused()
	}
	r.fillRecent(prefix)
	r.fillShortLived()
}

// recordServer starts the release, lets fill create its state, and packs its directory and reported state into an archive.
func recordServer(t *testing.T, archive string, fill func(r *recorder, dir string)) {
	made := t.TempDir()
	port, release, err := porttest.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	args := []string{"--address", "127.0.0.1", "--port", port, "--data-dir", filepath.Join(made, "data"), "--snapshot-mib", "1"}
	if *record != build.First {
		args = append(args, "--http-address", "none")
	}
	binary := build.Release(t, *record)
	server := exec.CommandContext(t.Context(), binary, args...)
	server.Stderr = os.Stderr
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	r := newRecorder(t, connect(t, "127.0.0.1:"+port))
	fill(r, made)
	state, err := json.Marshal(stateOf(t, r.conn))
	r.check(err)
	r.check(os.WriteFile(filepath.Join(made, "state.json"), state, 0o600))
	server.Process.Kill() // a clean shutdown would change the state
	server.Wait()
	if r.level >= build.Since(firstReplayed)[0].Level {
		copied := filepath.Join(t.TempDir(), "data") // opening a directory may change it
		run(t, ".", "cp", "-Rp", filepath.Join(made, "data"), copied)
		run(t, ".", binary, "cluster", "backup", filepath.Join(made, replayedFile), "--data-dir", copied)
	}
	pack(t, made, filepath.Join("testdata", archive+".tar.gz"))
}

// recorder populates a release's server with state. It uses the gRPC protocol directly, because
// all releases share it.
type recorder struct {
	t       *testing.T
	ctx     context.Context
	conn    *grpc.ClientConn
	locks   pb.LockServiceClient
	leases  pb.LeaseServiceClient
	level   uint32
	request uint64
}

func newRecorder(t *testing.T, conn *grpc.ClientConn) *recorder {
	return &recorder{
		t: t, ctx: t.Context(), conn: conn, locks: pb.NewLockServiceClient(conn), leases: pb.NewLeaseServiceClient(conn),
		level: build.Since(*record)[0].Level, request: 1000,
	}
}

func (r *recorder) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// newRequest fills in the fields that req needs to acquire a lock with an implicit lease.
func (r *recorder) newRequest(owner string, req *pb.AcquireRequest) *pb.AcquireRequest {
	r.request++
	req.Ttl, req.Owner, req.RequestId, req.Attempt = durationpb.New(ttl), owner, r.request, 1
	return req
}

func (r *recorder) hold(req *pb.AcquireRequest) *pb.Hold {
	r.t.Helper()
	got, err := r.locks.Acquire(r.ctx, req)
	r.check(err)
	return got.GetHold()
}

// wait sends a request and returns once it is queued for its first lock.
func (r *recorder) wait(req *pb.AcquireRequest) {
	r.t.Helper()
	r.waitWith(r.ctx, req)
}

// waitWith is like wait, with a call that ends with ctx.
func (r *recorder) waitWith(ctx context.Context, req *pb.AcquireRequest) {
	r.t.Helper()
	name := req.GetNames()[0]
	req.WaitForever = true
	before := r.lock(name).GetWaiterCount()
	go r.locks.Acquire(ctx, req)
	r.await(req.GetOwner()+" to queue for "+name, func() bool { return r.lock(name).GetWaiterCount() != before })
}

func names(list ...string) *pb.AcquireRequest { return &pb.AcquireRequest{Names: list} }

func shared(limit, permits uint32, list ...string) *pb.AcquireRequest {
	return &pb.AcquireRequest{Names: list, Mode: pb.Mode_MODE_SHARED, Limit: limit, Permits: permits}
}

// fill creates the state that every release supports, partly before the first snapshot and
// partly after it.
func (r *recorder) fill(snapshots string) {
	r.hold(firstRequest)
	lease, err := r.leases.Grant(r.ctx, &pb.GrantRequest{Ttl: durationpb.New(ttl), Owner: "bob", Metadata: map[string]string{"host": "b1"}, RequestId: 1})
	r.check(err)
	several := names("m/1", "m/2", "m/3")
	several.LeaseId, several.RequestId, several.LowestOpenRequestId, several.Attempt = lease.GetLeaseId(), 1, 1, 1
	r.hold(several)
	r.wait(r.newRequest("cid", names("a")))
	r.wait(r.newRequest("dan", names("a", "m/2")))

	readers := []*pb.Hold{r.hold(r.newRequest("r1", shared(0, 0, "read"))), r.hold(r.newRequest("r2", shared(0, 0, "read"))), r.hold(r.newRequest("r3", shared(0, 0, "read")))}
	_, err = r.locks.Release(r.ctx, &pb.ReleaseRequest{Name: "read", Token: readers[0].GetToken()}) // its token is the other readers' floor
	r.check(err)
	r.wait(r.newRequest("writer", names("read")))
	for _, owner := range []string{"p1", "p2", "p3"} {
		r.hold(r.newRequest(owner, shared(3, 0, "pool")))
	}
	r.wait(r.newRequest("p4", shared(3, 0, "pool")))
	r.wait(r.newRequest("p5", shared(3, 0, "pool")))

	lost := names("delayed")
	lost.LockDelay = durationpb.New(ttl)
	_, err = r.leases.Revoke(r.ctx, &pb.RevokeRequest{LeaseId: r.hold(r.newRequest("eve", lost)).GetLeaseId(), By: "ops"})
	r.check(err)
	declared := original.NewDistlockClient(r.conn)
	for _, key := range []string{"declared/free", "declared/held"} {
		_, err = declared.CreateLock(r.ctx, &original.Lock{Key: key})
		r.check(err)
	}
	for range 3 { // each cycle advances the lock's clock
		k, err := declared.AcquireLock(r.ctx, &original.AcquireLockRequest{Key: "declared/held", ExpiresInSeconds: int64(ttl / time.Second)})
		r.check(err)
		_, err = declared.ReleaseLock(r.ctx, k)
		r.check(err)
	}
	_, err = declared.AcquireLock(r.ctx, &original.AcquireLockRequest{Key: "declared/held", ExpiresInSeconds: int64(ttl / time.Second)})
	r.check(err)

	large := map[string]string{"x": string(make([]byte, 4000))}
	for made, _ := os.ReadDir(snapshots); len(made) == 0; made, _ = os.ReadDir(snapshots) {
		req := names("churn")
		req.Metadata = large
		h := r.hold(r.newRequest("churn", req))
		_, err = r.locks.Release(r.ctx, &pb.ReleaseRequest{Name: "churn", Token: h.GetToken()})
		r.check(err)
	}
	r.hold(r.newRequest("late", names("late")))
	r.wait(r.newRequest("later", names("late")))
	_, err = r.locks.Release(r.ctx, &pb.ReleaseRequest{Name: "read", Token: readers[1].GetToken()})
	r.check(err)
}

// fillNewer creates the state that the first release does not support.
func (r *recorder) fillNewer() {
	r.hold(r.newRequest("q1", shared(5, 2, "permits")))
	r.hold(r.newRequest("q2", shared(5, 3, "permits")))
	r.wait(r.newRequest("q3", shared(5, 4, "permits")))
	h := r.hold(r.newRequest("s", names("set")))
	_, err := r.locks.SetMetadata(r.ctx, &pb.SetMetadataRequest{LeaseId: h.GetLeaseId(), Name: "set", Token: h.GetToken(), Metadata: map[string]string{"value": "new"}})
	r.check(err)
	r.hold(r.newRequest("old", names("recalled")))
	_, err = r.locks.Recall(r.ctx, &pb.RecallRequest{Name: "recalled", Within: durationpb.New(ttl), By: "ops", Reason: "deploy"})
	r.check(err)
	h = r.hold(r.newRequest("giver", names("handed")))
	r.wait(r.newRequest("passed over", names("handed")))
	r.wait(r.newRequest("heir", names("handed")))
	k, err := r.locks.Get(r.ctx, &pb.GetRequest{Name: "handed"})
	r.check(err)
	_, err = r.locks.Release(r.ctx, &pb.ReleaseRequest{LeaseId: h.GetLeaseId(), Name: "handed", Token: h.GetToken(), ToLeaseId: k.GetLock().GetWaiters()[1].GetLeaseId()})
	r.check(err)
}

// fillHoldLimits creates the state that needs feature level 10.
func (r *recorder) fillHoldLimits() {
	limited := func(owner string, req *pb.AcquireRequest) *pb.AcquireRequest {
		req.HoldAtMost = durationpb.New(2 * ttl)
		return r.newRequest(owner, req)
	}
	r.hold(limited("brief", names("limited")))
	r.wait(limited("next", names("limited")))
	first := r.hold(r.newRequest("s1", shared(4, 1, "slots")))
	r.hold(r.newRequest("s2", shared(4, 1, "slots")))
	_, err := r.locks.Release(r.ctx, &pb.ReleaseRequest{Name: "slots", Token: first.GetToken()})
	r.check(err)
	r.hold(limited("s3", shared(4, 2, "slots"))) // gets slots 0 and 2
}

// minHold returns a request with a minimum hold time.
func (r *recorder) minHold(owner, name string) *pb.AcquireRequest {
	req := names(name)
	req.HoldAtLeast = durationpb.New(2 * ttl)
	return r.newRequest(owner, req)
}

// fillMinHolds creates the state that needs feature level 11.
func (r *recorder) fillMinHolds() {
	r.hold(r.minHold("m1", "minimum/held"))
	h := r.hold(r.minHold("m2", "minimum/closed"))
	_, err := r.locks.Release(r.ctx, &pb.ReleaseRequest{Name: "minimum/closed", Token: h.GetToken()})
	r.check(err)
	r.wait(r.newRequest("m3", names("minimum/closed")))
	r.hold(r.newRequest("stuck", names("broken")))
	r.wait(r.newRequest("next", names("broken")))
	_, err = r.locks.ForceRelease(r.ctx, &pb.ForceReleaseRequest{Name: "broken", By: "ops", Reason: "hung"})
	r.check(err)
}

// fillUnused creates the state that needs feature level 12.
func (r *recorder) fillUnused() {
	unused := r.minHold("u1", "unused")
	r.hold(unused)
	r.wait(r.newRequest("u2", names("unused")))
	_, err := r.locks.Abandon(r.ctx, &pb.AbandonRequest{RequestId: unused.GetRequestId(), Unused: true})
	r.check(err)
	h := r.hold(r.newRequest("retired", names("revoked")))
	r.wait(r.newRequest("next", names("revoked")))
	_, err = r.leases.Revoke(r.ctx, &pb.RevokeRequest{LeaseId: h.GetLeaseId(), By: "ops", Reason: "retired"})
	r.check(err)
}

// fillLog sends requests whose results depend on the level, and too few to cause a snapshot. It ends with
// a grant, whose token shows whether a replay has issued the same number of tokens.
func (r *recorder) fillLog() {
	// Below level 4, clock 0 releases a hold that was granted before its lock was declared.
	r.hold(r.newRequest("ann", names("declared")))
	declared := original.NewDistlockClient(r.conn)
	_, err := declared.CreateLock(r.ctx, &original.Lock{Key: "declared"})
	r.check(err)
	r.wait(r.newRequest("bob", names("declared")))
	declared.ReleaseLock(r.ctx, &original.Lock{Key: "declared"})

	// Below level 11, holders may disagree about the list of slots.
	for _, list := range []string{"a,b", "c,d"} {
		req := shared(2, 0, "pool")
		req.Metadata = map[string]string{machine.SlotListKey: list}
		r.locks.Acquire(r.ctx, r.newRequest(list, req))
	}

	// Levels 15 and 16 each change the order in which a large lease's locks reach their waiters.
	const holds, locksPerHold = 40, 32
	lease, err := r.leases.Grant(r.ctx, &pb.GrantRequest{Ttl: durationpb.New(ttl), Owner: "large"})
	r.check(err)
	for hold := range holds {
		req := &pb.AcquireRequest{LeaseId: lease.GetLeaseId(), RequestId: uint64(hold + 1)}
		for lock := range locksPerHold {
			req.Names = append(req.Names, fmt.Sprint("large/", hold, "/", lock))
		}
		r.hold(req)
	}
	for _, hold := range []int{holds / 2, 0, holds - 1} {
		r.wait(r.newRequest(fmt.Sprint("waiter ", hold), names(fmt.Sprint("large/", hold, "/0"))))
	}
	_, err = r.leases.Revoke(r.ctx, &pb.RevokeRequest{LeaseId: lease.GetLeaseId()})
	r.check(err)

	r.hold(r.newRequest("last", names("last")))
}

func (r *recorder) backUp(path string) {
	out, err := os.Create(path)
	r.check(err)
	defer out.Close()
	stream, err := pb.NewClusterServiceClient(r.conn).Backup(r.ctx, &pb.BackupRequest{})
	r.check(err)
	for {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return
		}
		r.check(err)
		_, err = out.Write(part.GetChunk())
		r.check(err)
	}
}

func pack(t *testing.T, dir, path string) {
	t.Helper()
	out, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	small, _ := gzip.NewWriterLevel(out, gzip.BestCompression)
	files := tar.NewWriter(small)
	if err := errors.Join(files.AddFS(os.DirFS(dir)), files.Close(), small.Close(), out.Close()); err != nil {
		t.Fatal(err)
	}
}
