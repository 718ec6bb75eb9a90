package rig

import (
	"context"
	"testing"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Watcher reads the events of a watch.
type Watcher struct {
	T       *testing.T
	Stream  pb.LockService_WatchClient
	Cancel  context.CancelFunc
	pending []*pb.Event
	At      uint64 // revision
}

// Watch starts a watch, and returns once it is established.
func (r *Server) Watch(prefix string, from uint64) *Watcher {
	r.T.Helper()
	ctx, cancel := context.WithCancel(Soon(r.T))
	stream, err := r.Locks().Watch(ctx, &pb.WatchRequest{Prefix: prefix, FromRevision: from})
	if err != nil {
		r.T.Fatal(err)
	}
	first, err := stream.Recv()
	if err != nil {
		r.T.Fatalf("watch %q from %d: %v", prefix, from, err)
	}
	if len(first.GetEvents()) > 0 {
		r.T.Fatalf("the first response has events: %v", first)
	}
	return &Watcher{T: r.T, Stream: stream, Cancel: cancel, At: first.GetRevision()}
}

func (w *Watcher) Next() *pb.Event {
	w.T.Helper()
	for len(w.pending) == 0 {
		resp, err := w.Stream.Recv()
		if err != nil {
			w.T.Fatalf("watch: %v", err)
		}
		w.pending, w.At = resp.GetEvents(), resp.GetRevision()
	}
	e := w.pending[0]
	w.pending = w.pending[1:]
	return e
}

// Await skips to the next event of the given kind.
func (w *Watcher) Await(kind pb.Event_Kind) *pb.Event {
	w.T.Helper()
	for {
		if e := w.Next(); e.GetKind() == kind {
			return e
		}
	}
}

// Expect checks that the next events have exactly these kinds, and returns the last.
func (w *Watcher) Expect(kinds ...pb.Event_Kind) (last *pb.Event) {
	w.T.Helper()
	for _, kind := range kinds {
		if last = w.Next(); last.GetKind() != kind {
			w.T.Fatalf("event %v, want %v", last, kind)
		}
	}
	return last
}
