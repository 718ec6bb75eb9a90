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
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/transport/limits"
)

// call is what the server knows about a gRPC call. Its context carries it.
type call struct {
	conn      *conn
	headers   metadata.MD
	limited   *limits.Call    // nil for a member's call
	overLimit bool            // to be refused, because there are too many calls
	ctx       context.Context // gRPC's own, which does not end when the server begins to stop
	caller    caller          // set by the interceptors, except for public methods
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

// neverRefused lists the methods that are served even when there are too many calls: they
// renew or give back, and never wait for a lock.
var neverRefused = map[string]bool{
	pb.LeaseService_KeepAlive_FullMethodName:   true,
	pb.LeaseService_Revoke_FullMethodName:      true,
	pb.LockService_Release_FullMethodName:      true,
	pb.LockService_Abandon_FullMethodName:      true,
	pb.LockService_ForceRelease_FullMethodName: true,
	healthpb.Health_Check_FullMethodName:       true,
}

// isPublic reports whether everybody may call a method, because it reveals no lock.
func isPublic(method string) bool {
	return strings.HasPrefix(method, "/grpc.health.") || strings.HasPrefix(method, "/grpc.reflection.")
}

// startCall runs on the connection's reading goroutine when the headers of a call arrive.
// It leaves refusals to the interceptors: after an error from here, gRPC would keep the
// timer of the call's deadline for as long as the client has asked.
func startCall(ctx context.Context, info *tap.Info) (context.Context, error) {
	c := &call{conn: connOf(ctx), headers: info.Header}
	if limited := c.conn.limited; limited != nil {
		var ok bool
		c.limited, ok = limited.Admit(info.Header)
		c.overLimit = !ok && !neverRefused[info.FullMethodName]
	}
	return context.WithValue(ctx, callKey{}, c), nil
}

// interceptUnary wraps every unary call: it maps errors, reports metrics and encodes the response.
func (s *Server) interceptUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (resp any, err error) {
	defer recoverCall(s.cfg.Logger, info.FullMethod, &err)
	c := callOf(ctx)
	if c.overLimit {
		return nil, s.tooManyCalls()
	}
	if acquire, _ := req.(*pb.AcquireRequest); !c.conn.peer && acquire.GetWait() == nil && !acquire.GetWaitForever() {
		began := time.Now()
		defer func() { s.cfg.Observer.Answered(info.FullMethod, time.Since(began), 1) }()
	}
	if isPublic(info.FullMethod) { // needs no worker: a busy server is still healthy
		if resp, err = handler(ctx, req); err != nil {
			return nil, err
		}
	} else if resp, err = s.serveUnary(ctx, c, req, info, handler); err != nil {
		return nil, s.refuse(err)
	}
	return c.prepare(resp)
}

func (s *Server) serveUnary(ctx context.Context, c *call, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := checkText(req); err != nil {
		return nil, err
	}
	if err := reserveResponse(ctx, c.limited, req); err != nil {
		return nil, err
	}
	c.limited.Consumed(proto.Size(req.(proto.Message)))
	work := s.work.forRequest(req)
	if err := work.enter(ctx); err != nil {
		return nil, err
	}
	defer work.leave()
	if err := ctx.Err(); err != nil { // it ended while it waited
		return nil, err
	}
	if err := s.admit(c); err != nil {
		return nil, err
	}
	resp, err := s.forward.unary(ctx, req, info, handler)
	if err == nil {
		s.cluster.announce(ctx, c, info.FullMethod, req)
	}
	return resp, err
}

// admit authenticates a call, and refuses one that is meant for another cluster.
func (s *Server) admit(c *call) (err error) {
	if c.caller, err = s.gate.authenticate(c); err != nil {
		return c.caller.auditRefusal(err)
	}
	return s.cluster.check(c, s.cfg.Manager)
}

// smallRenewal is the number of leases up to which a renewal never waits.
const smallRenewal = 64

// reserveResponse waits for room for the response to req, if that may be large.
func reserveResponse(ctx context.Context, c *limits.Call, req any) error {
	switch r := req.(type) {
	case *original.EmptyRequest: // lists all locks at once
		return c.Reserve(ctx, limits.Reads, 8*maxPageBytes)
	case *pb.ListRequest, *pb.ListLeasesRequest:
		return c.Reserve(ctx, limits.Reads, maxPageBytes)
	case *pb.GetRequest, *pb.GetLeaseRequest:
		return c.Reserve(ctx, limits.Reads, messageBytes)
	case *pb.KeepAliveRequest:
		const idBytes, resultBytes = 8, 400 // the result for a lease that is gone says why
		if n := int64(len(r.GetLeaseIds()) + len(r.GetRequestIds())); n > smallRenewal {
			c.Charge(n * idBytes)
			return c.Reserve(ctx, limits.Renewals, n*resultBytes)
		}
	}
	return nil
}

// interceptStream wraps every stream, and ends it when the server stops. Streams occupy
// no worker, because they wait nearly all of the time.
func (s *Server) interceptStream(srv any, in grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) (err error) {
	defer recoverCall(s.cfg.Logger, info.FullMethod, &err)
	c := callOf(in.Context())
	if c.overLimit {
		return s.tooManyCalls()
	}
	if !isPublic(info.FullMethod) {
		if err := s.admit(c); err != nil {
			return toStatus(err)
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

func (s *Server) tooManyCalls() error {
	return s.refuse(&lease.ExhaustedError{What: "calls under way", Max: s.cfg.MaxCalls})
}

// refuse counts an error response, and returns its status.
func (s *Server) refuse(err error) error {
	err = asStatus(err)
	s.cfg.Refused(reasonOf(err))
	return err
}

// recoverCall keeps a panic in one call from ending the server.
func recoverCall(logger *zap.Logger, method string, err *error) {
	if p := recover(); p != nil {
		logger.Error("a call panicked", zap.String("method", method), zap.Any("panic", p), zap.ByteString("stack", debug.Stack()))
		*err = status.Error(codes.Internal, "the server failed to handle the call; its log says more")
	}
}

// workers bounds how many requests are processed at once; nil sets no bound. Streams have
// their own workers, because they carry renewals too.
type workers chan struct{}

func newWorkers(n int) workers {
	if n <= 0 {
		return nil
	}
	return make(workers, n)
}

// forRequest returns the workers that a request needs. A renewal never waits for one.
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

// yield frees the worker while wait runs, and then takes one again to finish the request.
func (w workers) yield(wait func()) {
	w.leave()
	defer w.enter(context.Background()) // must succeed, because leave follows
	wait()
}
