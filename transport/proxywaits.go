package transport

import (
	"context"
	"maps"
	"math/bits"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// proxyWaits acts for clients that send no request ID, and whose requests this node
// has given one: it keeps their waits alive at the leader, and abandons those that
// have ended without an answer. Its goroutines end when there is nothing more to
// do, or the server stops.
type proxyWaits struct {
	f *forwarder

	mu     sync.Mutex
	waits  map[renewalGroup]map[uint64]struct{} // request ids
	ended  []settlement                         // to be abandoned, in order
	giving int                                  // goroutines that abandon
}

// renewalGroup identifies waits that are renewed together.
type renewalGroup struct {
	class     int // of their TTL
	principal string
}

type settlement struct {
	lease, request uint64
	principal      string
}

const (
	// mostSettled bounds the requests that are to be abandoned while no leader
	// answers. The place of any more ends with its TTL, as nobody renews it.
	mostSettled = 1 << 16
	settlers    = 32
)

// keep keeps a wait alive, until stop is called. A renewal that is on its way
// then does no harm: it gives the lease its full TTL from its receipt once more.
func (n *proxyWaits) keep(r *pb.AcquireRequest, principal string) (stop func()) {
	every := r.GetTtl().AsDuration() / 3 // often enough for a lease that nobody relies on yet
	if r.GetLeaseId() != 0 || every <= 0 || !r.GetWaitForever() && r.GetWait().AsDuration() <= every {
		return func() {}
	}
	id, with := r.GetRequestId(), renewalGroup{bits.Len64(uint64(every)) - 1, principal}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waits == nil {
		n.waits = make(map[renewalGroup]map[uint64]struct{})
	}
	ids := n.waits[with]
	if ids == nil {
		ids = make(map[uint64]struct{})
		n.waits[with] = ids
		n.f.background.Go(func() { n.renew(with) })
	}
	ids[id] = struct{}{}
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(ids, id)
	}
}

// renew renews waits together, as often as the shortest TTL among them needs,
// until there are none.
func (n *proxyWaits) renew(with renewalGroup) {
	every := time.Duration(1) << with.class
	next := time.NewTicker(every)
	defer next.Stop()
	for {
		select {
		case <-next.C:
		case <-n.f.stopping.Done():
			return
		}
		n.mu.Lock()
		ids := slices.Collect(maps.Keys(n.waits[with]))
		if len(ids) == 0 {
			delete(n.waits, with)
		}
		n.mu.Unlock()
		if len(ids) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(forwardedFor(n.f.stopping, with.principal), max(every, leastRenewal))
		for some := range slices.Chunk(ids, maxKeepAlive) {
			requests := make([]lease.RequestID, len(some))
			for i, id := range some {
				requests[i] = lease.RequestID(id)
			}
			n.f.atLeader(ctx, &lease.KeepAliveRequest{Caller: lease.Caller{Principal: with.principal}, Requests: requests}, func(conn grpc.ClientConnInterface) error {
				_, err := pb.NewLeaseServiceClient(conn).KeepAlive(ctx, &pb.KeepAliveRequest{RequestIds: some})
				return err
			}) // if one fails, the next one makes up for it
		}
		cancel()
	}
}

// leastRenewal is what a renewal may take at least, however short the TTL: a
// leader that is busy would otherwise work for answers that nobody awaits.
const leastRenewal = time.Second

// settle abandons a request, soon.
func (n *proxyWaits) settle(r *pb.AcquireRequest, principal string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.ended) >= mostSettled {
		return
	}
	n.ended = append(n.ended, settlement{r.GetLeaseId(), r.GetRequestId(), principal})
	if n.giving < settlers {
		n.giving++
		n.f.background.Go(n.abandon)
	}
}

// abandon abandons one request after the other, until there are none.
func (n *proxyWaits) abandon() {
	for {
		n.mu.Lock()
		if len(n.ended) == 0 {
			n.giving--
			if n.giving == 0 {
				n.ended = nil // gives the array back
			}
			n.mu.Unlock()
			return
		}
		s := n.ended[0]
		n.ended = n.ended[1:]
		n.mu.Unlock()
		if !n.f.settle(s.lease, s.request, s.principal) {
			n.mu.Lock()
			n.ended = nil // their places end with their TTLs
			n.mu.Unlock()
		}
	}
}
