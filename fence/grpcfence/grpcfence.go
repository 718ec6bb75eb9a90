// Package grpcfence carries passes over gRPC: interceptors for servers that
// reject stale writers, and interceptors for clients that send the pass of a
// lock with a call.
//
// A pass travels in three keys of a call's metadata: distlock-resource, whose
// value is percent-encoded so that any name fits, distlock-token and
// distlock-floor, in decimal.
//
// A refusal is answered with a status that has a google.rpc.ErrorInfo of domain
// "distlock":
//
//	FAILED_PRECONDITION  STALE_TOKEN       the pass has been overtaken; metadata: token, stored, and resource unless it is long
//	FAILED_PRECONDITION  PASS_REQUIRED     a write came without a pass
//	INVALID_ARGUMENT     INVALID_PASS      no grant can have given this pass, or it cannot be read
//	INVALID_ARGUMENT     ANOTHER_RESOURCE  the pass is for another resource than the request's
//	PERMISSION_DENIED    MAY_NOT_RAISE     a method that only reads may not raise the floor
//
// A refusal is always of the caller's own pass. When a handler's error is the
// refusal of another pass, for example of the server's own lock at a service
// behind it, the caller gets ABORTED without an ErrorInfo.
package grpcfence

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/internal/carry"
)

// The metadata of a pass.
const (
	KeyResource = "distlock-resource"
	KeyToken    = "distlock-token"
	KeyFloor    = "distlock-floor"
)

// Domain is the ErrorInfo domain of every refusal.
const Domain = "distlock"

// The reasons of refusals.
const (
	ReasonStale           = "STALE_TOKEN"
	ReasonPassRequired    = "PASS_REQUIRED"
	ReasonInvalidPass     = "INVALID_PASS"
	ReasonAnotherResource = "ANOTHER_RESOURCE"
	ReasonMayNotRaise     = "MAY_NOT_RAISE"
)

// Holder is the type of the lock that WithLock takes.
//
// Deprecated: use fence.Holder.
type Holder = fence.Holder

type heldKey struct{}

type held struct {
	lock fence.Holder
	name string
}

// WithLock makes calls under the context send lock's pass for the resource
// name. The connection needs UnaryClientInterceptor or StreamClientInterceptor.
// Of several WithLock and WithPass the innermost has effect.
func WithLock(ctx context.Context, lock fence.Holder, name string) context.Context {
	return context.WithValue(ctx, heldKey{}, &held{lock, name})
}

// WithPass sends a pass with calls under the context, without an interceptor
// and without a lock. WithLock has the same effect on each call.
func WithPass(ctx context.Context, resource string, pass fence.Pass) context.Context {
	texts := carry.Texts(resource, pass)
	md, _ := metadata.FromOutgoingContext(ctx) // a copy
	if md == nil {
		md = metadata.MD{}
	}
	for i, key := range []string{KeyResource, KeyToken, KeyFloor} {
		md.Set(key, texts[i])
	}
	ctx = context.WithValue(ctx, heldKey{}, (*held)(nil))
	return metadata.NewOutgoingContext(ctx, md)
}

// attach adds the pass of the context's lock, if there is one.
func attach(ctx context.Context) (context.Context, string, error) {
	h, _ := ctx.Value(heldKey{}).(*held)
	if h == nil {
		return ctx, "", nil
	}
	pass, err := carry.Shown(h.lock, h.name)
	if err != nil {
		return nil, "", err
	}
	return WithPass(ctx, h.name, pass), h.name, nil
}

// UnaryClientInterceptor sends the pass of the lock in the call's context
// (WithLock), also if the connection has it twice. A lost lock fails the call before it is sent, with the lock's own
// error. A refusal is also a *fence.StaleError or fence.ErrInvalidPass, for
// errors.As and errors.Is.
func UnaryClientInterceptor() grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		ctx, resource, err := attach(ctx)
		if err != nil {
			return err
		}
		return ErrorFrom(invoke(ctx, method, req, reply, cc, opts...), resource)
	}
}

