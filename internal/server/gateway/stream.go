package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "github.com/distlock/distlock/proto/distlock/v1"

	"github.com/distlock/distlock/proto/reason"
)

// heartbeat is how often an event stream sends a comment, so that proxies do not close it as idle
// and clients can detect a dead connection.
const heartbeat = 15 * time.Second

// retryField tells a client how many milliseconds to wait before reconnecting.
const retryField = "retry: 1000\n"

// retryInterval is how long a watch waits before it looks for a leader again. It is also the
// longest that a client waits for the response to start.
const retryInterval = time.Second

// streamResult is one message from a streaming call, or the error that ended it.
type streamResult struct {
	proto.Message
	err error
}

// open starts a server-streaming call.
func (a *api) open(ctx context.Context, conn *grpc.ClientConn, m *method, req proto.Message) (grpc.ClientStream, error) {
	if err := a.over(); err != nil {
		return nil, err
	}
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, m.fullName())
	if err != nil {
		return nil, err
	}
	if err := s.SendMsg(req); err != nil && !errors.Is(err, io.EOF) { // after EOF, RecvMsg returns the real error
		return nil, err
	}
	return s, s.CloseSend()
}

// backup streams the backup file.
func (a *api) backup(ctx context.Context, w http.ResponseWriter, conn *grpc.ClientConn, m *method, req proto.Message) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := a.open(ctx, conn, m, req)
	if err != nil {
		return err
	}
	defer extendDeadline(w) // for the end of the response
	for begun := false; ; begun = true {
		part := &pb.BackupResponse{}
		switch err := s.RecvMsg(part); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && begun:
			panic(http.ErrAbortHandler) // so that the client sees that the file is incomplete
		case err != nil:
			return err
		}
		w.Header().Set("Content-Type", streamType(m))
		if send(w, part.GetChunk()) != nil {
			return nil
		}
	}
}

// watch streams server-sent events. A browser's EventSource reconnects only after status 200, so
// watch also returns 200 while there is no leader and for other transient errors.
func (a *api) watch(ctx context.Context, w http.ResponseWriter, conn *grpc.ClientConn, m *method, req proto.Message) error {
	ctx, cancel := context.WithCancel(ctx)
	defer extendDeadline(w) // for the end of the response
	w.Header().Set("Content-Type", eventStream)
	w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx buffers the events

	beat := a.clock.NewTicker(retryInterval)
	defer beat.Stop()
	answers, gone := make(chan streamResult), make(chan struct{})
	var reader sync.WaitGroup
	defer reader.Wait()
	defer cancel()
	defer close(gone)
	reader.Go(func() {
		s, err := a.open(ctx, conn, m, req)
		for {
			answer := streamResult{m.out.New().Interface(), err}
			if err == nil {
				answer.err = s.RecvMsg(answer.Message)
			}
			select {
			case answers <- answer:
			case <-gone:
				return
			}
			if answer.err == nil {
				continue
			}
			if !leaderless(answer.err) {
				return
			}
			select {
			case <-a.clock.After(retryInterval):
			case <-ctx.Done():
			}
			s, err = a.open(ctx, conn, m, req)
		}
	})
	for begun := false; ; begun = true {
		var out []byte
		if !begun {
			out = []byte(retryField)
		}
		var end error
		select {
		case <-beat.Chan():
			out = append(out, ":\n\n"...)
		case answer := <-answers:
			switch end = answer.err; {
			case errors.Is(end, io.EOF):
				return nil
			case leaderless(end):
				out, end = append(out, ": no leader yet\n\n"...), nil
			case end != nil && !begun && status.Code(end) != codes.Unavailable:
				return end
			case end != nil:
				out = fmt.Appendf(out, "event: failure\ndata: %s\n\n", Marshal(failureOf(end)))
			default:
				out = fmt.Appendf(out, "id: %d\ndata: %s\n\n", answer.Message.(*pb.WatchResponse).GetRevision(), Marshal(answer.Message))
			}
		}
		if !begun {
			beat.Reset(heartbeat)
		}
		if cmp.Or(send(w, out), end) != nil {
			return nil
		}
	}
}

// leaderless reports whether a call failed because no leader is known. A node that knows the
// leader but lags behind the client includes the leader's address in the error. A
// stale node does not count, because its client must resume elsewhere, from its latest revision.
func leaderless(err error) bool {
	if err == nil {
		return false
	}
	f := failureOf(err)
	return f.GetReason() == reason.NotLeader && f.GetMetadata()["leader"] == "" && f.GetMetadata()["stale"] == ""
}

// send writes and flushes part of a stream. It then clears the deadline, because a stream may be
// idle indefinitely and HTTP/2 would close it when the deadline passes.
func send(w http.ResponseWriter, part []byte) error {
	extendDeadline(w)
	_, err := w.Write(part)
	control := http.NewResponseController(w)
	return cmp.Or(err, control.Flush(), control.SetWriteDeadline(time.Time{}))
}

const eventStream = "text/event-stream"

// lastEvent is the header that a client sends when it reconnects to an event stream.
const lastEvent = "Last-Event-ID"

// streamType returns the media type of a streaming method, or "" for a unary one.
func streamType(m *method) string {
	switch {
	case !m.IsStreamingServer():
		return ""
	case m.Output().Name() == "BackupResponse":
		return "application/octet-stream"
	}
	return eventStream
}
