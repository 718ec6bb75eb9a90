package transport

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
	"github.com/distlock/distlock/proto/wire"
	"github.com/distlock/distlock/transport/limits"
)

const (
	// maxStreamOperations limits a stream's in-flight operations and unsent responses. At the
	// limit, the server stops reading the stream. Waits do not count, because a release must be
	// able to get past them. The nth stream on a connection gets 1/n of the limit.
	maxStreamOperations = 8192
	minStreamOperations = 16
	// maxConnWaits limits the waiting acquisitions on all streams of a connection, and
	// maxConnOperations its other operations. A message that does not fit is submitted in parts.
	maxConnWaits, maxConnOperations = 65_536, 16_384
	// maxOperations limits the operations in one message.
	maxOperations = 8192
)

type streamService struct {
	pb.UnimplementedStreamServiceServer
	cfg     *Config
	work    workers
	cluster *clusterID
	forward *forwarder
}

type multiplexStream = grpc.BidiStreamingServer[pb.MultiplexRequest, pb.MultiplexResponse]

// Multiplex serves many operations on one stream, or relays it to the leader.
func (s *streamService) Multiplex(stream multiplexStream) error {
	ctx, stop := callerOf(stream.Context()).monitor(stream.Context(), func(*caller) error { return nil })
	defer stop()
	if isRelayed, err := s.forward.relay(ctx, stream); isRelayed {
		return err
	}
	return s.serve(ctx, stream)
}

// beginStream returns the limits of a new stream, and a function to call when it ends.
func (c *conn) beginStream() (operations int, share *lease.Share, end func()) {
	if c.peer { // each relayed stream stands for a client connection
		return maxStreamOperations, lease.NewShare(maxConnWaits, maxConnOperations), func() {}
	}
	nth := int(c.streams.Add(1))
	return max(maxStreamOperations/nth, minStreamOperations), c.share, func() { c.streams.Add(-1) }
}

// serve executes a stream's operations. The calling goroutine writes and a second one reads; both
// exit with the call. They communicate through the manager's port, so operations do not need their
// own goroutines.
func (s *streamService) serve(ctx context.Context, stream multiplexStream) (err error) {
	call := callOf(ctx)
	operations, share, endStream := call.conn.beginStream()
	defer endStream()
	port := s.cfg.Manager.NewPort(operations, share)
	defer func() {
		mayReconnect := call.ctx.Err() != nil && !call.conn.clientCanceled()
		if rejected, ok := errors.AsType[*auth.AuthError](err); ok {
			call.caller.auditDenial(err)
			mayReconnect = mayReconnect || rejected.Reason == auth.TokenExpired || rejected.Reason == auth.IssuerUnavailable
			err = streamError(err)
		}
		port.Close(mayReconnect)
	}()
	breaks := &pendingBreaks{audit: s.cfg.Access.Audit}
	defer breaks.close()

	r := reader{streamService: s, stream: stream, port: port, caller: call.caller, breaks: breaks}
	w := writer{cfg: s.cfg, stream: stream, port: port, caller: call.caller, breaks: breaks, cluster: s.cluster}
	read := make(chan error, 1)
	go func() { read <- r.run(ctx) }()
	var end error
	for draining, done := false, ctx.Done(); !draining || !port.Idle(); {
		select {
		case <-port.Ready():
			if err := cmp.Or(w.flush(), port.Err()); err != nil {
				return err
			}
			if port.IsDeposed() && port.Idle() { // the client must renew at the next leader to get its pushes
				return lease.ErrNotLeader
			}
		case err := <-read:
			if !errors.Is(err, io.EOF) && ctx.Err() == nil {
				return err
			}
			draining = true // no more requests; finish those in flight
		case <-done:
			if err := accessLost(ctx, nil); err != nil {
				return err
			}
			// The server is stopping. The manager responds to all waiters and rejects new work.
			draining, done, end = true, nil, context.Cause(ctx)
		case <-call.ctx.Done():
			return call.ctx.Err()
		}
	}
	return end
}

