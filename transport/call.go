package transport

import (
	"context"
	"errors"
	"runtime/debug"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/transport/limits"
)

// call is the server's state for one gRPC call. It is stored in the call's context.
type call struct {
	conn      *conn
	headers   metadata.MD
	limited   *limits.Call    // nil for a member's call
	overLimit bool            // there are too many calls or connections, so it will be rejected
	ctx       context.Context // gRPC's own context, which is not canceled when shutdown begins
	caller    caller          // set by the interceptors, except for public methods
	// mayBeQueued means that a leader may have queued the call's Acquire before it was deposed.
	mayBeQueued bool
	// unreserve returns what reserveLarge has taken of the server's budget; nil for most calls.
	unreserve func()
}

const maxHeaderBytes = 16 << 10

type callKey struct{}

func callOf(ctx context.Context) *call { return ctx.Value(callKey{}).(*call) }

func callerOf(ctx context.Context) *caller { return &callOf(ctx).caller }

// header returns the first value of a header, or "".
func (c *call) header(key string) string {
	if values := c.headers[key]; len(values) > 0 {
		return values[0]
	}
	return ""
}

// exemptFromCallLimit lists the methods that are served even when there are too many calls or
// connections. They renew or release, and never wait for a lock.
var exemptFromCallLimit = map[string]bool{
	pb.LeaseService_KeepAlive_FullMethodName:   true,
	pb.LeaseService_Revoke_FullMethodName:      true,
	pb.LockService_Release_FullMethodName:      true,
	pb.LockService_Abandon_FullMethodName:      true,
	pb.LockService_ForceRelease_FullMethodName: true,
	healthpb.Health_Check_FullMethodName:       true,
}

// isPublic reports whether a method is open to any caller. Such methods reveal nothing about locks.
func isPublic(method string) bool {
	return strings.HasPrefix(method, "/grpc.health.") || strings.HasPrefix(method, "/grpc.reflection.")
}

// startCall runs on the connection's reading goroutine when the headers of a call arrive.
// It leaves rejection to the interceptors: if it returned an error, gRPC would keep the call's
// deadline timer until it fires, and the client chooses that deadline.
func startCall(ctx context.Context, info *tap.Info) (context.Context, error) {
	c := &call{conn: connOf(ctx), headers: info.Header}
	if limited := c.conn.limited; limited != nil {
		var ok bool
		c.limited, ok = limited.Admit(info.Header)
		c.overLimit = (!ok || c.conn.excess) && !exemptFromCallLimit[info.FullMethodName]
	}
	return context.WithValue(ctx, callKey{}, c), nil
}

// interceptUnary wraps every unary call: it maps errors, reports metrics and encodes the response.
func (s *Server) interceptUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (resp any, err error) {
	defer recoverCall(s.cfg.Logger, info.FullMethod, &err)
	s.unaryCalls.Add(1)
	defer s.unaryCalls.Add(-1)
	c := callOf(ctx)
	defer func() { err = c.conn.fitTrailers(err) }()
	defer c.releaseLarge()
	if c.overLimit {
		return nil, c.vouchForRefusal(s.rejectOverLimit(c))
	}
	if !c.conn.peer && !isSlowByDesign(req) {
		began := time.Now()
		defer func() { s.cfg.Observer.Answered(info.FullMethod, time.Since(began), 1) }()
	}
	if isPublic(info.FullMethod) { // needs no worker: a busy server is still healthy
		if resp, err = handler(ctx, req); err != nil {
			return nil, err
		}
	} else if resp, err = s.serveUnary(ctx, c, req, info, handler); err != nil {
		return nil, c.vouchForRefusal(s.reject(err))
	}
	return c.prepare(resp)
}

// isSlowByDesign reports whether a call's duration says nothing about the server's health.
func isSlowByDesign(req any) bool {
	switch r := req.(type) {
	case *pb.AcquireRequest:
		return r.GetWait() != nil || r.GetWaitForever()
	case *pb.ContentionRequest:
		return true
	}
	return false
}

