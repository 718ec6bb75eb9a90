package server

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/internal/server/capacity"
	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// recentDurations is a ring buffer of durations, with one writer and any number of concurrent
// readers.
type recentDurations struct {
	list  [1024]atomic.Int64
	count atomic.Uint64
}

func (l *recentDurations) add(d time.Duration) {
	n := l.count.Load()
	l.list[n%uint64(len(l.list))].Store(int64(d))
	l.count.Store(n + 1)
}

// sorted returns the recorded durations in ascending order.
func (l *recentDurations) sorted() []time.Duration {
	list := make([]time.Duration, min(l.count.Load(), uint64(len(l.list))))
	for i := range list {
		list[i] = time.Duration(l.list[i].Load())
	}
	slices.Sort(list)
	return list
}

// usage returns the current usage of each limited resource.
func (s *Server) usage() []capacity.Limit {
	list := capacity.Usage(s.manager, s.transport.Load(), s.maxConnections(), s.cfg.MaxCalls)
	if s.http.visits != nil {
		list = append(list, capacity.Limit{Of: "HTTP connections", Used: s.http.visits.CountBusy(), Most: s.budget.HTTP})
	}
	return list
}

// healthReport builds the response to a Health call. It includes the digest at log index
// digestIndex, or the latest digest if that is 0.
func (s *Server) healthReport(digestIndex uint64) *pb.HealthResponse {
	out := &pb.HealthResponse{NodeId: s.node().ID, Caps: capsProto(s.capsReached()), FailedReloads: s.failedReloads()}
	capacity.Report(out, s.usage(), s.transport)
	if d := s.data.Load(); d != nil && d.Size > 0 {
		out.Disk = &pb.Disk{FreeBytes: d.Free, TotalBytes: d.Size}
		if took := s.syncs.sorted(); len(took) > 0 {
			out.Disk.Syncs = uint32(len(took))
			out.Disk.SyncMedian, out.Disk.SyncP99 = durationpb.New(took[len(took)/2]), durationpb.New(took[len(took)*99/100])
		}
	}
	if s.replica != nil {
		ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
		defer cancel()
		if err := s.replica.Writes(ctx); err != nil {
			out.DiskTrouble = err.Error()
		}
	}
	for _, p := range []*portTLS{&s.tls.clients, &s.tls.peers} {
		if p.source() != nil {
			leaf := p.material.Load().Pair.Leaf
			out.Certificates = append(out.Certificates, &pb.Certificate{To: p.audience, From: timestamppb.New(leaf.NotBefore), Ends: timestamppb.New(leaf.NotAfter)})
		}
	}
	for _, i := range s.access.issuers.Status() {
		trouble := strings.ToValidUTF8(i.Trouble, "?") // it may quote the issuer's response
		out.Issuers = append(out.Issuers, &pb.Issuer{Name: i.Name, Url: i.URL, Audience: i.Audience, Keys: uint32(i.Keys), Trouble: trouble})
	}
	for _, token := range s.access.tokens.Expiries(16) {
		out.Tokens = append(out.Tokens, &pb.TokenExpiry{Name: token.Name, ExpiresAt: timestamppb.New(token.Expires)})
	}
	for _, c := range s.transport.CertificateExpiries(16) {
		out.ClientCertificates = append(out.ClientCertificates, &pb.CertificateExpiry{Principal: c.Principal, ExpiresAt: timestamppb.New(c.Expires)})
	}
	mistakes := slices.Concat(s.cfg.Mistakes, s.groupMistakes(), s.access.mistakes())
	for _, mistake := range mistakes[:min(len(mistakes), 16)] {
		out.Mistakes = append(out.Mistakes, strings.ToValidUTF8(mistake.Error(), "?"))
	}
	if s.replica != nil {
		out.DigestBegun, out.DigestIndex, out.Digest = s.replica.Digest(digestIndex)
	}
	out.Time = timestamppb.New(s.cfg.Clock.Now()) // set last, to be as fresh as possible when the client receives it
	return out
}

// readyTimeout is how long the leader may take to confirm its leadership, and the disk to
// complete a write.
const readyTimeout = time.Second

// ready returns nil if a lock can be granted through this node now, and otherwise the reason.
// Concurrent calls share one check. A follower is ready even if its disk has failed, because the
// other members can commit without it.
func (s *Server) ready(ctx context.Context) error {
	if s.draining.Load() {
		return lease.ErrStopping
	}
	if err := s.log.Err(); err != nil {
		return err
	}
	result := s.readyChecks.DoChan("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
		defer cancel()
		err := s.transport.Ready(ctx)
		switch code := status.Code(err); {
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, lease.ErrNotLeader), code == codes.DeadlineExceeded, code == codes.Unavailable:
			err = errors.New("no leader is reachable")
		}
		leads := s.manager.Status().Leader
		if s.replica != nil && (leads || err != nil && s.replica.Hangs()) {
			if diskErr := s.replica.Writes(ctx); diskErr != nil {
				err = diskErr
			}
		}
		if s.replica != nil && leads && err == nil {
			err = s.replica.Commits(ctx)
		}
		return nil, err
	})
	select {
	case r := <-result:
		return r.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// diskCheckInterval is how often the health service checks whether the disk hangs.
const diskCheckInterval = 250 * time.Millisecond

// updateServingStatus makes the health service report SERVING while a leader is known, unless this
// node is the leader and its disk hangs. It returns when stopping or loop is canceled.
func (s *Server) updateServingStatus(stopping, loop context.Context) {
	ticker := time.NewTicker(diskCheckInterval) // not cfg.Clock, because disk stalls are measured in real time
	defer ticker.Stop()
	for stopping.Err() == nil {
		leader, led, err := s.replica.Leader(loop, 0)
		if err != nil {
			s.transport.SetServing(false)
			return
		}
		s.transport.SetServing(stopping.Err() == nil && (leader != nil || !s.replica.Hangs()))
		select {
		case <-led.Done():
			s.transport.SetServing(false)
		case <-ticker.C:
		case <-stopping.Done():
		case <-loop.Done():
			return
		}
	}
}