// reader submits the operations of a stream to its port. It reuses its buffers.
type reader struct {
	*streamService
	stream  multiplexStream
	port    *lease.Port
	caller  caller
	breaks  *pendingBreaks
	data    []byte
	decoder wire.Operations
	ops     operations
	left    int // operations of data that have not been decoded
	// hasLongLists means that decoder and ops may have grown too much for an idle stream to keep.
	hasLongLists bool
}

// maxIdleBuffer limits the buffer that a stream keeps between messages.
const maxIdleBuffer = 16 << 10

// run reads messages until the stream ends.
func (r *reader) run(ctx context.Context) (err error) {
	defer recoverCall(r.cfg.Logger, pb.StreamService_Multiplex_FullMethodName, &err)
	for {
		if err := r.port.Room(ctx); err != nil {
			return err
		}
		if err := r.stream.RecvMsg(encoded{&r.data}); err != nil {
			return err
		}
		if err := r.submitMessage(ctx); err != nil {
			return err
		}
		r.caller.call.limited.Consumed(len(r.data))
		if cap(r.data) > maxIdleBuffer || r.hasLongLists {
			r.data, r.decoder, r.ops, r.hasLongLists = nil, wire.Operations{}, operations{}, false
		}
	}
}

// submitMessage submits the operations in r.data, each as soon as the port has room for it.
func (r *reader) submitMessage(ctx context.Context) (err error) {
	if r.left, err = r.decoder.Reset(r.data); err != nil {
		return decodeError(&pb.MultiplexRequest{}, r.data)
	}
	if r.left > maxOperations {
		return &lease.InvalidError{Field: "operations", Msg: "must be at most " + strconv.Itoa(maxOperations) + ", got " + strconv.Itoa(r.left)}
	}
	for {
		batch, err := r.decode(ctx)
		if err != nil {
			return err
		}
		r.submit(batch)
		if r.left == 0 {
			return nil
		}
		if err := r.port.Room(ctx); err != nil {
			return err
		}
	}
}

// submit passes a batch to the port, in chunks if the client is being paced.
func (r *reader) submit(batch *lease.Batch) {
	conn := r.caller.call.conn
	if conn.limited != nil {
		conn.limited.Started(batch.Len() + conn.share.UnderWay())
	}
	if conn.limited == nil || !conn.limited.Paced() {
		r.port.Submit(batch)
		return
	}
	for part := range batch.Parts(limits.TurnSize) {
		r.port.Submit(part)
		conn.pace(min(max(batch.Len(), 1), limits.TurnSize))
	}
}

// decode returns as many of the remaining operations as the port has room for.
func (r *reader) decode(ctx context.Context) (*lease.Batch, error) {
	if err := r.work.enter(ctx); err != nil {
		return nil, err
	}
	defer r.work.leave()
	if err := r.caller.refresh(); err != nil {
		return nil, err
	}
	const typicalBatch = 256
	batch := r.port.Batch(min(r.left, typicalBatch))
	for ; r.left > 0 && !batch.IsFull(); r.left-- {
		if err := r.add(ctx, batch, r.decoder.Next()); err != nil {
			return nil, err
		}
	}
	return batch, nil
}

var errNoOperationID = &lease.InvalidError{Field: "id", Msg: "must be greater than 0"}

// add adds an encoded operation to a batch, which does not retain it. An error ends the stream.
func (r *reader) add(ctx context.Context, b *lease.Batch, data []byte) error {
	long := len(data) > lease.MaxText // the lowest limit on strings
	r.hasLongLists = r.hasLongLists || len(data) > shortMessage
	if err := checkLists((*pb.Operation)(nil), data); err != nil {
		id := wire.OperationID(data)
		if id == 0 {
			return errNoOperationID
		}
		b.Refuse(id, err)
		return nil
	}
	in, err := r.decoder.Decode(data)
	if err != nil {
		return decodeError(&pb.MultiplexRequest{}, r.data)
	}
	id := in.GetId()
	if id == 0 {
		return errNoOperationID
	}
	if c, ok := in.GetCall().(*pb.Operation_Cancel); ok {
		b.Cancel(c.Cancel.GetId())
		return nil
	}
	req := requestOf(in)
	var op lease.Operation
	if long {
		err = checkText(req)
	}
	if err == nil {
		op, err = r.ops.convert(ctx, req)
	}
	if err == nil {
		err = r.caller.submit(op)
	}
	if err != nil {
		b.Refuse(id, err)
		return nil
	}
	tag := id
	if r.caller.mayBreak(op) && !r.caller.endsOwnHolds(op) {
		tag = rand.Uint64() // otherwise a client could hide a break behind another operation with its ID
		r.breaks.add(tag, pendingBreak{id, r.caller.breakEvent(op)})
	}
	b.Add(tag, op)
	return nil
}

