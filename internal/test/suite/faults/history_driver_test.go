//go:build full && linux

package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/kit/process"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// driver performs random operations one at a time, and records them in an oracle. No lease expires.
type driver struct {
	*process.Group
	rng        *rand.Rand
	record     oracle
	requests   uint64
	operations []period // when each change happened
}

// operate performs n operations.
func (d *driver) operate(n int) {
	for range n {
		holders, waiters := d.record.open("")
		if open := slices.Concat(holders, waiters); d.rng.IntN(14) < len(open) {
			d.end(pick(d.rng, open...))
		} else {
			d.acquire()
		}
	}
}

// timed runs an operation and returns its period.
func (d *driver) timed(operation func()) period {
	from := time.Now().UnixNano()
	operation()
	p := period{from, time.Now().UnixNano()}
	d.operations = append(d.operations, p)
	return p
}

// call repeats a call until a leader answers, and fails the test unless it succeeds or returns one
// of the allowed codes.
func (d *driver) call(send func(*grpc.ClientConn) error, allowed ...codes.Code) {
	d.T.Helper()
	var err error
	process.Await(d.T, "a response", func() bool {
		err = send(d.Leader().Connection())
		return status.Code(err) != codes.Unavailable
	})
	if err != nil && !slices.Contains(allowed, status.Code(err)) {
		d.T.Fatal(err)
	}
}

func (a *acquisition) nextAttempt() *pb.AcquireRequest {
	a.attempt++
	return &pb.AcquireRequest{Names: a.names, Mode: a.mode, Owner: a.owner, RequestId: a.request, Attempt: a.attempt, Ttl: durationpb.New(time.Hour), WaitForever: a.queued}
}

func (d *driver) acquire() {
	d.requests++
	a := &acquisition{request: d.requests, mode: pick(d.rng, pb.Mode_MODE_EXCLUSIVE, pb.Mode_MODE_SHARED, pb.Mode_MODE_SHARED)}
	a.owner = fmt.Sprint("owner", a.request, strings.Repeat(".", d.rng.IntN(100)))
	for _, i := range d.rng.Perm(4)[:pick(d.rng, 1, 1, 1, 2, 3)] {
		a.names = append(a.names, []string{"a", "a/b", "ab", "b"}[i])
	}
	switch {
	case d.record.admits(a):
		d.record.add(a, d.timed(func() { d.fetchHold(a) }))
	case d.rng.IntN(8) == 0: // a failed attempt leaves no entry
		d.fetchHold(a, codes.Aborted)
	default:
		a.queued = true
		d.record.add(a, d.timed(func() { d.queue(a) }))
	}
}

// fetchHold sends or repeats a request that does not have to wait, and notes its token.
func (d *driver) fetchHold(a *acquisition, allowed ...codes.Code) {
	d.call(func(conn *grpc.ClientConn) error {
		r, err := pb.NewLockServiceClient(conn).Acquire(d.T.Context(), a.nextAttempt())
		a.token, a.lease = r.GetHold().GetToken(), r.GetHold().GetLeaseId()
		return err
	}, allowed...)
}

// queue sends a request that has to wait. The wait outlasts the call, because it has an attempt number.
func (d *driver) queue(a *acquisition) {
	d.call(func(conn *grpc.ClientConn) error {
		ctx, cancel := context.WithCancel(d.T.Context())
		defer cancel()
		req, returned := a.nextAttempt(), make(chan error, 1)
		go func() {
			_, err := pb.NewLockServiceClient(conn).Acquire(ctx, req)
			returned <- err
		}()
		process.Await(d.T, "a waiter", func() bool {
			r, _ := pb.NewLeaseServiceClient(conn).KeepAlive(ctx, &pb.KeepAliveRequest{RequestIds: []uint64{a.request}})
			for _, found := range r.GetRequests() {
				a.lease = found.GetLeaseId()
			}
			return a.lease != 0 || len(returned) > 0
		})
		if a.lease != 0 {
			return nil
		}
		return cmp.Or(<-returned, errors.New("a request was granted that the oracle queues"))
	})
}

func (d *driver) end(a *acquisition) {
	ctx, way := d.T.Context(), d.rng.IntN(5)
	if a.token == 0 {
		way %= 2
	}
	a.cause = pb.EndCause_END_CAUSE_RELEASED
	send := func(conn *grpc.ClientConn) (err error) {
		switch locks := pb.NewLockServiceClient(conn); way {
		case 0:
			_, err = locks.Abandon(ctx, &pb.AbandonRequest{RequestId: a.request})
		case 1:
			a.cause, a.by = pb.EndCause_END_CAUSE_REVOKED, fmt.Sprint("revoker", a.request)
			_, err = pb.NewLeaseServiceClient(conn).Revoke(ctx, &pb.RevokeRequest{LeaseId: a.lease, By: a.by})
		case 2:
			a.cause, a.by = pb.EndCause_END_CAUSE_FORCE_RELEASED, fmt.Sprint("breaker", a.request)
			_, err = locks.ForceRelease(ctx, &pb.ForceReleaseRequest{Name: a.names[0], Token: a.token, By: a.by})
		default:
			_, err = locks.Release(ctx, &pb.ReleaseRequest{LeaseId: a.lease, Token: a.token})
		}
		return err
	}
	// A retry after a failover may find that the first attempt has succeeded.
	at := d.timed(func() { d.call(send, codes.FailedPrecondition, codes.NotFound) })
	for _, granted := range d.record.end(a, at) {
		d.fetchHold(granted)
	}
}
