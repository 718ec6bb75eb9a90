package bulk_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/cli/bulk"
)

const batch = 512

// scene is a server with victims, whose leases the command selects. The server's clock stands still, so no postponement ends by itself.
type scene struct {
	*testing.T
	server             *clienttest.Server
	victim, bystander  *client.Client
	victimGrants       atomic.Int64
	bystanders, served atomic.Int64
	waiters            sync.WaitGroup
}

// play runs a story, after which no victim may have been granted a lock that it waited for, and every bystander must have its lock.
func play(t *testing.T, story func(*scene)) {
	synctest.Test(t, func(t *testing.T) {
		server := clienttest.StartInBubble(t)
		s := &scene{T: t, server: server, victim: server.Client(t, client.WithOwner("victim")), bystander: server.Client(t, client.WithOwner("bystander"))}
		t.Cleanup(s.waiters.Wait)
		go func() {
			for e, err := range s.bystander.Watch(t.Context(), "", 0) {
				if err != nil {
					return
				}
				if e.Kind == client.EventGranted && e.Owner == "victim" {
					s.victimGrants.Add(1)
				}
			}
		}()
		settle()
		story(s)
		settle()
		if n := s.victimGrants.Load(); n != 0 {
			t.Errorf("victims were granted %d locks, want none", n)
		}
		if got, want := s.served.Load(), s.bystanders.Load(); got != want {
			t.Errorf("%d bystanders have their lock, want %d", got, want)
		}
		for l, err := range s.bystander.Admin().LeasesOf(t.Context(), "victim", "") {
			t.Fatalf("lease %d remains (error: %v), want none", l.ID, err)
		}
	})
}

func settle() {
	time.Sleep(10 * time.Millisecond)
	synctest.Wait()
}

// lease returns a victim's lease that holds the named locks.
func (s *scene) lease(names ...string) *client.Lease {
	l, err := s.victim.Grant(s.Context(), time.Minute)
	if err != nil {
		s.Fatal(err)
	}
	for _, name := range names {
		if _, err := l.Acquire(s.Context(), name); err != nil {
			s.Fatal(err)
		}
		s.victimGrants.Add(-1)
	}
	return l
}

func (s *scene) queue(l *client.Lease, name string, opts ...client.LeaseAcquireOption) {
	s.waiters.Go(func() { _, _ = l.Acquire(s.Context(), name, opts...) }) // the watch counts its grant
	settle()
}

func (s *scene) queueBystander(name string, opts ...client.AcquireOption) {
	s.bystanders.Add(1)
	s.waiters.Go(func() {
		if _, err := s.bystander.Acquire(s.Context(), name, opts...); err == nil {
			s.served.Add(1)
		}
	})
	settle()
}

// ring creates leases that each hold one lock and wait for the next.
func (s *scene) ring(size int) {
	var leases []*client.Lease
	for i := range size {
		leases = append(leases, s.lease(fmt.Sprint("ring/", i)))
	}
	for i, l := range leases {
		s.queue(l, fmt.Sprint("ring/", (i+1)%size))
	}
}

// revoke runs the command. If interruptAfter is not 0, that many revocations reach the server, the next ones
// are lost in flight, and the command is interrupted.
func (s *scene) revoke(interruptAfter int64) (revoked int64) {
	ctx, interrupt := context.WithCancel(s.Context())
	defer interrupt()
	var calls atomic.Int64
	intercept := func(call context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		mayBeLost := interruptAfter > 0 && strings.HasSuffix(method, "/Revoke") && ctx.Err() == nil
		if mayBeLost && calls.Add(1) > interruptAfter {
			time.AfterFunc(time.Second, interrupt)
			<-call.Done()
			return call.Err()
		}
		return invoke(call, method, req, reply, cc, opts...)
	}
	c := s.server.Client(s, client.WithUnary(), client.WithDialOptions(grpc.WithChainUnaryInterceptor(intercept)))
	b := bulk.Revocation{Client: c, Timeout: 5 * time.Second}
	var want error
	if interruptAfter > 0 {
		want = context.Canceled
	}
	if err := b.Run(ctx, c.Admin().LeasesOf(ctx, "victim", ""), math.MaxUint64); !errors.Is(err, want) {
		s.Fatalf("Run returned %v, want %v", err, want)
	}
	settle()
	return b.Revoked.Load()
}

