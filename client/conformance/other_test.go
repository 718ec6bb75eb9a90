//go:build unix

package conformance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/division"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// otherClient plays all other clients. It makes unary calls directly to the server.
type otherClient struct {
	ctx    context.Context
	locks  pb.LockServiceClient
	leases pb.LeaseServiceClient
	group  sync.WaitGroup

	revision atomic.Uint64 // of the latest get
	members  sync.Map      // by owner: the function that stops renewing its lease
}

func newOtherClient(t testing.TB, conn *grpc.ClientConn) *otherClient {
	ctx, cancel := context.WithCancel(context.Background())
	o := &otherClient{ctx: ctx, locks: pb.NewLockServiceClient(conn), leases: pb.NewLeaseServiceClient(conn)}
	t.Cleanup(func() {
		cancel()
		o.group.Wait()
	})
	return o
}

func (o *otherClient) begin(do string, args answer) <-chan answer {
	done := make(chan answer, 1)
	o.group.Go(func() {
		a, err := o.do(do, args)
		if err != nil {
			a = answer{"error": err.Error()}
		}
		done <- a
	})
	return done
}

func (o *otherClient) do(do string, args answer) (answer, error) {
	name, _ := args["name"].(string)
	owner, _ := args["owner"].(string)
	if do == "acquire" {
		return o.acquire(name, owner, args)
	}
	if do == "revoke" && name == "" {
		return answer{}, o.revokeAll()
	}
	switch do {
	case "outcome":
		return o.outcome(name)
	case "close":
		return answer{}, o.close(name, args)
	case "open":
		_, err := o.locks.Open(o.ctx, &pb.OpenRequest{Name: name, Slot: slotOf(args), All: true})
		return answer{}, err
	case "join":
		return answer{}, o.join(division.Group(name), owner, args["items"].(string), args["wants"].(string))
	case "crash":
		stopRenewing, _ := o.members.Load(name)
		stopRenewing.(context.CancelFunc)()
		return answer{}, nil
	}
	return o.useLock(do, name, args)
}

// acquire waits for a lock, under an implicit lease that lasts longer than the scenario.
func (o *otherClient) acquire(name, owner string, args answer) (answer, error) {
	req := &pb.AcquireRequest{Names: []string{name}, Owner: cmp.Or(owner, "other"), Ttl: durationpb.New(time.Hour), WaitForever: true}
	if limit, ok := args["limit"].(float64); ok {
		req.Mode, req.Limit = pb.Mode_MODE_SHARED, uint32(limit)
	}
	if slots, ok := args["slots"].(string); ok {
		req.Slots = strings.Split(slots, ",")
	}
	if within, ok := args["replace"].(float64); ok {
		req.Replace = &pb.Replacement{Within: durationpb.New(seconds(within))}
	}
	_, err := o.locks.Acquire(o.ctx, req)
	for _, detail := range status.Convert(err).Details() {
		if problem, ok := detail.(*pb.Problem); ok && problem.GetCause() == pb.EndCause_END_CAUSE_REPLACED {
			return answer{"error": "replaced", "by": problem.GetBy()}, nil
		}
	}
	return answer{}, err
}

// close closes a lock or a slot for longer than the scenario lasts.
func (o *otherClient) close(name string, args answer) error {
	by, _ := args["by"].(string)
	reason, _ := args["reason"].(string)
	_, err := o.locks.Close(o.ctx, &pb.CloseRequest{Name: name, Slot: slotOf(args), Duration: durationpb.New(time.Hour), By: by, Reason: reason})
	return err
}

// slotOf returns a command's slot, or "" for the whole lock.
func slotOf(args answer) string {
	if slot, ok := args["slot"]; ok {
		return fmt.Sprint(slot)
	}
	return ""
}

// useLock executes a command that depends on a lock's state.
func (o *otherClient) useLock(do, name string, args answer) (answer, error) {
	by, _ := args["by"].(string)
	resp, err := o.locks.Get(o.ctx, &pb.GetRequest{Name: name})
	if err != nil {
		return nil, err
	}
	lock := resp.GetLock()
	if do == "get" {
		o.revision.Store(resp.GetRevision())
		a := answer{"holders": float64(lock.GetHolderCount()), "waiters": float64(lock.GetWaiterCount()), "delay": lock.GetDelayRemaining().AsDuration().Seconds()}
		a["revision"] = float64(resp.GetRevision())
		ordinary := func(w *pb.Waiter) bool { return !w.GetReplacing() }
		a["replacing"] = float64(len(slices.DeleteFunc(lock.GetWaiters(), ordinary)))
		for _, h := range lock.GetHolders() {
			a["owner"], a["value"] = h.GetOwner(), h.GetMetadata()["value"]
			a["replaced"], a["failing"] = h.GetMetadata()["replaced"], typeName(h.GetMetadata()[division.FailingKey])
			a["progress"] = h.GetMetadata()["progress"]
			a["entries"] = float64(len(h.GetMetadata()))
			a["metadata_revision"] = float64(h.GetMetadataRevision())
			a["recalled"] = h.GetRecall() != nil
			a["slots_"+h.GetOwner()] = slotList(h.GetSlots())
			a["slot_names_"+h.GetOwner()] = strings.Join(h.GetSlotNames(), ",")
		}
		return a, nil
	}
	if do == "force-release" { // it may have only a minimum hold time to clear
		_, err = o.locks.ForceRelease(o.ctx, &pb.ForceReleaseRequest{Name: name, By: by})
		return answer{}, err
	}
	if len(lock.GetHolders()) == 0 {
		return nil, fmt.Errorf("%s is not held", name)
	}
	holder := lock.GetHolders()[0]
	to, _ := args["to"].(uint64)
	switch do {
	case "release":
		_, err = o.locks.Release(o.ctx, &pb.ReleaseRequest{Name: name, Token: holder.GetToken(), ToLeaseId: to})
	case "recall":
		within, _ := args["within"].(float64)
		_, err = o.locks.Recall(o.ctx, &pb.RecallRequest{Name: name, By: by, Within: durationpb.New(seconds(within)), ToLeaseId: to})
	case "revoke": // revokes the holder's lease
		_, err = o.leases.Revoke(o.ctx, &pb.RevokeRequest{LeaseId: holder.GetLeaseId(), By: by})
	case "overflow":
		err = o.overflow(holder.GetLeaseId())
	default:
		err = fmt.Errorf("other %s: no such command", do)
	}
	return answer{}, err
}

