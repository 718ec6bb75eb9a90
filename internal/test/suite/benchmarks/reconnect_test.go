//go:build linux

package benchmarks

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/kit/process"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// BenchmarkEverybodyReturns pauses a server with b.N leases, once for a third of the TTL and once
// for the full TTL. After each pause all clients reconnect simultaneously. No lease may be lost
// while its holder could still consider it valid. The benchmark reports another client's latency
// before the pauses and during the TTL after each.
func BenchmarkEverybodyReturns(b *testing.B) {
	ttl := 3 * time.Second
	if b.N >= 100_000 {
		ttl *= 10
	}
	srv := process.StartServer(b, "--data-dir", b.TempDir(), "--run-async")
	fleet := &fleet{address: srv.Address, ttl: ttl}
	var group sync.WaitGroup
	defer group.Wait()
	ctx, end := context.WithCancel(b.Context())
	defer end()
	connections := min(b.N, 100)
	for n := range connections {
		group.Go(func() { fleet.run(ctx, (b.N+n)/connections) })
	}
	for fleet.granted.Load() < int64(b.N) {
		time.Sleep(10 * time.Millisecond)
	}
	others := func(span time.Duration) []time.Duration {
		w := startProbe(srv, 1)
		time.Sleep(span)
		w.stop()
		_, took := w.split(nil)
		return took
	}
	reportSpans(b, "before", others(ttl))
	for name, away := range map[string]time.Duration{"third": ttl / 3, "ttl": ttl} {
		lost, granted := fleet.lost.Load(), fleet.granted.Load()
		srv.Signal(syscall.SIGSTOP)
		fleet.cut()
		time.Sleep(away)
		srv.Signal(syscall.SIGCONT)
		reportSpans(b, "after-"+name, others(ttl+ttl/3))
		b.ReportMetric(float64(fleet.granted.Load()-granted), "granted-anew-"+name)
		if n := fleet.lost.Load() - lost; n > 0 {
			b.Errorf("%d leases were lost before their deadline", n)
		}
	}
}

// fleet renews leases over many raw gRPC connections.
type fleet struct {
	address       string
	ttl           time.Duration
	granted, lost atomic.Int64

	mu    sync.Mutex
	conns map[*grpc.ClientConn]struct{}
}

// cut closes all connections.
func (f *fleet) cut() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for c := range f.conns {
		c.Close()
	}
	clear(f.conns)
}

// run keeps n leases alive until ctx is canceled.
func (f *fleet) run(ctx context.Context, n int) {
	ids, deadlines := make([]uint64, n), make([]time.Time, n)
	at := make(map[uint64]int, n)
	for ctx.Err() == nil {
		conn, err := grpc.NewClient("passthrough:///"+f.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			panic(err)
		}
		f.mu.Lock()
		if f.conns == nil {
			f.conns = make(map[*grpc.ClientConn]struct{})
		}
		f.conns[conn] = struct{}{}
		f.mu.Unlock()
		f.session(ctx, conn, ids, deadlines, at)
		conn.Close()
		select {
		case <-ctx.Done():
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// session renews all leases immediately, and then every third of the TTL.
func (f *fleet) session(ctx context.Context, conn *grpc.ClientConn, ids []uint64, deadlines []time.Time, at map[uint64]int) {
	rpc, err := pb.NewStreamServiceClient(conn).Multiplex(ctx)
	if err != nil {
		return
	}
	for {
		began := time.Now()
		for from := 0; from < len(ids); from += 1000 {
			chunk := ids[from:min(from+1000, len(ids))]
			msg := &pb.MultiplexRequest{}
			keep := &pb.KeepAliveRequest{}
			for i, id := range chunk {
				if id != 0 {
					keep.LeaseIds = append(keep.LeaseIds, id)
					continue
				}
				msg.Operations = append(msg.Operations, &pb.Operation{
					Id: uint64(from+i) + 2, Call: &pb.Operation_Grant{Grant: &pb.GrantRequest{Ttl: durationpb.New(f.ttl), Owner: "fleet"}},
				})
			}
			if len(keep.LeaseIds) > 0 {
				msg.Operations = append(msg.Operations, &pb.Operation{Id: 1, Call: &pb.Operation_KeepAlive{KeepAlive: keep}})
			}
			sent := time.Now()
			if rpc.Send(msg) != nil {
				return
			}
			for open := len(msg.Operations); open > 0; {
				answer, err := rpc.Recv()
				if err != nil {
					return
				}
				for _, a := range answer.GetAnswers() {
					open--
					if g := a.GetGrant(); g != nil {
						i := int(a.GetId() - 2)
						ids[i], deadlines[i] = g.GetLeaseId(), sent.Add(f.ttl)
						at[ids[i]] = i
						f.granted.Add(1)
					}
					for _, r := range a.GetKeepAlive().GetResults() {
						i := at[r.GetLeaseId()]
						if r.GetProblem() == nil {
							deadlines[i] = sent.Add(f.ttl)
							continue
						}
						if time.Now().Before(deadlines[i]) { // not the send time, because the renewal may have arrived late
							f.lost.Add(1)
						}
						delete(at, ids[i])
						ids[i] = 0
					}
				}
			}
		}
		if slices.Contains(ids, 0) {
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-rpc.Context().Done():
			return
		case <-time.After(f.ttl/3 - time.Since(began)):
		}
	}
}
