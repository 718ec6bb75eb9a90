//go:build promises

package compatibility

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/featurelevel"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// fillRecent creates the state that needs feature level 17 or above, in locks whose names have a prefix.
func (r *recorder) fillRecent(prefix string) {
	if r.level >= featurelevel.Closures {
		r.fillClosures(prefix + "closed/")
		r.fillStandbys(prefix + "standby")
		r.fillClaims(prefix + "claim/")
		r.fillLosses(prefix + "loss/")
	}
	if r.level >= featurelevel.Pools {
		r.fillStackedClosures(prefix + "stacked/")
		r.fillPools(prefix + "pool/")
	}
	if r.level >= featurelevel.Replacing {
		r.fillReplacements(prefix + "replace/")
		r.fillKeptPlaces(prefix + "place/")
	}
}

func (r *recorder) lock(name string) *pb.Lock {
	r.t.Helper()
	got, err := r.locks.Get(r.ctx, &pb.GetRequest{Name: name})
	r.check(err)
	return got.GetLock()
}

func (r *recorder) release(h *pb.Hold) {
	r.t.Helper()
	_, err := r.locks.Release(r.ctx, &pb.ReleaseRequest{
		LeaseId: h.GetLeaseId(), Name: h.GetLocks()[0].GetName(), Token: h.GetToken(), Outcome: &pb.Outcome{Succeeded: true, Detail: "done"},
	})
	r.check(err)
}

// close closes a lock, or its slot unless that is "".
func (r *recorder) close(by, name, slot string, slots ...string) {
	r.t.Helper()
	_, err := r.locks.Close(r.ctx, &pb.CloseRequest{Name: name, Duration: durationpb.New(3 * ttl), By: by, Reason: "freeze", Slot: slot, Slots: slots})
	r.check(err)
}

func (r *recorder) open(req *pb.OpenRequest) {
	r.t.Helper()
	_, err := r.locks.Open(r.ctx, req)
	r.check(err)
}

