package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"
	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"

	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
)

// SocketPath is where a WebSocket carries the Multiplex stream, with one JSON text for each message.
const SocketPath = "/v1/stream"

const (
	idleTimeout  = 2 * time.Minute // for a connection on which the client sends nothing
	closeTimeout = time.Second     // for the client to confirm the end of a socket
)

// openSocket upgrades a request, and serves the socket until it ends. If it returns an error, the caller writes that.
func (a *api) openSocket(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodGet || !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		reject(w, http.StatusBadRequest, "Upgrade", "must be websocket, in a GET over HTTP/1.1; a proxy must pass that header on")
		return nil
	}
	if err := a.over(); err != nil {
		return err
	}
	end, noRoom := beginSocket(r)
	defer end()
	if noRoom != "" {
		w.Header().Set("Connection", "close")
		rejectExhausted(w, noRoom)
		return nil
	}
	conn, err := linkOf(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(outgoingContext(r))
	defer cancel(nil)
	stream, err := pb.NewStreamServiceClient(conn).Multiplex(ctx)
	if err != nil {
		return err
	}
	ws, err := websocket.Accept(w, r, nil)
	if err != nil {
		return nil // Accept has responded
	}
	ws.SetReadLimit(-1) // receive enforces the limit, and explains it
	s := &socket{api: a, ws: ws, conn: r.Context().Value(linkKey{}).(*link).accepted, stream: stream}
	s.serve(ctx, cancel)
	if mistake, ok := errors.AsType[*FieldError](context.Cause(ctx)); ok && mistake != errIdle {
		countRefusal(w, reason.InvalidArgument)
	}
	return nil
}

// socket relays between a WebSocket and a Multiplex stream.
type socket struct {
	*api
	ws     *websocket.Conn
	conn   net.Conn // below ws
	stream grpc.BidiStreamingClient[pb.MultiplexRequest, pb.MultiplexResponse]
}

var errIdle = fieldErrorf("request", "the socket was idle for %v; send an empty keepAlive operation to keep it open", idleTimeout)

// serve returns once either side has ended. Canceling ctx ends the stream, and the client gets the cause.
func (s *socket) serve(ctx context.Context, cancel context.CancelCauseFunc) {
	idle := s.clock.AfterFunc(idleTimeout, func() { cancel(errIdle) })
	defer idle.Stop()
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { s.ping(ctx) })
	group.Go(func() {
		if err := s.relayRequests(ctx, idle); err != nil {
			cancel(err)
		}
	})

	err := s.relayResponses()
	failure := failureOf(cmp.Or(context.Cause(ctx), err))
	cancel(nil)
	abort := time.AfterFunc(closeTimeout, func() { s.conn.Close() }) // the network runs on the real clock
	defer abort.Stop()
	if s.write(&pb.MultiplexResponse{Answers: []*pb.Answer{{Result: &pb.Answer_Failure{Failure: failure}}}}) != nil {
		s.ws.CloseNow()
		return
	}
	s.ws.Close(websocket.StatusNormalClosure, failure.GetReason())
}

// ping keeps proxies from closing the socket as idle. A client that does not respond may only be paused, and keeps its socket.
func (s *socket) ping(ctx context.Context) {
	beat := s.clock.NewTicker(heartbeat)
	defer beat.Stop()
	for {
		select {
		case <-beat.Chan():
			wait, cancel := context.WithTimeout(context.Background(), ioTimeout) // canceling a write would close the socket
			s.ws.Ping(wait)
			cancel()
		case <-ctx.Done():
			return
		}
	}
}

// relayRequests returns nil if the stream has ended, because relayResponses then gets the reason.
func (s *socket) relayRequests(ctx context.Context, idle clockwork.Timer) error {
	for {
		kind, message, err := s.ws.Reader(context.Background()) // canceling a read would close the socket
		switch {
		case err != nil:
			return context.Canceled
		case kind != websocket.MessageText:
			return fieldErrorf("request", "must be a text message")
		}
		if err := s.relayRequest(ctx, message); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		idle.Reset(idleTimeout)
	}
}

// relayRequest passes one message on. A large one needs a slot until the server has taken it.
func (s *socket) relayRequest(ctx context.Context, message io.Reader) error {
	var data bytes.Buffer
	size, err := data.ReadFrom(io.LimitReader(message, min(smallBody, s.max)+1))
	if err == nil && size > smallBody {
		var leave func()
		if leave, err = s.bodies.enter(ctx); err != nil {
			return err
		}
		defer leave()
		s.bodies.withDeadlines(s.conn.SetReadDeadline, func(next func()) {
			next()
			_, err = data.ReadFrom(io.LimitReader(message, s.max+1-size))
		})
		s.conn.SetReadDeadline(time.Time{})
	}
	switch {
	case err != nil:
		return fieldErrorf("request", "the message is incomplete")
	case int64(data.Len()) > s.max:
		return fieldErrorf("request", "must be at most %d bytes", s.max)
	}
	request := new(pb.MultiplexRequest)
	if err := Unmarshal(ctx, data.Bytes(), request); err != nil {
		return err
	}
	return s.stream.Send(request)
}

func (s *socket) relayResponses() error {
	for {
		response, err := s.stream.Recv()
		if err != nil {
			return err
		}
		if s.write(response) != nil {
			return context.Canceled
		}
	}
}

// write closes the socket if the client does not read in time.
func (s *socket) write(response *pb.MultiplexResponse) error {
	ctx, cancel := context.WithTimeout(context.Background(), ioTimeout)
	defer cancel()
	return s.ws.Write(ctx, websocket.MessageText, Marshal(response))
}
