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

// maxAttempt bounds one attempt of a call that the server answers at once.
const maxAttempt = 5 * time.Second

func (cs *connections) attemptTimeout() time.Duration { return min(maxAttempt, cs.callTimeout) }

// call makes a call that a server answers at once. It tries the endpoints until
// the call succeeds, fails for good or times out.
func (cs *connections) call(ctx context.Context, fn func(context.Context, *connection) error) error {
	return cs.asUnavailable(cs.retry(ctx, cs.callTimeout, func(ctx context.Context, conn *connection) error {
		ctx, cancel := context.WithTimeout(ctx, cs.attemptTimeout())
		defer cancel()
		return fn(ctx, conn)
	}))
}

// invoke is call for one unary method of a service.
func invoke[Service any, Req, Resp proto.Message](ctx context.Context, cs *connections, service func(*connection) Service,
	method func(Service, context.Context, Req, ...grpc.CallOption) (Resp, error), req Req,
) (resp Resp, err error) {
	err = cs.call(ctx, func(ctx context.Context, conn *connection) (err error) {
		if err = conn.checkLevel(ctx, newest(req)); err == nil {
			resp, err = method(service(conn), ctx, req)
		}
		return err
	})
	return resp, err
}

// do is call for an operation whose lease ids and tokens belong to the current cluster.
func (cs *connections) do(ctx context.Context, op *pb.Operation) (*pb.Answer, error) {
	return cs.doIn(ctx, cs.cluster.Load(), op)
}

// doIn is do for a given cluster, which may have been replaced.
func (cs *connections) doIn(ctx context.Context, in *cluster, op *pb.Operation) (answer *pb.Answer, err error) {
	err = cs.retry(ctx, cs.callTimeout, func(ctx context.Context, conn *connection) (err error) {
		if op.Id != 0 { // it was on a stream before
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

// endedBefore is the error of a call whose context had ended before it began: no server
// had time to answer.
type endedBefore struct{ error }

// asUnavailable converts a timeout without any response to ErrUnavailable.
func (cs *connections) asUnavailable(err error) error {
	if before, ok := errors.AsType[endedBefore](err); ok {
		return before.error
	}
	if err == nil || !isDeadline(err) || errors.Is(err, ErrUnavailable) {
		return err
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	e := &Error{Code: codes.Unavailable, Message: noAnswer}
	return &unavailable{reasons{{cs.endpoints[cs.current], e}}, e, err}
}

// targetsCurrentHolders reports whether an operation applies to whoever holds a lock
// when it arrives. A retry could hit a later holder.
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
		Message: "it may have been done or not, and a repeat could hit the next holder: look at the lock, then name its token (" + e.Message + ")",
	}
}

// retry makes attempts until one succeeds, fails for good, or ctx ends. If ctx
// has no deadline, it also ends after the timeout, unless that is 0. The first
// attempt must enforce the timeout itself, which saves most calls a timer.
func (cs *connections) retry(ctx context.Context, timeout time.Duration, attempt func(context.Context, *connection) error) error {
	cs.inFlight.Add(1)
	defer cs.inFlight.Add(-1)
	pause := 10 * time.Millisecond
	var last reasons
	ended := ctx.Err() != nil
	began := time.Now()
	var away time.Time // since when no server answers
	var low time.Time  // since when the level is too low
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
		if clusterChanged { // the next attempt is for the cluster that answers, if it may be
			e = &Error{Code: codes.Unavailable, Message: e.Message}
		}
		if ctx.Err() != nil {
			if e.Code != codes.DeadlineExceeded && e.Code != codes.Canceled {
				if definite(e) {
					return e
				}
				last.add(conn.endpoint, e)
			}
			if ended {
				return endedBefore{context.Cause(ctx)}
			}
			return last.ended(ctx)
		}
		if e == errAskAgain {
			continue
		}
		if isTransport(e) || e.Reason == "SUPERSEDED" {
			e = &Error{Code: codes.Unavailable, Message: e.Message, Leader: e.Leader, lasting: e.lasting, absent: e.absent}
		}
		if !mayRetry(e) {
			return e
		}
		last.add(conn.endpoint, e)
		tooLow := e.Reason == levelTooLow
		if tooLow && low.IsZero() {
			low = time.Now()
		}
		if lasting := len(last) >= endpoints && last.lasting(); tooLow && (lasting || time.Since(low) >= cs.callTimeout) {
			return e // an older member may keep the level down for long
		} else if lasting {
			return &unavailable{last, e, nil}
		}
		absent := !cs.reached.Load() && len(last) >= endpoints && last.absent()
		if absent && cs.noServerTimeout > 0 && time.Since(began) >= cs.noServerTimeout {
			return &unavailable{last, e, nil}
		}
		cs.logger.Debug("retrying", zap.String("endpoint", conn.endpoint), zap.Error(err))
		busy := e.Reason == "RESOURCE_EXHAUSTED" || clusterChanged || tooLow && !e.lasting // another server would not help
		if !busy {
			cs.failOver(conn, e.Leader)
		}
		if away.IsZero() && e.Message == noAnswer {
			away = tried
		}
		if away.IsZero() || cs.wasQueued(tried, e) {
			away = time.Now()
		}
		if (time.Since(away) >= warnAfter || absent && cs.noServerTimeout == 0) && cs.warned.CompareAndSwap(false, true) {
			cs.warn("waiting for a server", Warning{Err: &unavailable{slices.Clone(last), e, nil}})
		}
		wait := pause/2 + rand.N(pause/2)
		if tries%endpoints != 0 && !busy { // another endpoint may be better
			wait = time.Millisecond
		} else {
			pause = min(pause*5/4, 500*time.Millisecond/time.Duration(endpoints)) // slowly: an election takes some 0.2 s
		}
		select {
		case <-ctx.Done():
			if tooLow {
				return e
			}
			return last.ended(ctx)
		case <-cs.ctx.Done():
			return ErrClosed
		case <-time.After(wait):
		}
	}
}

// warnAfter is how long a call looks for a server before it warns.
const warnAfter = time.Second

// reasons says, for each endpoint, why it did not answer.
type reasons []reason

type reason struct {
	endpoint string
	err      *Error
}

func (r *reasons) add(endpoint string, e *Error) {
	for i := range *r {
		if (*r)[i].endpoint == endpoint {
			(*r)[i].err = e
			return
		}
	}
	*r = append(*r, reason{endpoint, e})
}

// lasting reports whether no endpoint will answer, however often it is asked.
func (r reasons) lasting() bool {
	return !slices.ContainsFunc(r, func(one reason) bool { return !one.err.lasting })
}

// absent reports whether nobody listens at any endpoint.
func (r reasons) absent() bool {
	return !slices.ContainsFunc(r, func(one reason) bool { return !one.err.absent })
}

// ended is the error of a call whose context has ended: its own, and the reasons, if
// there are any, unless the caller has cancelled it. Then a server may well be there.
func (r reasons) ended(ctx context.Context) error {
	for _, one := range r {
		if mayRetry(one.err) && ctx.Err() != context.Canceled {
			return &unavailable{r, &Error{Code: codes.Unavailable, Message: one.err.Message}, context.Cause(ctx)}
		}
	}
	return context.Cause(ctx)
}
