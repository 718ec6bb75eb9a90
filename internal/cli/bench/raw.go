package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
)

type multiplexClient interface {
	Send(*pb.MultiplexRequest) error
	Recv() (*pb.MultiplexResponse, error)
}

// streams opens one raw stream per connection. They close when ctx is done.
func (b *bench) streams(ctx context.Context) ([]multiplexClient, error) {
	opts, err := b.accessOptions(ctx)
	if err != nil {
		return nil, err
	}
	conns, err := b.connect(ctx, b.Endpoint, opts...)
	if err != nil {
		return nil, err
	}
	streams := make([]multiplexClient, len(conns))
	for i, conn := range conns {
		streams[i], err = b.stream(ctx, conn)
		if err != nil {
			return nil, err
		}
	}
	return streams, nil
}

// stream opens a stream on the leader, or its imitation on a follower.
func (b *bench) stream(ctx context.Context, conn *grpc.ClientConn) (multiplexClient, error) {
	status, err := pb.NewClusterServiceClient(conn).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return nil, err
	}
	if status.GetLeader() == status.GetNodeId() {
		return pb.NewStreamServiceClient(conn).Multiplex(ctx, grpc.ForceCodecV2(wire.Codec{CodecV2: wire.Proto})) // like the client
	}
	s := newForwardedStream(ctx, conn)
	if b.Mode == Expiry {
		go s.watchLosses(b.prefix())
	}
	return s, nil
}

// share divides n evenly among the connections and returns one connection's part.
func (b *bench) share(n, connection int) int {
	return n/b.Connections + min(1, max(0, n%b.Connections-connection))
}

// failureError converts a failure response to an error.
func failureError(f *pb.Failure) error { return errors.New(f.GetMessage()) }

// pipelined keeps Pipeline operations outstanding. Each response triggers the next operation
// on its lock, and the operations triggered by one message are sent in one message.
func (b *bench) pipelined(ctx context.Context) ([]Result, error) {
	streams, err := b.streams(ctx)
	if err != nil {
		return nil, err
	}
	r, err := b.measure(ctx, "acquire+release, pipelined", len(streams), func(w *worker) error { return b.pipe(w, streams[w.index]) })
	r.Workers = b.Pipeline
	return []Result{r}, err
}

// pipe drives one stream with its share of the locks until the worker is stopped,
// and then releases the locks that it holds.
func (b *bench) pipe(w *worker, rpc multiplexClient) error {
	connection, depth := w.index, b.share(b.Pipeline, w.index)
	// Each lock has one operation in flight at a time, and Send does not retain the message,
	// so the operations are allocated once and reused.
	type slot struct {
		sentAt           time.Time
		acquire, release *pb.Operation
		acquired         *pb.AcquireRequest
		released         *pb.ReleaseRequest
	}
	slots := make([]slot, depth)
	ttl := durationpb.New(time.Minute)
	owner := fmt.Sprint("bench ", connection)
	acquire := func(s *slot, now time.Time) *pb.Operation {
		s.sentAt = now
		s.acquired.RequestId = uniqueID()
		return s.acquire
	}
	var out []*pb.Operation
	now := time.Now()
	for i := range slots {
		s, name := &slots[i], b.name(connection*1_000_000+i)
		s.acquired = &pb.AcquireRequest{Names: []string{name}, Ttl: ttl, Owner: owner, WaitForever: true, Attempt: 1}
		s.released = &pb.ReleaseRequest{Name: name}
		s.acquire = &pb.Operation{Id: uint64(i + 1), Call: &pb.Operation_Acquire{Acquire: s.acquired}}
		s.release = &pb.Operation{Id: uint64(i + 1), Call: &pb.Operation_Release{Release: s.released}}
		out = append(out, acquire(s, now))
	}
	open := depth
	for {
		if len(out) > 0 {
			if err := rpc.Send(&pb.MultiplexRequest{Operations: out}); err != nil {
				return err
			}
		}
		if open == 0 {
			return nil
		}
		msg, err := rpc.Recv()
		if err != nil {
			return err
		}
		out = out[:0]
		now := time.Now()
		released := 0
		for _, a := range msg.GetAnswers() {
			s := &slots[a.GetId()-1]
			switch r := a.GetResult().(type) {
			case *pb.Answer_Acquire:
				g := r.Acquire.GetHold()
				s.released.LeaseId, s.released.Token = g.GetLeaseId(), g.GetToken()
				out = append(out, s.release)
			case *pb.Answer_Release:
				released++
				w.record(now.Sub(s.sentAt))
				if w.stop.Load() {
					open--
				} else {
					out = append(out, acquire(s, now))
				}
			case *pb.Answer_Failure:
				return failureError(r.Failure)
			}
		}
		w.count.Add(int64(released))
	}
}