func (s *Server) serveUnary(ctx context.Context, c *call, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := checkText(req); err != nil {
		return nil, err
	}
	if err := c.reserve(ctx, req); err != nil {
		return nil, err
	}
	if c.unreserve != nil { // the manager would go on with a canceled batch, so it must keep its reservation
		var cancel func()
		ctx, cancel = s.outliveClient(ctx)
		defer cancel()
	}
	c.consume(req.(proto.Message))
	if err := s.admit(ctx, c); err != nil { // without a worker, because it may wait for a turn
		return nil, err
	}
	work := s.work.forRequest(req)
	if err := work.enter(ctx); err != nil {
		return nil, err
	}
	defer work.leave()
	if err := ctx.Err(); err != nil { // canceled while waiting for a worker
		return nil, err
	}
	resp, err := s.forward.unary(ctx, req, info, handler)
	if err == nil {
		s.cluster.announce(ctx, c, info.FullMethod, req)
	}
	return resp, err
}

// admit authenticates a call, and rejects it if it is addressed to another cluster.
func (s *Server) admit(ctx context.Context, c *call) (err error) {
	if c.caller, err = s.gate.authenticateNew(ctx, c); err != nil {
		return c.caller.auditDenial(err)
	}
	if !c.conn.peer {
		c.conn.isAdmitted.Store(true)
		c.conn.attributeTo(c.caller.principal)
	}
	return s.cluster.check(c, s.cfg.Manager)
}

// interceptStream wraps every stream, and cancels it when the server stops. Streams do not
// occupy a worker, because they spend nearly all their time waiting.
func (s *Server) interceptStream(srv any, in grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) (err error) {
	defer recoverCall(s.cfg.Logger, info.FullMethod, &err)
	c := callOf(in.Context())
	defer func() { err = c.conn.fitTrailers(err) }()
	if c.overLimit {
		return s.rejectOverLimit(c)
	}
	if !isPublic(info.FullMethod) {
		if err := s.admit(in.Context(), c); err != nil {
			return s.reject(err)
		}
	}
	c.ctx = in.Context()
	ctx, cancel := context.WithCancelCause(c.ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.stopping, func() { cancel(lease.ErrStopping) })()
	err = handler(srv, &stream{in, ctx, c})
	if err != nil && errors.Is(context.Cause(ctx), lease.ErrStopping) {
		err = lease.ErrStopping
	}
	return asStatus(err)
}

func (s *Server) rejectOverLimit(c *call) error {
	if c.conn.excess {
		return s.reject(&lease.ExhaustedError{What: "connections", Max: s.cfg.MaxConnections})
	}
	return s.reject(&lease.ExhaustedError{What: "concurrent calls", Max: s.cfg.MaxCalls})
}

// reject counts an error response and returns its status.
func (s *Server) reject(err error) error {
	err = asStatus(err)
	s.cfg.Refused(reasonOf(err))
	return err
}

// recoverCall keeps a panic in one call from crashing the server.
func recoverCall(logger *zap.Logger, method string, err *error) {
	if p := recover(); p != nil {
		logger.Error("call handler panicked", zap.String("method", method), zap.Any("panic", p), zap.ByteString("stack", debug.Stack()))
		*err = status.Error(codes.Internal, "internal server error; see the server log for details")
	}
}

// workers limits how many requests are processed concurrently; nil means no limit. Streams have
// a separate pool, because they also carry renewals.
type workers chan struct{}

func newWorkers(n int) workers {
	if n <= 0 {
		return nil
	}
	return make(workers, n)
}

// forRequest returns the pool that req must enter. Renewals never wait for a worker.
func (w workers) forRequest(req any) workers {
	if _, ok := req.(*pb.KeepAliveRequest); ok {
		return nil
	}
	return w
}

func (w workers) enter(ctx context.Context) error {
	if w == nil {
		return nil
	}
	select {
	case w <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (w workers) leave() {
	if w != nil {
		<-w
	}
}

// yield frees the worker while wait runs, and then acquires one again to finish the request.
func (w workers) yield(wait func()) {
	w.leave()
	defer w.enter(context.Background()) // must succeed, because leave follows
	wait()
}
