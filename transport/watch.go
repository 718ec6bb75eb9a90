package transport

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/server/history"
	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Watch streams events as they occur. A slow reader delays only itself, because gRPC's flow control
// blocks Send and no further events are queued for it. The watch ends if this member becomes stale.
func (s *lockService) Watch(r *pb.WatchRequest, stream pb.LockService_WatchServer) (err error) {
	c := callerOf(stream.Context())
	defer func() { c.auditDenial(err) }()
	mayWatch := func(c *caller) error { return c.rights.CheckAny(auth.Watch, r.GetPrefix()) }
	if err = mayWatch(c); err == nil {
		err = c.countRequest()
	}
	if err != nil {
		return err
	}
	ctx, stopFresh, err := s.fresh.whileFresh(stream.Context())
	if err != nil {
		return err
	}
	defer stopFresh()
	from := r.GetFromRevision()
	if from == 0 {
		from = s.m.Status().Revision + 1
	}
	w := &watcher{m: s.m, history: s.cfg.History, prefix: r.GetPrefix(), next: from}
	if err := w.start(stream.Context()); err != nil {
		return err
	}
	s.watches.Add(1)
	defer s.watches.Add(-1)
	c.call.conn.watches.Add(1)
	defer c.call.conn.watches.Add(-1)
	out := &pb.WatchResponse{Revision: from - 1}
	ctx, stop := c.monitor(ctx, mayWatch)
	defer stop()
	wanted := func(name string) bool {
		return strings.HasPrefix(name, r.GetPrefix()) && c.rights.May(auth.Watch, name)
	}
	for {
		if err := stream.Send(out); err != nil {
			return err
		}
		events, revision, err := w.read(ctx)
		if err != nil {
			return staleOr(ctx, accessLost(ctx, err))
		}
		if err = c.refresh(); err == nil {
			err = mayWatch(c)
		}
		if err != nil {
			return err
		}
		out = &pb.WatchResponse{}
		bytes := 0
		for _, e := range events {
			first := len(out.Events)
			out.Events = appendEvent(out.Events, e, wanted)
			for _, p := range out.Events[first:] {
				bytes += proto.Size(p)
			}
			if out.Revision = e.Revision; bytes < messageBytes {
				continue
			}
			if err := stream.Send(out); err != nil {
				return err
			}
			out, bytes = &pb.WatchResponse{}, 0
		}
		out.Revision = revision
	}
}

// watcher reads events from the store's ring, or from the history while it is behind the ring.
type watcher struct {
	m       Manager
	history *history.History // may be nil
	prefix  string
	next    uint64
	ring    *lease.Watcher // nil while the watcher is behind the ring
}

// start checks that all events from w.next on are available. Errors: those of Manager.Watch.
func (w *watcher) start(ctx context.Context) (err error) {
	if w.ring, err = w.m.Watch(ctx, w.prefix, w.next); err != nil {
		_, _, err = w.readHistory(ctx, err)
	}
	return err
}

// read is like lease.Watcher.Next, except that it may also return events outside the prefix.
func (w *watcher) read(ctx context.Context) (events []lease.Event, through uint64, err error) {
	if w.ring == nil {
		w.ring, err = w.m.Watch(ctx, w.prefix, w.next)
	}
	if err == nil {
		events, through, err = w.ring.Next(ctx)
	}
	if err != nil {
		w.ring = nil
		events, through, err = w.readHistory(ctx, err)
	}
	w.next = through + 1
	return events, through, err
}

// readHistory reads from the history if ringErr says that the ring has discarded the next events.
// It returns any other error unchanged.
func (w *watcher) readHistory(ctx context.Context, ringErr error) ([]lease.Event, uint64, error) {
	outside, ok := errors.AsType[*lease.RangeError](ringErr)
	if !ok || w.history == nil || outside.Asked >= outside.Oldest {
		return nil, 0, ringErr
	}
	yieldToOthers(ctx)
	page, err := w.history.Events(ctx, outside.Asked, outside.Oldest)
	switch {
	case errors.Is(err, history.ErrUnreadable):
		return nil, 0, ringErr
	case err == nil && outside.Asked < page.Oldest:
		return nil, 0, &lease.RangeError{Asked: w.next, Oldest: page.Oldest}
	}
	return page.Events, page.Through, err
}