// leaseSet holds the leases of one stream.
type leaseSet struct {
	rpc       multiplexClient
	ids       []uint64
	requested []time.Time
	granted   []time.Time
}

// createLeases creates b.Leases leases with one lock each, in messages of 500.
func (b *bench) createLeases(ctx context.Context, streams []multiplexClient, ttl func(i int) time.Duration) ([]*leaseSet, error) {
	sets := make([]*leaseSet, len(streams))
	p := startPool(len(streams), func(w *worker) error {
		n := b.share(b.Leases, w.index)
		s := &leaseSet{rpc: streams[w.index], ids: make([]uint64, n), requested: make([]time.Time, n), granted: make([]time.Time, n)}
		sets[w.index] = s
		renewed := time.Now()
		for from := 0; from < n; from += 500 {
			to := min(from+500, n)
			if err := b.acquireRange(w, s, from, to, ttl); err != nil {
				return err
			}
			// The first leases must live until the last one is created.
			if b.Mode == KeepAlive && time.Since(renewed) > b.Every/4 {
				renewed = time.Now()
				for ids := range slices.Chunk(s.ids[:to], 10_000) {
					if _, err := s.renew(1, ids); err != nil {
						return err
					}
				}
			}
		}
		return nil
	})
	_, err := b.finish(p, "", b.watch(ctx, p, "creating leases", time.Hour))
	return sets, err
}

// acquireRange creates the leases s.ids[from:to] with one message.
func (b *bench) acquireRange(w *worker, s *leaseSet, from, to int, ttl func(int) time.Duration) error {
	msg := &pb.MultiplexRequest{}
	now := time.Now()
	for i := from; i < to; i++ {
		s.requested[i] = now
		msg.Operations = append(msg.Operations, &pb.Operation{Id: uint64(i + 1), Call: &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{
			Names: []string{b.name(w.index*10_000_000 + i)}, Ttl: durationpb.New(ttl(i)), Owner: "bench",
			RequestId: uniqueID(), Attempt: 1,
		}}})
	}
	if err := s.rpc.Send(msg); err != nil {
		return err
	}
	for n := from; n < to; {
		in, err := s.rpc.Recv()
		if err != nil {
			return err
		}
		now := time.Now()
		for _, a := range in.GetAnswers() {
			if f := a.GetFailure(); f != nil {
				return failureError(f)
			}
			i := a.GetId() - 1
			s.ids[i], s.granted[i] = a.GetAcquire().GetHold().GetLeaseId(), now
			n++
			w.count.Add(1)
		}
	}
	return nil
}

// keepAlive renews each lease at intervals of b.Every, batching the leases that are due
// together. Meanwhile, one client acquires and releases a lock.
func (b *bench) keepAlive(ctx context.Context) ([]Result, error) {
	streams, err := b.streams(ctx)
	if err != nil {
		return nil, err
	}
	b.forceGC(ctx)
	empty := b.serverUsage(ctx)
	sets, err := b.createLeases(ctx, streams, func(int) time.Duration { return b.TTL })
	if err != nil {
		return nil, err
	}
	var lost atomic.Int64
	probe := startPool(1, func(w *worker) error { return b.probe(ctx, w) }) // too few grants to affect the renewals
	r, err := b.measure(ctx, "renewals", len(sets), func(w *worker) error { return sets[w.index].renewEvery(w, b.Every, &lost) })
	probed, err := b.finish(probe, "acquire+release beside it", err)
	if err != nil {
		return nil, err
	}
	if lost.Load() > 0 {
		return nil, fmt.Errorf("%d leases expired despite being renewed", lost.Load())
	}
	r.What = fmt.Sprintf("renewals of %d leases", b.Leases)
	probed.Workers, probed.Connections = 1, 1
	if empty.known && r.end.known {
		r.ServerResidentBytesPerLease = (r.end.resident - empty.resident) / float64(b.Leases)
	}
	b.forceGC(ctx)
	r.ServerHeapBytesPerLease = heapPerItem(b.Leases, empty, r.end, b.serverUsage(ctx))
	return []Result{r, probed}, nil
}