// StreamClientInterceptor is UnaryClientInterceptor for streams. The pass is
// sent once, when the stream begins.
func StreamClientInterceptor() grpc.StreamClientInterceptor {
	return func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		ctx, resource, err := attach(ctx)
		if err != nil {
			return nil, err
		}
		s, err := open(ctx, desc, cc, method, opts...)
		if err != nil {
			return nil, ErrorFrom(err, resource)
		}
		return clientStream{s, resource}, nil
	}
}

type clientStream struct {
	grpc.ClientStream
	resource string
}

func (s clientStream) RecvMsg(m any) error { return ErrorFrom(s.ClientStream.RecvMsg(m), s.resource) }

// refusal is a status that also wraps the guard's error.
type refusal struct {
	status error
	guard  error
}

func (r *refusal) Error() string              { return r.status.Error() }
func (r *refusal) GRPCStatus() *status.Status { return status.Convert(r.status) }
func (r *refusal) Unwrap() []error            { return []error{r.status, r.guard} }

// ErrorFrom adds the guard's error, a *fence.StaleError or
// fence.ErrInvalidPass, to a call's error, and returns any other error
// unchanged: it is nil only for nil. The StaleError has the resource that the
// server names. A name that is too long for a status is left out; then it is
// resource, whose pass the call sent, if that is so long.
func ErrorFrom(err error, resource string) error {
	for _, info := range errorInfos(err) {
		switch info.GetReason() {
		case ReasonStale:
			token, err1 := strconv.ParseUint(info.GetMetadata()["token"], 10, 64)
			stored, err2 := strconv.ParseUint(info.GetMetadata()["stored"], 10, 64)
			if err1 == nil && err2 == nil {
				if named := info.GetMetadata()["resource"]; named != strings.ToValidUTF8(resource, "\ufffd") && (named != "" || len(resource) <= longest) {
					resource = named // the refusal is of another pass
				}
				return &refusal{err, &fence.StaleError{Resource: resource, Token: fence.Token(token), Stored: fence.Token(stored)}}
			}
		case ReasonInvalidPass:
			return &refusal{err, fence.ErrInvalidPass}
		}
	}
	return err
}

// errorInfos returns the details of Domain in a status error.
func errorInfos(err error) (infos []*errdetails.ErrorInfo) {
	if err == nil {
		return nil
	}
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetDomain() == Domain {
			infos = append(infos, info)
		}
	}
	return infos
}

// Interceptor runs before a server's handlers and lets a write through only
// with a pass that has not been overtaken. Its zero value requires a pass for
// every call.
//
// With a Guard, a unary handler runs as the guard's write. If it fails, that is
// a failed write, as fence.Guard describes it: fence.Memory cannot undo what
// the handler has done, and so its floor stays. A guard that serializes writes
// (as fence.Memory does) is held for as long as the handler runs. What the
// handler has begun must end before it returns, also when an interceptor
// between gives up waiting for it: the guard lets go then, and what still runs
// can write over the next holder. The handler's context ends with it.
//
// Without a Guard, and always in streams, the handler gets the pass by
// FromContext and gives it to the guard of the store that it writes to, once
// for each write. It returns the guard's error, which is turned into a status
// here.
type Interceptor struct {
	Guard fence.Guard[func() error]
	// Resource returns the resource that a request is about; the request is nil
	// for a stream. Set it wherever the request shows it: then a pass for another
	// resource is refused. Without it the metadata is trusted, and the holder of
	// any lock may write anything.
	Resource func(ctx context.Context, fullMethod string, req any) string
	// Reads reports whether a method changes nothing. Such a method needs no
	// pass, and Raise says what one does. Nil means that all methods write.
	Reads func(fullMethod string) bool
	// Raise raises the floor for a method that only reads and gets a pass, before
	// the handler runs: then no replaced holder can later change what this holder
	// reads. It calls the Raise of the store's guard, and returns its error.
	//
	// A pass is not signed: who may send one can claim the highest token, and
	// shut out all writers until an operator resets the floor. So Raise returns
	// ErrMayNotRaise for calls of those who may read, but not write. Nil refuses
	// all reads with a pass.
	Raise func(ctx context.Context, resource string, pass fence.Pass) error
}

