// Package clienttest runs a real distlock server inside a test, on a fake clock. The test
// controls when leases expire, and can pause renewals and cut connections.
package clienttest

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Server is an in-process distlock server. Its methods are safe for concurrent use.
type Server struct {
	// Endpoint is the loopback address on which the server listens.
	Endpoint string
	// Clock is shared by the server and the clients that Client returns. See Advance.
	Clock *clockwork.FakeClock

	connect func(ctx context.Context, network, address string) (net.Conn, error)

	mu     sync.Mutex
	paused bool
	cut    bool
	conns  map[net.Conn]struct{}
}

// Start runs an in-memory server until the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	return start(t, net.Listen, (&net.Dialer{}).DialContext)
}

// StartInBubble is like Start, but for a test in a synctest bubble, where time cannot advance
// while a goroutine is blocked on a real socket. It uses an in-memory network, so only the
// clients that Client returns can reach the server.
func StartInBubble(t testing.TB) *Server {
	t.Helper()
	return start(t, memnet.Listen, memnet.DialContext)
}

func start(t testing.TB, listen func(network, address string) (net.Listener, error), connect func(ctx context.Context, network, address string) (net.Conn, error)) *Server {
	t.Helper()
	clock := clockwork.NewFakeClock()
	listener, err := listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	serve(t, listener, clock)
	return &Server{Endpoint: listener.Addr().String(), Clock: clock, connect: connect, conns: make(map[net.Conn]struct{})}
}

// Client returns a client that uses the server and its clock, and is closed when the test
// ends. PauseRenewals and Cut affect only clients created by this method.
func (s *Server) Client(t testing.TB, opts ...client.Option) *client.Client {
	t.Helper()
	c, err := client.New([]string{s.Endpoint}, append([]client.Option{
		client.WithClock(s.Clock), client.WithCallTimeout(5 * time.Second),
		client.WithDialOptions(grpc.WithContextDialer(s.dial),
			grpc.WithUnaryInterceptor(s.intercept), grpc.WithStreamInterceptor(s.interceptStream)),
	}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// Advance moves the clock forward by d, in steps small enough that no client misses a
// renewal. It lets the server and clients run after each step.
//
// A wait for a busy lock runs on this clock too, so it ends with client.ErrNotAcquired only if
// another goroutine calls Advance.
func (s *Server) Advance(d time.Duration) {
	const step = 50 * time.Millisecond
	for ; d > 0; d -= step {
		s.Clock.Advance(min(d, step))
		time.Sleep(2 * time.Millisecond) // give in-flight calls time to complete
	}
}

// PauseRenewals makes all renewals by the server's clients fail, as if the network had lost
// them, until ResumeRenewals is called.
func (s *Server) PauseRenewals() { s.set(func() { s.paused = true }) }

// ResumeRenewals undoes PauseRenewals.
func (s *Server) ResumeRenewals() { s.set(func() { s.paused = false }) }

// Cut closes the connections of the server's clients and refuses new ones until Restore is
// called.
func (s *Server) Cut() {
	s.set(func() {
		s.cut = true
		for conn := range s.conns {
			conn.Close()
		}
		clear(s.conns)
	})
}

// Restore undoes Cut.
func (s *Server) Restore() { s.set(func() { s.cut = false }) }

func (s *Server) set(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
}

func (s *Server) dial(ctx context.Context, address string) (net.Conn, error) {
	s.mu.Lock()
	cut := s.cut
	s.mu.Unlock()
	if cut {
		return nil, errors.New("clienttest: the connection is cut")
	}
	conn, err := s.connect(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cut {
		conn.Close()
		return nil, errors.New("clienttest: the connection is cut")
	}
	s.conns[conn] = struct{}{}
	return conn, nil
}

func (s *Server) isPaused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.paused
}

func (s *Server) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if s.isPaused() && strings.HasSuffix(method, "/KeepAlive") {
		return status.Error(codes.Unavailable, pausedMessage)
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

const pausedMessage = "clienttest: renewals are paused"

func (s *Server) interceptStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, cc, method, opts...)
	if err != nil || !strings.HasSuffix(method, "/Multiplex") {
		return stream, err
	}
	p := &pausable{ClientStream: stream, server: s, in: make(chan received)}
	go p.receive()
	return p, nil
}

// pausable wraps a stream and fails its renewals locally while they are paused.
type pausable struct {
	grpc.ClientStream
	server *Server
	in     chan received // messages from the server, and locally generated failures
}

type received struct {
	msg *pb.MultiplexResponse
	err error
}

// SendMsg implements grpc.ClientStream.
func (p *pausable) SendMsg(m any) error {
	if msg, ok := m.(*pb.MultiplexRequest); ok && p.server.isPaused() {
		out := &pb.MultiplexRequest{}
		failed := &pb.MultiplexResponse{}
		for _, op := range msg.GetOperations() {
			if op.GetKeepAlive() == nil {
				out.Operations = append(out.Operations, op)
				continue
			}
			failed.Answers = append(failed.Answers, &pb.Answer{Id: op.GetId(), Result: &pb.Answer_Failure{
				Failure: &pb.Failure{Code: int32(codes.Unavailable), Message: pausedMessage},
			}})
		}
		if len(failed.Answers) > 0 {
			go p.deliver(received{msg: failed}) // a client starts receiving only after it has sent its first message
		}
		m = out
	}
	return p.ClientStream.SendMsg(m)
}

// receive forwards the server's messages until the stream ends.
func (p *pausable) receive() {
	for {
		r := received{msg: &pb.MultiplexResponse{}}
		r.err = p.ClientStream.RecvMsg(r.msg)
		if !p.deliver(r) || r.err != nil {
			return
		}
	}
}

// deliver passes r to RecvMsg. It reports false if the stream ends first.
func (p *pausable) deliver(r received) bool {
	select {
	case p.in <- r:
		return true
	case <-p.Context().Done():
		return false
	}
}

// RecvMsg implements grpc.ClientStream.
func (p *pausable) RecvMsg(m any) error {
	select {
	case r := <-p.in:
		if r.err != nil {
			return r.err
		}
		proto.Merge(m.(proto.Message), r.msg)
		return nil
	case <-p.Context().Done():
		return status.FromContextError(p.Context().Err()).Err()
	}
}