// probe acquires and releases a lock, five times a second.
func (b *bench) probe(ctx context.Context, w *worker) error {
	c, err := b.newClient()
	if err != nil {
		return err
	}
	defer c.Close()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for !w.stop.Load() {
		at := time.Now()
		lock, err := c.Acquire(ctx, b.name(-2))
		if err != nil {
			return err
		}
		w.record(time.Since(at))
		w.count.Add(1)
		if err := lock.Release(ctx); err != nil {
			return err
		}
		<-tick.C
	}
	return nil
}

// renewEvery renews each lease once per interval. It sends one message every 100 ms with the
// leases that are due.
func (s *leaseSet) renewEvery(w *worker, every time.Duration, lost *atomic.Int64) error {
	const beat = 100 * time.Millisecond
	tick := time.NewTicker(beat)
	defer tick.Stop()
	per := max(int(int64(len(s.ids))*int64(beat)/int64(every)), 1)
	for at, id := 0, uint64(1); !w.stop.Load(); id++ {
		ids := make([]uint64, 0, per)
		for range min(per, len(s.ids)) {
			ids = append(ids, s.ids[at])
			at = (at + 1) % len(s.ids)
		}
		if len(ids) == 0 {
			return nil
		}
		sentAt := time.Now()
		gone, err := s.renew(id, ids)
		if err != nil {
			return err
		}
		w.record(time.Since(sentAt))
		lost.Add(gone)
		w.count.Add(int64(len(ids)))
		<-tick.C
	}
	return nil
}

// renew renews leases in one message and returns how many could not be renewed.
func (s *leaseSet) renew(id uint64, ids []uint64) (gone int64, err error) {
	if err := s.rpc.Send(&pb.MultiplexRequest{Operations: []*pb.Operation{
		{Id: id, Call: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAliveRequest{LeaseIds: ids}}},
	}}); err != nil {
		return 0, err
	}
	for {
		in, err := s.rpc.Recv()
		if err != nil {
			return 0, err
		}
		for _, a := range in.GetAnswers() {
			if f := a.GetFailure(); f != nil {
				return 0, failureError(f)
			}
			for _, r := range a.GetKeepAlive().GetResults() {
				if r.GetProblem() != nil {
					gone++
				}
			}
			return gone, nil
		}
	}
}

// expiry creates leases with TTLs of 2 to 5 s and lets them expire. The lag is the time from
// receiving the grant to receiving the loss notification, minus the TTL.
func (b *bench) expiry(ctx context.Context) ([]Result, error) {
	streams, err := b.streams(ctx)
	if err != nil {
		return nil, err
	}
	// createLeases discards the losses that arrive while it runs, so the TTLs are
	// extended by how long it may take.
	stretch := time.Duration(b.Leases/20_000) * time.Second
	ttls := make([]time.Duration, b.Leases/b.Connections+1)
	for i := range ttls {
		ttls[i] = stretch + 2*time.Second + rand.N(3*time.Second)
	}
	before := b.serverUsage(ctx)
	begin := time.Now()
	sets, err := b.createLeases(ctx, streams, func(i int) time.Duration { return ttls[i] })
	if err != nil {
		return nil, err
	}
	var early atomic.Int64
	p := startPool(len(sets), func(w *worker) error { return sets[w.index].awaitExpiry(w, ttls, &early) })
	err = b.watch(ctx, p, "expiries", stretch+5*time.Second+time.Minute)
	if left := int64(b.Leases) - p.total(); err == nil && left > 0 {
		err = fmt.Errorf("%d of %d leases did not expire", left, b.Leases)
	}
	p.begin = begin // the rate includes the creation of the leases
	r, err := b.finish(p, fmt.Sprintf("lag of %d expiries", b.Leases), err)
	r.Early = early.Load()
	r.setUsage(before, b.serverUsage(ctx))
	return []Result{r}, err
}

// awaitExpiry records how late the loss of each lease arrives, and counts those that
// arrive early.
func (s *leaseSet) awaitExpiry(w *worker, ttls []time.Duration, early *atomic.Int64) error {
	pending := make(map[uint64]int, len(s.ids))
	for i, id := range s.ids {
		pending[id] = i
	}
	for len(pending) > 0 {
		in, err := s.rpc.Recv()
		if err != nil {
			return err
		}
		now := time.Now()
		for _, l := range in.GetLosses() {
			i, ok := pending[l.GetLeaseId()]
			if !ok || l.GetToken() != 0 {
				continue
			}
			delete(pending, l.GetLeaseId())
			if now.Sub(s.requested[i]) < ttls[i] {
				early.Add(1)
			}
			w.record(now.Sub(s.granted[i]) - ttls[i])
			w.count.Add(1)
		}
	}
	return nil
}