func TestLongQueue(t *testing.T) {
	play(t, func(s *scene) {
		s.lease("job")
		for i := range batch + 50 {
			if i == batch/2 {
				s.queueBystander("job")
			}
			s.queue(s.lease(), "job")
		}
		if got := s.revoke(0); got != batch+51 {
			s.Errorf("revoked %d leases, want %d", got, batch+51)
		}
	})
}

func TestRing(t *testing.T) {
	play(t, func(s *scene) {
		s.ring(20)
		s.queueBystander("ring/0")
		s.revoke(0)
	})
}

// A program revokes its lease once it has lost it. That must not free its locks before the first pass has reached the others.
func TestVictimsCleanUp(t *testing.T) {
	play(t, func(s *scene) {
		s.ring(5)
		s.queueBystander("ring/0")
		turn := make(chan struct{}, 1)
		intercept := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			turn <- struct{}{}
			defer func() { <-turn }()
			err := invoke(ctx, method, req, reply, cc, opts...)
			if r, ok := req.(interface{ GetLeaseId() uint64 }); ok && err == nil {
				return errors.Join(s.victim.Admin().RevokeOwn(ctx, r.GetLeaseId()), s.victim.Admin().RevokeLease(ctx, r.GetLeaseId(), client.RevokeRequest{By: "ops"}))
			}
			return err
		}
		c := s.server.Client(s, client.WithUnary(), client.WithDialOptions(grpc.WithChainUnaryInterceptor(intercept)))
		b := bulk.Revocation{Client: c, Request: client.RevokeRequest{By: "ops"}, Timeout: 5 * time.Second}
		if err := b.Run(s.Context(), c.Admin().LeasesOf(s.Context(), "victim", ""), math.MaxUint64); err != nil {
			s.Fatal(err)
		}
	})
}

// The readers hold a lock too, so the command reaches them after the writer.
func TestWriterAheadOfReaders(t *testing.T) {
	play(t, func(s *scene) {
		s.queueBystander("table", client.Shared())
		s.queue(s.lease(), "table")
		for i := range 5 {
			s.queue(s.lease(fmt.Sprint("row/", i)), "table", client.Shared())
		}
		s.queueBystander("table", client.Shared())
		s.revoke(0)
	})
}

func TestInterruptFreesRevokedLeases(t *testing.T) {
	play(t, func(s *scene) {
		const size = 2*batch + 50
		for i := range size {
			s.lease(fmt.Sprint("job/", i))
		}
		s.queue(s.lease(), "job/0")
		s.queueBystander("job/0")
		first := s.revoke(10)
		locks, _, err := s.bystander.ListAll(s.Context(), "job/")
		if err != nil {
			s.Fatal(err)
		}
		left := size + 1 - first
		if left == 0 || int64(len(locks)) != left+1 || s.served.Load() != 1 {
			s.Errorf("%d leases and %d locks remain, and %d bystanders hold one; want some leases, a lock each, and the bystander's", left, len(locks), s.served.Load())
		}
		if second := s.revoke(0); second != left {
			s.Errorf("the repeat revoked %d leases, want %d", second, left)
		}
	})
}

func TestInterruptWithCallsInFlight(t *testing.T) {
	play(t, func(s *scene) {
		s.ring(50)
		s.queueBystander("ring/0")
		s.revoke(25)
	})
}

func TestInterruptBeforeLastBatch(t *testing.T) {
	play(t, func(s *scene) {
		s.queueBystander("table", client.Shared())
		s.queue(s.lease(), "table")
		s.queue(s.lease(), "table")
		s.queue(s.lease("row"), "table", client.Shared())
		s.revoke(1)
	})
}