// ErrMayNotRaise is for Interceptor.Raise: the call fails with
// PERMISSION_DENIED.
var ErrMayNotRaise = errors.New("grpcfence: this call may not raise the floor")

// errLetGo is why the context of a handler has ended that has returned.
var errLetGo = errors.New("grpcfence: the handler has returned, and the guard has let go")

// Check returns what is wrong with the interceptor, for a program's start: one
// error for each fault, joined, which says what to do; and the faults of its
// guard, if that has a Check.
func (i Interceptor) Check(ctx context.Context) error {
	var faults []error
	if i.Resource == nil {
		faults = append(faults, errors.New("grpcfence: Resource is not set, so the holder of any lock may write anything: return the resource that a request is about"))
	}
	if g, ok := i.Guard.(interface{ Check(context.Context) error }); ok {
		faults = append(faults, g.Check(ctx))
	}
	return errors.Join(faults...)
}

// Unary returns the interceptor for unary calls.
func (i Interceptor) Unary() grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (reply any, err error) {
		c, reads, err := i.admit(ctx, info.FullMethod, req)
		if err != nil {
			return nil, toStatus(err)
		}
		if c != nil {
			ctx = context.WithValue(ctx, carriedKey{}, *c)
		}
		if c == nil || reads || i.Guard == nil {
			reply, err = handler(ctx, req)
			return reply, ofHandler(err, c)
		}
		var failed error // of the handler
		err = i.Guard.Write(ctx, c.resource, c.pass, func() error {
			// What the handler has left behind is to find that the guard lets go.
			ctx, cancel := context.WithCancelCause(ctx)
			defer cancel(errLetGo)
			reply, failed = handler(ctx, req)
			return failed
		})
		switch {
		case failed != nil:
			return nil, ofHandler(failed, c)
		case err != nil:
			return nil, toStatus(err)
		}
		return reply, nil
	}
}

// Stream returns the interceptor for streams. With a Guard it raises the floor
// when a stream that writes begins. It leaves each write to the handler.
func (i Interceptor) Stream() grpc.StreamServerInterceptor {
	return func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		ctx := s.Context()
		c, reads, err := i.admit(ctx, info.FullMethod, nil)
		if err == nil && c != nil && !reads && i.Guard != nil {
			err = i.Guard.Raise(ctx, c.resource, c.pass)
		}
		if err != nil {
			return toStatus(err)
		}
		if c != nil {
			s = serverStream{s, context.WithValue(ctx, carriedKey{}, *c)}
		}
		return ofHandler(handler(srv, s), c)
	}
}

type serverStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s serverStream) Context() context.Context { return s.ctx }

type carriedKey struct{}

type carried struct {
	resource string
	pass     fence.Pass
}

// FromContext returns the pass that a call behind an Interceptor has brought,
// and its resource; false for a method that only reads, called without a pass.
func FromContext(ctx context.Context) (resource string, pass fence.Pass, ok bool) {
	c, ok := ctx.Value(carriedKey{}).(carried)
	return c.resource, c.pass, ok
}