// requestOf returns the request in an operation.
func requestOf(op *pb.Operation) any {
	switch c := op.GetCall().(type) {
	case *pb.Operation_Acquire:
		return c.Acquire
	case *pb.Operation_Release:
		return c.Release
	case *pb.Operation_Abandon:
		return c.Abandon
	case *pb.Operation_CheckToken:
		return c.CheckToken
	case *pb.Operation_ForceRelease:
		return c.ForceRelease
	case *pb.Operation_Grant:
		return c.Grant
	case *pb.Operation_KeepAlive:
		return c.KeepAlive
	case *pb.Operation_Revoke:
		return c.Revoke
	case *pb.Operation_SetMetadata:
		return c.SetMetadata
	case *pb.Operation_Recall:
		return c.Recall
	}
	return nil
}

// writer sends a port's replies, losses and recalls. It reuses its buffers.
type writer struct {
	cfg     *Config
	stream  multiplexStream
	port    *lease.Port
	caller  caller
	breaks  *pendingBreaks
	cluster *clusterID // nil once the ID has been sent
	replies []lease.Reply
	losses  []lease.Loss
	grant   wire.Granted
	done    pb.Answer // reused for releases
}

// flush sends everything pending on the port. It blocks while the client is not reading.
func (w *writer) flush() (err error) {
	w.replies, w.losses = w.port.Take(w.replies, w.losses)
	recalls := w.port.Recalls()
	if len(w.replies)+len(w.losses)+len(recalls) == 0 {
		return nil
	}
	observeReplies(w.cfg.Observer, w.replies)
	if err := w.caller.refresh(); err != nil {
		return err
	}
	out, sent := bufferFor(len(w.replies)+len(w.losses)+len(recalls)), 0
	if w.cluster != nil {
		id, settled := w.cluster.get()
		if *out = wire.AppendCluster(*out, id); settled {
			w.cluster = nil
		}
	}
	for i := range w.replies {
		r := &w.replies[i]
		if !w.breaks.resolve(r) {
			w.caller.auditForeignRelease(r)
		}
		if r.Err != nil || r.KeptAlive != nil { // other replies have nothing to audit or redact
			w.caller.auditOwnership(r)
			w.caller.redact(r)
		}
		if kept := r.KeptAlive; kept != nil {
			w.caller.call.conn.pace((len(kept.Leases) + len(kept.Requests)) / smallRenewal)
		}
		answer := w.answer(r)
		if f := answer.GetFailure(); f != nil {
			w.cfg.Refused(f.GetReason())
			w.caller.call.conn.pace(1)
		}
		if *out, err = wire.AppendAnswer(*out, answer); err != nil {
			return err
		}
		r.KeptAlive, r.Err = nil, nil // they may be large, and send may block
		if len(*out) > messageBytes {
			if err := w.send(out, w.replies[sent:i+1]); err != nil {
				return err
			}
			out, sent = bufferFor(len(w.replies)-i), i+1
		}
	}
	for _, l := range w.losses {
		*out, err = wire.AppendLoss(*out, &pb.Loss{
			LeaseId: uint64(l.Lease), Token: uint64(l.Token), Cause: pb.EndCause(l.Cause), By: l.By, ByPrincipal: l.ByPrincipal,
			Reason: l.Reason,
		})
		if err != nil {
			return err
		}
	}
	for _, r := range recalls {
		if *out, err = wire.AppendRecall(*out, recallProto(r.Recalled, r.Lease, r.Token, 0)); err != nil {
			return err
		}
	}
	if len(*out) == 0 {
		return nil
	}
	return w.send(out, w.replies[sent:])
}

