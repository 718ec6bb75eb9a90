package server

import (
	"context"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/internal/metrics"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// latest has the latest durations of something that one goroutine does. Others
// may read it at any time.
type latest struct {
	list  [1024]atomic.Int64
	count atomic.Uint64
}

func (l *latest) add(d time.Duration) {
	n := l.count.Load()
	l.list[n%uint64(len(l.list))].Store(int64(d))
	l.count.Store(n + 1)
}

// sorted returns them, the shortest first.
func (l *latest) sorted() []time.Duration {
	list := make([]time.Duration, min(l.count.Load(), uint64(len(l.list))))
	for i := range list {
		list[i] = time.Duration(l.list[i].Load())
	}
	slices.Sort(list)
	return list
}

// usage is how much is used of what has a bound.
func (s *Server) usage() []metrics.Limit {
	st, load, b := s.manager.Status(), s.transport.Load(), s.manager.Bounds()
	list := []metrics.Limit{
		{Of: "leases", Used: st.Leases, Most: b.MaxLeases}, {Of: "locks", Used: st.Locks, Most: b.MaxLocks},
		{Of: "waiters", Used: st.Waiters, Most: b.MaxWaiters}, {Of: "commands", Used: s.manager.Pending(), Most: b.MaxPending},
		{Of: "connections", Used: load.Connections, Most: s.mostConnections()}, {Of: "calls", Used: load.Calls, Most: s.cfg.MaxCalls},
	}
	if s.http.visits != nil {
		list = append(list, metrics.Limit{Of: "HTTP connections", Used: s.http.visits.CountBusy(), Most: s.files.http})
	}
	return list
}

// tellHealth answers an operator, with the digest after a log entry; 0 for the last.
func (s *Server) tellHealth(digestIndex uint64) *pb.HealthResponse {
	out := &pb.HealthResponse{NodeId: s.node().ID}
	used := s.usage()
	if open, err := os.ReadDir("/proc/self/fd"); err == nil { // Linux has it
		used = append(used, metrics.Limit{Of: "files", Used: len(open), Most: openFiles()})
	}
	for _, u := range used {
		out.Usage = append(out.Usage, &pb.Usage{Of: u.Of, Used: uint64(u.Used), Most: uint64(u.Most)})
	}
	if d := s.data.Load(); d != nil && d.Size > 0 {
		out.Disk = &pb.Disk{FreeBytes: d.Free, TotalBytes: d.Size}
		if took := s.syncs.sorted(); len(took) > 0 {
			out.Disk.Syncs = uint32(len(took))
			out.Disk.SyncMedian, out.Disk.SyncP99 = durationpb.New(took[len(took)/2]), durationpb.New(took[len(took)*99/100])
		}
	}
	if s.replica != nil {
		ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
		defer cancel()
		if err := s.replica.Writes(ctx); err != nil {
			out.DiskTrouble = err.Error()
		}
	}
	for _, p := range []*secured{&s.secure.clients, &s.secure.peers} {
		if p.source() != nil {
			out.Certificates = append(out.Certificates, &pb.Certificate{To: p.to, Ends: timestamppb.New(p.ends())})
		}
	}
	if s.replica != nil {
		out.DigestBegun, out.DigestIndex, out.Digest = s.replica.Digest(digestIndex)
	}
	out.Time = timestamppb.New(s.cfg.Clock.Now()) // last: little passes before the client has it
	return out
}
