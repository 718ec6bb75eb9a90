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

// proxyWaits manages waits on behalf of clients that send no request ID, after this node has
// assigned one. It keeps the waits alive at the leader, and abandons those that end without a
// response. Its goroutines exit when they run out of work or the server stops.
type proxyWaits struct {
	f *forwarder

	mu         sync.Mutex
	waits      map[renewalGroup]map[uint64]struct{} // sets of request IDs
	ended      []endedRequest                       // to be abandoned, in order
	abandoners int                                  // goroutines running abandonLoop
}

// renewalGroup identifies waits that are renewed together.
type renewalGroup struct {
	class     int // log2 of the renewal interval in nanoseconds
	principal string
}

type endedRequest struct {
	lease, request uint64
	principal      string
}

const (
	// maxEnded limits the requests queued for abandonment while no leader responds. Any further
	// request loses its queue position when its TTL expires, because nothing renews it.
	maxEnded      = 1 << 16
	maxAbandoners = 32
)

// keepAlive renews a wait until stop is called. A renewal that is still in flight at that point
// is harmless: it only extends the lease by one more TTL from its arrival.
func (n *proxyWaits) keepAlive(r *pb.AcquireRequest, principal string) (stop func()) {
	every := r.GetTtl().AsDuration() / 3 // often enough for a lease that no client relies on yet
	if r.GetLeaseId() != 0 || every <= 0 || !r.GetWaitForever() && r.GetWait().AsDuration() <= every {
		return func() {}
	}
	id, group := r.GetRequestId(), renewalGroup{bits.Len64(uint64(every)) - 1, principal}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waits == nil {
		n.waits = make(map[renewalGroup]map[uint64]struct{})
	}
	ids := n.waits[group]
	if ids == nil {
		ids = make(map[uint64]struct{})
		n.waits[group] = ids
		n.f.background.Go(func() { n.renew(group) })
	}
	ids[id] = struct{}{}
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(ids, id)
	}
}

// renew renews a group of waits in batches, often enough for the shortest TTL in the group.
// It returns when the group is empty.
func (n *proxyWaits) renew(group renewalGroup) {
	every := time.Duration(1) << group.class
	next := time.NewTicker(every)
	defer next.Stop()
	for {
		select {
		case <-next.C:
		case <-n.f.stopping.Done():
			return
		}
		n.mu.Lock()
		ids := slices.Collect(maps.Keys(n.waits[group]))
		if len(ids) == 0 {
			delete(n.waits, group)
		}
		n.mu.Unlock()
		if len(ids) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(forwardedFor(n.f.stopping, group.principal), max(every, minRenewalTimeout))
		for batch := range slices.Chunk(ids, maxKeepAlive) {
			requests := make([]lease.RequestID, len(batch))
			for i, id := range batch {
				requests[i] = lease.RequestID(id)
			}
			n.f.atLeader(ctx, &lease.KeepAliveRequest{Caller: lease.Caller{Principal: group.principal}, Requests: requests}, func(conn grpc.ClientConnInterface) error {
				_, err := pb.NewLeaseServiceClient(conn).KeepAlive(ctx, &pb.KeepAliveRequest{RequestIds: batch})
				return err
			}) // the next renewal makes up for a failure
		}
		cancel()
	}
}

// minRenewalTimeout is the minimum timeout for a renewal, however short the TTL. Without it, a
// busy leader would spend its time on renewals that have already timed out.
const minRenewalTimeout = time.Second

// abandonLater queues a request to be abandoned in the background.
func (n *proxyWaits) abandonLater(r *pb.AcquireRequest, principal string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.ended) >= maxEnded {
		return
	}
	n.ended = append(n.ended, endedRequest{r.GetLeaseId(), r.GetRequestId(), principal})
	if n.abandoners < maxAbandoners {
		n.abandoners++
		n.f.background.Go(n.abandonLoop)
	}
}

// abandonLoop abandons queued requests one at a time until the queue is empty.
func (n *proxyWaits) abandonLoop() {
	for {
		n.mu.Lock()
		if len(n.ended) == 0 {
			n.abandoners--
			if n.abandoners == 0 {
				n.ended = nil // free the backing array
			}
			n.mu.Unlock()
			return
		}
		s := n.ended[0]
		n.ended = n.ended[1:]
		n.mu.Unlock()
		if !n.f.abandonWithRetry(s.lease, s.request, s.principal) {
			n.mu.Lock()
			n.ended = nil // their queue positions expire with their TTLs
			n.mu.Unlock()
		}
	}
}