// await polls the release's server, which runs on the real clock. Each poll waits for a response.
func (r *recorder) await(what string, isDone func() bool) {
	r.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for !isDone() {
		if time.Now().After(deadline) {
			r.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// waitDisconnected queues a request, and returns once the server has noticed that its call has ended.
func (r *recorder) waitDisconnected(req *pb.AcquireRequest) {
	r.t.Helper()
	ctx, disconnect := context.WithCancel(r.ctx)
	r.waitWith(ctx, req)
	disconnect()
	r.await("the disconnection", func() bool {
		got, err := r.leases.KeepAlive(r.ctx, &pb.KeepAliveRequest{RequestIds: []uint64{req.GetRequestId()}})
		r.check(err)
		return !got.GetRequests()[0].GetAttached()
	})
}

func (r *recorder) fillClosures(prefix string) {
	r.close("ops", prefix+"free", "")
	r.wait(r.newRequest("frozen", names(prefix+"free")))

	r.hold(r.newRequest("finishing", names(prefix+"held")))
	r.close("ops", prefix+"held", "")

	r.close("ops", prefix+"opened", "")
	r.wait(r.newRequest("thawed", names(prefix+"opened")))
	r.open(&pb.OpenRequest{Name: prefix + "opened", By: "ops", Reason: "over"})

	r.release(r.hold(r.minHold("brief", prefix+"minimum")))
	r.wait(r.newRequest("early", names(prefix+"minimum")))
	r.open(&pb.OpenRequest{Name: prefix + "minimum", By: "ops"})

	r.hold(r.newRequest("n1", shared(3, 0, prefix+"numbered")))
	r.close("ops", prefix+"numbered", "1")
	r.hold(r.newRequest("n2", shared(3, 0, prefix+"numbered"))) // skips the closed slot
	r.wait(r.newRequest("n3", shared(3, 0, prefix+"numbered")))

	// The commands of level 17 list a pool's slots in the metadata.
	listed := func(owner string) *pb.AcquireRequest {
		req := shared(2, 0, prefix+"listed")
		req.Metadata = map[string]string{machine.SlotListKey: "a,b"}
		return r.newRequest(owner, req)
	}
	r.close("ops", prefix+"listed", "a", "a", "b")
	r.hold(listed("l1"))
	r.wait(listed("l2"))
}

func (r *recorder) fillStandbys(name string) {
	r.hold(r.newRequest("leader", names(name)))
	r.wait(r.newRequest("spare", &pb.AcquireRequest{Names: []string{name}, Standby: true}))
	r.wait(r.newRequest("ordinary", names(name)))
}

// grantUnclaimed grants a lock to a disconnected waiter with the owner "away", and returns its request.
func (r *recorder) grantUnclaimed(name string) *pb.AcquireRequest {
	first := r.hold(r.newRequest("first", names(name)))
	away := r.newRequest("away", names(name))
	r.waitDisconnected(away)
	r.wait(r.newRequest("next", names(name)))
	r.release(first)
	return away
}

// fillClaims creates a grant that a retry claims, and one that the leader abandons after 30 seconds.
func (r *recorder) fillClaims(prefix string) {
	retry := proto.CloneOf(r.grantUnclaimed(prefix + "retried"))
	retry.Attempt++
	r.hold(retry)

	r.grantUnclaimed(prefix + "abandoned")
	r.await("the abandonment", func() bool { return r.lock(prefix + "abandoned").GetHolders()[0].GetOwner() == "next" })
}

// fillLosses creates a lease that has acquired a lock since its last loss, and one that has not.
func (r *recorder) fillLosses(prefix string) {
	for _, owner := range []string{"replaced", "unreplaced"} {
		name := prefix + owner
		lease, err := r.leases.Grant(r.ctx, &pb.GrantRequest{Ttl: durationpb.New(ttl), Owner: owner})
		r.check(err)
		r.hold(&pb.AcquireRequest{Names: []string{name}, LeaseId: lease.GetLeaseId(), RequestId: 1})
		_, err = r.locks.ForceRelease(r.ctx, &pb.ForceReleaseRequest{Name: name, By: "ops", Reason: "hung", IfHeld: true})
		r.check(err)
		if owner == "replaced" {
			r.hold(&pb.AcquireRequest{Names: []string{name}, LeaseId: lease.GetLeaseId(), RequestId: 2})
		}
	}
}

// fillShortLived creates the state that lasts only 30 seconds: an unclaimed grant, and a lease whose end is postponed.
func (r *recorder) fillShortLived() {
	if r.level < featurelevel.Closures {
		return
	}
	r.grantUnclaimed("unclaimed")

	h := r.hold(r.newRequest("ending", names("postponed")))
	r.wait(r.newRequest("next", names("postponed")))
	_, err := r.leases.Revoke(r.ctx, &pb.RevokeRequest{LeaseId: h.GetLeaseId(), By: "ops", Postpone: true})
	r.check(err)
}

func (r *recorder) fillStackedClosures(prefix string) {
	for _, by := range []string{"dana", "erik", "fay", "dana"} { // dana's second closure replaces her first
		r.close(by, prefix+"lock", "")
		r.close(by, prefix+"slot", "a", "a", "b")
		r.close(by, prefix+"opened", "")
	}
	r.wait(r.newRequest("frozen", names(prefix+"lock")))
	r.wait(r.newRequest("frozen", slots(prefix+"slot", "a")))
	r.wait(r.newRequest("thawed", names(prefix+"opened")))
	r.open(&pb.OpenRequest{Name: prefix + "lock", By: "erik", Own: true})
	r.open(&pb.OpenRequest{Name: prefix + "slot", Slot: "a", By: "fay"})
	r.open(&pb.OpenRequest{Name: prefix + "opened", By: "ops", All: true})

}

func slots(name string, list ...string) *pb.AcquireRequest {
	return &pb.AcquireRequest{Names: []string{name}, Slots: list}
}

func (r *recorder) fillPools(prefix string) {
	phones := prefix + "phones"
	first := r.hold(r.newRequest("j1", slots(phones, "pixel", "iphone", "galaxy")))
	r.hold(r.newRequest("j2", slots(phones, "Pixel", "iPhone"))) // differs only in case
	r.close("ops", phones, "galaxy")
	r.wait(r.newRequest("j3", slots(phones, "galaxy")))
	r.wait(r.newRequest("j4", slots(phones, "galaxy", "pixel")))
	r.wait(r.newRequest("j5", slots(phones, "iphone", "pixel")))
	r.hold(r.newRequest("j6", slots(phones, "nokia"))) // passes the waiters, which cannot use its slot
	r.release(first)                                   // j4 passes j3

	pair := func(owner string) *pb.AcquireRequest {
		req := slots(prefix+"gpus", "g0", "g1", "g2")
		req.Permits = 2
		return r.newRequest(owner, req)
	}
	r.hold(pair("t1"))
	r.wait(pair("t2"))
	r.wait(r.newRequest("maintenance", names(prefix+"gpus")))
}

func (r *recorder) replacing(owner string, list ...string) *pb.AcquireRequest {
	req := names(list...)
	req.Replace = &pb.Replacement{Within: durationpb.New(ttl), By: owner, Reason: "newer version"}
	return r.newRequest(owner, req)
}

func (r *recorder) fillReplacements(prefix string) {
	r.hold(r.newRequest("v1", names(prefix+"recalling")))
	r.wait(r.newRequest("ordinary", names(prefix+"recalling")))
	r.wait(r.replacing("v2", prefix+"recalling"))
	r.wait(r.replacing("v3", prefix+"recalling", prefix+"second"))

	old := r.hold(r.newRequest("v1", names(prefix+"done")))
	r.wait(r.replacing("v2", prefix+"done"))
	r.wait(r.replacing("v3", prefix+"done"))
	r.release(old)                           // v3 overtakes v2
	r.wait(r.replacing("v1", prefix+"done")) // a replaced owner waits like any other

	r.hold(r.newRequest("v1", names(prefix+"frozen")))
	r.close("ops", prefix+"frozen", "")
	r.wait(r.replacing("v2", prefix+"frozen")) // recalls only once the lock opens

	// The server ends the hold of a client that keeps renewing past the recall's deadline.
	stuck := r.newRequest("stuck", names(prefix+"enforced"))
	stuck.Ttl = durationpb.New(3 * time.Second)
	leaseID := r.hold(stuck).GetLeaseId()
	impatient := r.replacing("v2", prefix+"enforced")
	impatient.Replace.Within = durationpb.New(time.Second)
	r.wait(impatient)
	r.await("the recall's deadline", func() bool {
		_, err := r.leases.KeepAlive(r.ctx, &pb.KeepAliveRequest{LeaseIds: []uint64{leaseID}, Recalls: true})
		r.check(err)
		return r.lock(prefix+"enforced").GetWaiterCount() == 0
	})
}

// fillKeptPlaces lets the leases of replacing waiters expire, and resumes one of their places.
func (r *recorder) fillKeptPlaces(prefix string) {
	expire := func(owner string, list ...string) uint64 {
		req := r.replacing(owner, list...)
		req.Ttl = durationpb.New(time.Second)
		r.waitDisconnected(req)
		r.await("the expiry", func() bool { return r.lock(list[0]).GetWaiterCount() == 0 })
		return req.GetRequestId()
	}
	r.close("ops", prefix+"closed", "")
	expire("v1", prefix+"closed", prefix+"other")
	suspended := expire("v2", prefix+"closed")
	r.wait(r.replacing("v3", prefix+"closed"))
	resumed := r.replacing("v2", prefix+"closed")
	resumed.Replace.ResumesRequestId = suspended
	r.wait(resumed)

	r.hold(r.newRequest("v1", names(prefix+"held")))
	expire("v2", prefix+"held")
}