// admit checks a call before its handler. It returns no pass for a read without
// one, and has raised the floor for a read with one.
func (i Interceptor) admit(ctx context.Context, method string, req any) (c *carried, reads bool, err error) {
	md, _ := metadata.FromIncomingContext(ctx)
	reads = i.Reads != nil && i.Reads(method)
	if reads && len(md.Get(KeyResource))+len(md.Get(KeyToken))+len(md.Get(KeyFloor)) == 0 {
		return nil, true, nil
	}
	c, err = read(md)
	if err != nil {
		return nil, reads, err
	}
	if i.Resource != nil {
		if own := i.Resource(ctx, method, req); own != c.resource {
			return nil, reads, refused(codes.InvalidArgument, ReasonAnotherResource,
				fmt.Sprintf("the request is about %.100q, and its pass for %.100q", own, c.resource), nil)
		}
	}
	switch {
	case reads && i.Raise == nil:
		err = ErrMayNotRaise
	case reads:
		err = i.Raise(ctx, c.resource, c.pass)
	}
	return c, reads, err
}

// read takes the pass out of a call's metadata.
func read(md metadata.MD) (*carried, error) {
	resource, pass, err := carry.Read([3]string{KeyResource, KeyToken, KeyFloor}, md.Get)
	var missing *carry.MissingError
	var wrong *carry.InvalidError
	switch {
	case errors.As(err, &missing):
		return nil, refused(codes.FailedPrecondition, ReasonPassRequired, "the call has no "+missing.Key+" in its metadata", nil)
	case errors.As(err, &wrong):
		return nil, invalid(wrong.Error())
	}
	return &carried{resource, pass}, err
}

// longest is the longest name of a resource that a status includes. Statuses
// travel in headers, and many clients refuse more than 8 KiB of them.
const longest = 1 << 10

// ofHandler turns a handler's error into a status: a refusal of the call's own
// pass, by the guard that the handler uses, is the caller's; that of any other
// pass is the server's own trouble.
func ofHandler(err error, c *carried) error {
	var stale *fence.StaleError
	switch {
	case errors.As(err, &stale):
		if c != nil && stale.Resource == c.resource && stale.Token == c.pass.Token {
			return toStatus(err)
		}
	case errors.Is(err, fence.ErrInvalidPass): // the caller's has been found valid
	case errors.Is(err, ErrMayNotRaise):
		return toStatus(err)
	case !refusesAPass(err):
		return err
	}
	return status.Error(codes.Aborted, "this server's own write was refused: "+err.Error())
}

// refusesAPass reports whether an error is the status of a refusal, which the
// handler has from a service behind it.
func refusesAPass(err error) bool {
	for _, info := range errorInfos(err) {
		switch info.GetReason() {
		case ReasonStale, ReasonPassRequired, ReasonInvalidPass, ReasonAnotherResource, ReasonMayNotRaise:
			return true
		}
	}
	return false
}

// toStatus turns a guard's refusal into a status, and leaves other errors
// unchanged.
func toStatus(err error) error {
	var stale *fence.StaleError
	switch {
	case errors.As(err, &stale):
		meta := map[string]string{"token": stale.Token.String(), "stored": stale.Stored.String()}
		if len(stale.Resource) <= longest {
			meta["resource"] = strings.ToValidUTF8(stale.Resource, "\ufffd")
		}
		return refused(codes.FailedPrecondition, ReasonStale,
			fmt.Sprintf("resource %.100q: token %d is stale, the resource has seen %d", stale.Resource, stale.Token, stale.Stored), meta)
	case errors.Is(err, fence.ErrInvalidPass):
		return invalid(fence.ErrInvalidPass.Error())
	case errors.Is(err, ErrMayNotRaise):
		return refused(codes.PermissionDenied, ReasonMayNotRaise, "this server does not let a call that only reads raise the floor: call without a pass", nil)
	}
	return err
}

func invalid(message string) error {
	return refused(codes.InvalidArgument, ReasonInvalidPass, message, nil)
}

func refused(code codes.Code, reason, message string, meta map[string]string) error {
	s, err := status.New(code, message).WithDetails(&errdetails.ErrorInfo{Reason: reason, Domain: Domain, Metadata: meta})
	if err != nil { // only for codes.OK
		return status.Error(code, message)
	}
	return s.Err()
}