// bufferFor returns a buffer sized for the given number of answers, up to a full message.
func bufferFor(answers int) *[]byte {
	const answerBytes = 64
	return wire.Buffer(min(max(wire.SmallBuffer, answerBytes*answers), largestPooled))
}

func (w *writer) send(out *[]byte, replies []lease.Reply) error {
	if err := w.stream.SendMsg(encoded{out}); err != nil {
		return err
	}
	w.port.Sent(replies)
	clear(replies)
	return nil
}

// answer converts a reply. The result is only valid until the next call.
func (w *writer) answer(r *lease.Reply) *pb.Answer {
	if r.Hold != nil && r.Err == nil {
		w.grant.Reset()
		fillGranted(&w.grant, r.Hold, r.TTL)
		w.grant.Answer.Id = r.Tag
		return &w.grant.Answer
	}
	if r.Op == lease.OpRelease && r.Err == nil {
		w.done.Id, w.done.Result = r.Tag, released
		return &w.done
	}
	if r.Op == lease.OpRevokeLease && r.Err == nil && w.cfg.Manager.IsEnding(r.Lease) {
		return &pb.Answer{Id: r.Tag, Result: &pb.Answer_Revoke{Revoke: &pb.RevokeResponse{Freeing: true}}}
	}
	return answer(r)
}

// Empty results are shared between answers.
var (
	released      = &pb.Answer_Release{Release: &pb.ReleaseResponse{}}
	abandoned     = &pb.Answer_Abandon{Abandon: &pb.AbandonResponse{}}
	forceReleased = &pb.Answer_ForceRelease{ForceRelease: &pb.ForceReleaseResponse{}}
	recalled      = &pb.Answer_Recall{Recall: &pb.RecallResponse{}}
	revoked       = &pb.Answer_Revoke{Revoke: &pb.RevokeResponse{}}
)

func answer(r *lease.Reply) *pb.Answer {
	out := &pb.Answer{Id: r.Tag}
	if r.Err != nil {
		out.Result = &pb.Answer_Failure{Failure: failure(r.Err)}
		return out
	}
	switch r.Op {
	case lease.OpRelease:
		out.Result = released
	case lease.OpAbandon:
		out.Result = abandoned
	case lease.OpForceRelease:
		out.Result = forceReleased
	case lease.OpRevokeLease:
		out.Result = revoked
	case lease.OpRecall:
		out.Result = recalled
	case lease.OpSetMetadata:
		out.Result = &pb.Answer_SetMetadata{SetMetadata: &pb.SetMetadataResponse{Revision: r.Revision}}
	case lease.OpGrantLease:
		out.Result = &pb.Answer_Grant{Grant: &pb.GrantResponse{LeaseId: uint64(r.Lease), Ttl: durationpb.New(r.TTL)}}
	case lease.OpCheckToken:
		out.Result = &pb.Answer_CheckToken{CheckToken: tokenCheck(*r.Check)}
	case lease.OpKeepAlive:
		kept, err := keepAliveResponse(r.KeptAlive)
		if err != nil {
			out.Result = &pb.Answer_Failure{Failure: failure(err)}
			break
		}
		out.Result = &pb.Answer_KeepAlive{KeepAlive: kept}
	}
	return out
}

// failure is like toStatus, but returns a message for use on a stream.
func failure(err error) *pb.Failure {
	info, problem := details(err)
	markNotExecuted(info) // no member repeats an operation of a stream
	return &pb.Failure{
		Code: int32(reason.Code(info.GetReason())), Message: truncateMessage(err.Error()), Reason: info.GetReason(),
		Metadata: info.GetMetadata(), Problem: problem,
	}
}

// streamError returns the error with which a stream ends. ISSUER_UNAVAILABLE would imply that the
// operations in flight had no effect.
func streamError(err error) error {
	if rejected, ok := errors.AsType[*auth.AuthError](err); ok && rejected.Reason == auth.IssuerUnavailable {
		return lease.ErrOutcomeUnknown
	}
	return err
}