// outcome returns the outcome of the first hold on a lock that ends after the latest get.
func (o *otherClient) outcome(name string) (answer, error) {
	ctx, cancel := context.WithCancel(o.ctx)
	defer cancel()
	events, err := o.locks.Watch(ctx, &pb.WatchRequest{Prefix: name, FromRevision: o.revision.Load() + 1})
	for err == nil {
		var resp *pb.WatchResponse
		resp, err = events.Recv()
		i := slices.IndexFunc(resp.GetEvents(), func(e *pb.Event) bool { return e.GetKind() == pb.Event_KIND_ENDED })
		if i < 0 {
			continue
		}
		outcome := resp.GetEvents()[i].GetOutcome()
		a := answer{"outcome": "failed", "type": typeName(outcome.GetDetail())}
		a["cause"] = strings.ToLower(strings.TrimPrefix(resp.GetEvents()[i].GetCause().String(), "END_CAUSE_"))
		a["ending"] = outcome.GetDetail()
		if outcome == nil {
			a["outcome"] = "none"
			a["ending"] = a["cause"]
		} else if outcome.GetSucceeded() {
			a["outcome"] = "succeeded"
		}
		return a, nil
	}
	return nil, err
}

// typeName returns an error's type without a package or an outer class.
func typeName(qualified string) string { return qualified[strings.LastIndexAny(qualified, ".$")+1:] }

// memberTTL is how long a member's lease outlasts its crash.
const memberTTL = 3 * time.Second

// join adds a plain lease to a group, and queues it for one item. Unlike a worker, it never yields that.
func (o *otherClient) join(group division.Group, owner, items, wanted string) error {
	granted, err := o.leases.Grant(o.ctx, &pb.GrantRequest{Owner: owner, Ttl: durationpb.New(memberTTL)})
	if err != nil {
		return err
	}
	lease := granted.GetLeaseId()
	alive, crash := context.WithCancel(o.ctx)
	o.members.Store(owner, crash)
	o.group.Go(func() {
		for ; alive.Err() == nil; time.Sleep(memberTTL / 20) {
			o.leases.KeepAlive(alive, &pb.KeepAliveRequest{LeaseIds: []uint64{lease}})
		}
	})
	membership := group.MemberLock(lease, division.NewList(strings.Split(items, ",")))
	if _, err := o.locks.Acquire(o.ctx, &pb.AcquireRequest{Names: []string{membership}, LeaseId: lease}); err != nil {
		return err
	}
	o.group.Go(func() {
		o.locks.Acquire(o.ctx, &pb.AcquireRequest{Names: []string{group.ItemLock(wanted)}, LeaseId: lease, WaitForever: true})
	})
	return nil
}

// listedLosses is how many losses a renewal lists.
const listedLosses = 64

// overflow makes a lease lose more holds than a renewal lists, all in one step.
func (o *otherClient) overflow(lease uint64) error {
	errs := make([]error, listedLosses+1)
	var group sync.WaitGroup
	for i := range errs {
		group.Go(func() {
			_, errs[i] = o.locks.Acquire(o.ctx, &pb.AcquireRequest{Names: []string{"overflow"}, LeaseId: lease, Mode: pb.Mode_MODE_SHARED})
		})
	}
	group.Wait()
	_, err := o.locks.ForceRelease(o.ctx, &pb.ForceReleaseRequest{Name: "overflow"})
	return cmp.Or(append(errs, err)...)
}

// clientLeases returns the leases of the client under test.
func (o *otherClient) clientLeases() ([]*pb.Lease, error) {
	resp, err := o.leases.List(o.ctx, &pb.ListLeasesRequest{})
	return slices.DeleteFunc(resp.GetLeases(), func(l *pb.Lease) bool { return l.GetOwner() != "client" }), err
}

// revokeAll revokes the leases of the client under test.
func (o *otherClient) revokeAll() error {
	leases, err := o.clientLeases()
	for _, l := range leases {
		_, failed := o.leases.Revoke(o.ctx, &pb.RevokeRequest{LeaseId: l.GetLeaseId()})
		err = cmp.Or(err, failed)
	}
	return err
}

// slotList formats slots as in a response, such as 0,2.
func slotList[T int | uint32](slots []T) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(slots), "[]"), " ", ",")
}

// waiter returns the lease under which an owner waits for a lock.
func (o *otherClient) waiter(name, owner string) (uint64, error) {
	resp, err := o.locks.Get(o.ctx, &pb.GetRequest{Name: name})
	for _, w := range resp.GetLock().GetWaiters() {
		if w.GetOwner() == owner {
			return w.GetLeaseId(), nil
		}
	}
	return 0, cmp.Or(err, fmt.Errorf("%s does not wait for %s", owner, name))
}
