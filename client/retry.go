package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// maxAttempt is the longest timeout for one attempt of a non-blocking call.
const maxAttempt = 5 * time.Second

func (cs *connections) attemptTimeout() time.Duration { return min(maxAttempt, cs.callTimeout) }

// call makes a non-blocking call. It tries the endpoints until the call succeeds, fails
// permanently or times out.
func (cs *connections) call(ctx context.Context, fn func(context.Context, *connection) error) error {
	return cs.asUnavailable(cs.retry(ctx, cs.callTimeout, func(ctx context.Context, conn *connection) error {
		ctx, cancel := context.WithTimeout(ctx, cs.attemptTimeout())
		defer cancel()
		return fn(ctx, conn)
	}))
}

// invoke uses call to invoke a service's unary method.
func invoke[Service any, Req, Resp proto.Message](ctx context.Context, cs *connections, service func(*connection) Service,
	method func(Service, context.Context, Req, ...grpc.CallOption) (Resp, error), req Req,
) (resp Resp, err error) {
	err = cs.call(ctx, func(ctx context.Context, conn *connection) (err error) {
		if err = conn.checkLevel(ctx, gatedFeature(req)); err == nil {
			resp, err = method(service(conn), ctx, req)
		}
		return err
	})
	return resp, err
}

// do sends a non-blocking operation, with retries. The operation's lease IDs and tokens must
// belong to the current cluster.
func (cs *connections) do(ctx context.Context, op *pb.Operation) (*pb.Answer, error) {
	return cs.doIn(ctx, cs.cluster.Load(), op)
}

// doIn is like do, but for a given cluster, which may have been replaced.
func (cs *connections) doIn(ctx context.Context, in *cluster, op *pb.Operation) (answer *pb.Answer, err error) {
	err = cs.retry(ctx, cs.callTimeout, func(ctx context.Context, conn *connection) (err error) {
		if op.Id != 0 { // it has already been sent on a stream
			op = copyOperation(op)
		}
		answer, err = conn.send(ctx, op, attemptOptions{timeout: cs.attemptTimeout(), cluster: in})
		if err != nil && targetsCurrentHolders(op) && !isUnsent(err) {
			return forbidRetry(toError(err))
		}
		return err
	})
	return answer, cs.asUnavailable(err)
}

// tryOnce makes one attempt of an operation at the current endpoint. After an
// error it fails over, unless stay accepts that error.
func (cs *connections) tryOnce(ctx context.Context, op *pb.Operation, opts attemptOptions, stay func(*Error) bool) (*pb.Answer, error) {
	conn, _, err := cs.pick()
	if err != nil {
		return nil, err
	}
	cs.inFlight.Add(1)
	defer cs.inFlight.Add(-1)
	answer, err := conn.send(ctx, op, opts)
	if err == nil || errors.Is(err, ErrClosed) {
		return answer, err
	}
	e := toError(err)
	if !stay(e) {
		cs.failOver(conn, e.Leader)
	}
	return nil, e
}

// expiredContextError is the error of a call whose context was done before the call began,
// so that no server had time to respond.
type expiredContextError struct{ error }

// asUnavailable converts a timeout without any response to ErrUnavailable.
func (cs *connections) asUnavailable(err error) error {
	if before, ok := errors.AsType[expiredContextError](err); ok {
		return before.error
	}
	if err == nil || !isDeadline(err) || errors.Is(err, ErrUnavailable) {
		return err
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	e := &Error{Code: codes.Unavailable, Message: noResponse}
	return &unavailableError{endpointErrors{{cs.endpoints[cs.current], e}}, e, err}
}

// targetsCurrentHolders reports whether an operation applies to the holders that a lock has
// when the operation arrives. A retry could hit a later holder.
func targetsCurrentHolders(op *pb.Operation) bool {
	return op.GetForceRelease() != nil && op.GetForceRelease().GetToken() == 0 ||
		op.GetRecall() != nil && op.GetRecall().GetToken() == 0
}

// forbidRetry makes an error final if the server may have executed the operation.
func forbidRetry(e *Error) error {
	if notExecuted(e) || !isTransport(e) && !mayRetry(e) {
		return e
	}
	return &Error{
		Reason: "OUTCOME_UNKNOWN", Code: codes.Aborted,
		Message: "the outcome is unknown, and a retry could affect the next holder; check the lock, then retry with its token (" + e.Message + ")",
	}
}

// retry makes attempts until one succeeds or fails permanently, or ctx is done. If ctx has
// no deadline and timeout is nonzero, it also stops after timeout. The first attempt must
// enforce the timeout itself, which saves most calls a timer.
func (cs *connections) retry(ctx context.Context, timeout time.Duration, attempt func(context.Context, *connection) error) error {
	cs.inFlight.Add(1)
	defer cs.inFlight.Add(-1)
	pause := 10 * time.Millisecond
	var last endpointErrors
	ended := ctx.Err() != nil
	began := time.Now()
	var unreachableSince time.Time // when the servers stopped responding
	var tooLowSince time.Time      // when the level was first found too low
	for tries := 1; ; tries++ {
		if tries == 2 && timeout > 0 {
			if _, bounded := ctx.Deadline(); !bounded {
				var cancel context.CancelFunc
				ctx, cancel = context.WithDeadline(ctx, began.Add(timeout))
				defer cancel()
			}
		}
		conn, endpoints, err := cs.pick()
		if err != nil {
			return err
		}
		tried := began
		if tries > 1 {
			tried = time.Now()
		}
		err = attempt(ctx, conn)
		if err == nil {
			if cs.warned.Load() {
				cs.warned.Store(false)
			}
			return nil
		}
		if errors.Is(err, ErrClosed) {
			return ErrClosed
		}
		e := toError(err)
		clusterChanged := e.Reason == otherCluster && e != errOtherCluster
		if clusterChanged { // the next attempt targets the new cluster, if the operation allows that
			e = &Error{Code: codes.Unavailable, Message: e.Message}
		}
		if ctx.Err() != nil {
			if e.Code != codes.DeadlineExceeded && e.Code != codes.Canceled {
				if isDefinitive(e) {
					return e
				}
				last.add(conn.endpoint, e)
			}
			if ended {
				return expiredContextError{context.Cause(ctx)}
			}
			return last.contextError(ctx)
		}
		if e == errRetryAttempt {
			continue
		}
		if isTransport(e) || e.Reason == "SUPERSEDED" {
			e = &Error{Code: codes.Unavailable, Message: e.Message, Leader: e.Leader, permanent: e.permanent, noListener: e.noListener}
		}
		if !mayRetry(e) {
			return e
		}
		last.add(conn.endpoint, e)
		tooLow := e.Reason == levelTooLow
		if tooLow && tooLowSince.IsZero() {
			tooLowSince = time.Now()
		}
		if permanent := len(last) >= endpoints && last.allPermanent(); tooLow && (permanent || time.Since(tooLowSince) >= cs.callTimeout) {
			return e // an older member may hold the level down for a long time
		} else if permanent {
			return &unavailableError{last, e, nil}
		}
		absent := !cs.reached.Load() && len(last) >= endpoints && last.noListeners()
		if absent && cs.noServerTimeout > 0 && time.Since(began) >= cs.noServerTimeout {
			return &unavailableError{last, e, nil}
		}
		cs.logger.Debug("retrying", zap.String("endpoint", conn.endpoint), zap.Error(err))
		busy := e.Reason == "RESOURCE_EXHAUSTED" || clusterChanged || tooLow && !e.permanent // another server would not help
		if !busy {
			cs.failOver(conn, e.Leader)
		}
		if unreachableSince.IsZero() && e.Message == noResponse {
			unreachableSince = tried
		}
		if unreachableSince.IsZero() || cs.wasQueued(tried, e) {
			unreachableSince = time.Now()
		}
		if (time.Since(unreachableSince) >= warnAfter || absent && cs.noServerTimeout == 0) && cs.warned.CompareAndSwap(false, true) {
			cs.warn("waiting for a server", Warning{Err: &unavailableError{slices.Clone(last), e, nil}})
		}
		wait := pause/2 + rand.N(pause/2)
		if tries%endpoints != 0 && !busy { // another endpoint may be better
			wait = time.Millisecond
		} else {
			pause = min(pause*5/4, 500*time.Millisecond/time.Duration(endpoints)) // back off slowly, because an election takes only about 0.2 s
		}
		select {
		case <-ctx.Done():
			if tooLow {
				return e
			}
			return last.contextError(ctx)
		case <-cs.ctx.Done():
			return ErrClosed
		case <-time.After(wait):
		}
	}
}

// warnAfter is how long a call looks for a server before it warns.
const warnAfter = time.Second

// endpointErrors records the latest error from each endpoint.
type endpointErrors []endpointError

type endpointError struct {
	endpoint string
	err      *Error
}

func (r *endpointErrors) add(endpoint string, e *Error) {
	for i := range *r {
		if (*r)[i].endpoint == endpoint {
			(*r)[i].err = e
			return
		}
	}
	*r = append(*r, endpointError{endpoint, e})
}

// allPermanent reports whether every endpoint failed in a way that retries cannot fix.
func (r endpointErrors) allPermanent() bool {
	return !slices.ContainsFunc(r, func(one endpointError) bool { return !one.err.permanent })
}

// noListeners reports whether no server is listening on any endpoint.
func (r endpointErrors) noListeners() bool {
	return !slices.ContainsFunc(r, func(one endpointError) bool { return !one.err.noListener })
}

// contextError returns the error for a call whose context is done: the context's cause, plus
// any endpoint errors. It omits those if the caller canceled the call, because a server may
// well be available.
func (r endpointErrors) contextError(ctx context.Context) error {
	for _, one := range r {
		if mayRetry(one.err) && ctx.Err() != context.Canceled {
			return &unavailableError{r, &Error{Code: codes.Unavailable, Message: one.err.Message}, context.Cause(ctx)}
		}
	}
	return context.Cause(ctx)
}
