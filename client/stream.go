package client

import (
	"cmp"
	"context"
	"io"
	"runtime"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/fence"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
)

const (
	// maxMessage is about how large a message of gathered operations grows.
	maxMessage = 256 << 10
	// maxGathered bounds the operations in one.
	maxGathered = 4096
	// maxOnStream is the size above which an operation is sent as a single call:
	// one that the server finds too large would end the stream for all.
	maxOnStream = 128 << 10
)

// stream carries the client's operations on one connection: operations that
// arrive while a message is being sent leave together in the next one. Its
// first error ends it for good; every waiting attempt gets that error, and the
// next operation gets a new stream. Two goroutines belong to it, one that sends
// and one that receives.
type stream struct {
	conn    *connection
	cluster *cluster // that all its operations are for
	ctx     context.Context
	cancel  context.CancelFunc
	wake    chan struct{} // buffered, one: there is something to send

	// What attempts wait on, for reuse: channels once they were answered, and
	// timers, because a context with a deadline costs five times as much. They
	// belong to the stream, so that a client in a test's bubble of time keeps its
	// own.
	answers, timers sync.Pool

	mu    sync.Mutex
	last  uint64 // last id issued
	sent  uint64 // last id taken from the queue; ids leave it in order
	queue []*pb.Operation
	open  map[uint64]chan *pb.Answer // unanswered operations, by id; the channel is nil when nobody waits
	err   error                      // why it ended
}

// openStream returns a connection's stream to the current cluster.
func (c *connection) openStream() (*stream, error) {
	cs := c.pool
	if s := c.stream.Load(); s != nil && s.cluster == cs.cluster.Load() {
		return s, nil
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if s := c.stream.Load(); s != nil && s.cluster == cs.cluster.Load() {
		return s, nil
	}
	if cs.ctx.Err() != nil {
		return nil, ErrClosed
	}
	s := &stream{conn: c, cluster: cs.cluster.Load(), wake: make(chan struct{}, 1), open: make(map[uint64]chan *pb.Answer)}
	s.ctx, s.cancel = context.WithCancel(forCluster(cs.ctx, s.cluster))
	c.stream.Store(s)
	cs.group.Go(s.run)
	return s, nil
}

// run opens the stream and sends until it ends.
func (s *stream) run() {
	ctx := s.ctx
	defer s.cancel()
	// When a server has not looked at a message, gRPC sends what it has kept
	// again on another connection, and blocks Send until there is one. It must
	// keep nothing: the caller knows better where to ask again. Only the first
	// message is sent like that, before anybody receives.
	rpc, err := pb.NewStreamServiceClient(s.conn).Multiplex(ctx, grpc.ForceCodecV2(wire.Codec{CodecV2: wire.Proto}), grpc.MaxRetryRPCBufferSize(0))
	if err != nil {
		s.end(err)
		return
	}
	receiving := false
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			if !receiving {
				s.end(ctx.Err())
			}
			return
		}
		// Let others that are about to ask join this message.
		runtime.Gosched()
		for msg := s.gather(); msg != nil; msg = s.gather() {
			err := rpc.Send(msg)
			if !receiving {
				receiving = true
				s.conn.pool.group.Go(func() { // run is in the group already
					s.end(s.receive(rpc))
					s.cancel()
				})
			}
			if err != nil {
				<-ctx.Done() // receive finds out why
				return
			}
		}
	}
}

// gather makes a message of the queued operations; nil when there are none.
func (s *stream) gather() *pb.MultiplexRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, bytes := 0, 0
	for n < len(s.queue) && n < maxGathered && bytes < maxMessage {
		bytes += sizeOf(s.queue[n])
		n++
	}
	if n == 0 {
		return nil
	}
	msg := &pb.MultiplexRequest{Operations: s.queue[:n:n]}
	s.sent = s.queue[n-1].Id
	if s.queue = s.queue[n:]; len(s.queue) == 0 {
		s.queue = make([]*pb.Operation, 0, n) // the next message is likely to be as long
	}
	return msg
}

func (s *stream) receive(rpc grpc.BidiStreamingClient[pb.MultiplexRequest, pb.MultiplexResponse]) error {
	cs := s.conn.pool
	clusterID := "" // as the server reports it, until one of its messages is authoritative
	for msg := new(pb.MultiplexResponse); ; msg.Reset() {
		if err := rpc.RecvMsg(msg); err != nil {
			return err
		}
		if clusterID = cmp.Or(msg.GetClusterId(), clusterID); clusterID != "" && isAuthoritative(msg) {
			cs.observeCluster(s.cluster, clusterID)
			clusterID = ""
		}
		var undo []*pb.Hold
		s.mu.Lock()
		for _, a := range msg.GetAnswers() {
			waits, ok := s.open[a.GetId()]
			delete(s.open, a.GetId())
			switch {
			case waits != nil:
				waits <- a
			case ok && a.GetAcquire().GetHold().GetRequestId() == 0 && a.GetAcquire() != nil:
				// Cancelled, and granted at the same time. Without a request id nobody
				// could abandon it.
				undo = append(undo, a.GetAcquire().GetHold())
			}
		}
		s.mu.Unlock()
		for _, g := range undo {
			s.post(releaseOperation(g.GetLeaseId(), "", fence.Token(g.GetToken())), nil)
		}
		for _, l := range msg.GetLosses() {
			cs.events.lost(s.cluster, l)
		}
		for _, r := range msg.GetRecalls() {
			cs.events.recalled(r)
		}
	}
}

// end fails everything that still waits.
func (s *stream) end(err error) {
	s.conn.stream.CompareAndSwap(s, nil)
	switch code := status.Code(err); {
	case s.conn.pool.ctx.Err() != nil:
		err = ErrClosed
	case err == io.EOF, code == codes.Canceled, code == codes.Internal, code == codes.Unknown:
		// Whatever broke the stream, its operations may be tried again.
		why, _ := plain(status.Convert(err))
		err = status.Error(codes.Unavailable, "the stream ended: "+why)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	for _, waits := range s.open {
		if waits != nil {
			close(waits)
		}
	}
	s.open, s.queue = nil, nil
}

// post queues an operation. Its answer goes to waits, a buffered channel that
// is closed instead when the stream ends. The id is for cancelling the
// operation.
func (s *stream) post(op *pb.Operation, waits chan *pb.Answer) (id uint64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, unsent{s.err}
	}
	s.last++
	op.Id = s.last
	if _, cancels := op.Call.(*pb.Operation_Cancel); !cancels { // a Cancel is not answered
		s.open[op.Id] = waits
	}
	s.queue = append(s.queue, op)
	if len(s.queue) == 1 {
		signal(s.wake)
	}
	return op.Id, nil
}

// forget is called by a caller that no longer waits for an operation, and reports
// whether the server will never see it. A queued Acquire or Grant is dropped; anything
// else is still sent.
func (s *stream) forget(id uint64, op *pb.Operation) (dropped bool) {
	acquire := op.GetAcquire() != nil
	s.mu.Lock()
	_, open := s.open[id]
	dropped = id > s.sent && (s.err != nil || acquire || op.GetGrant() != nil)
	if dropped {
		s.queue = slices.DeleteFunc(s.queue, func(queued *pb.Operation) bool { return queued == op })
		delete(s.open, id)
	} else if open {
		s.open[id] = nil
	}
	s.mu.Unlock()
	if acquire && open && !dropped {
		s.post(&pb.Operation{Call: &pb.Operation_Cancel{Cancel: &pb.CancelRequest{Id: id}}}, nil)
	}
	return dropped
}

// do makes one attempt of an operation. The operation is sent even if ctx has
// ended; an Acquire that nobody waits for any more is cancelled.
func (s *stream) do(ctx context.Context, op *pb.Operation, opts attemptOptions) (*pb.Answer, error) {
	waits, ok := s.answers.Get().(chan *pb.Answer)
	if !ok {
		waits = make(chan *pb.Answer, 1)
	}
	id, err := s.post(op, waits)
	if err != nil {
		s.answers.Put(waits)
		return nil, err
	}
	var bound <-chan time.Time
	if opts.timeout > 0 {
		timer, ok := s.timers.Get().(*time.Timer)
		if ok {
			timer.Reset(opts.timeout)
		} else {
			timer = time.NewTimer(opts.timeout)
		}
		bound = timer.C
		defer func() {
			timer.Stop()
			s.timers.Put(timer)
		}()
	}
	var closed <-chan struct{}
	if opts.closing != nil {
		closed = opts.closing.Done()
	}
	select {
	case a, ok := <-waits:
		if !ok {
			s.mu.Lock()
			defer s.mu.Unlock()
			if id > s.sent {
				return nil, unsent{s.err}
			}
			return nil, s.err
		}
		s.answers.Put(waits)
		if f := a.GetFailure(); f != nil {
			return nil, failed(f)
		}
		return a, nil
	case <-ctx.Done():
		err = status.FromContextError(ctx.Err()).Err()
	case <-bound:
		err = status.FromContextError(context.DeadlineExceeded).Err()
	case <-opts.again:
		err = errAskAgain
	case <-closed:
		err = ErrClosed
	}
	if s.forget(id, op) {
		err = unsent{err}
	}
	return nil, err
}

// failed is the error that a single call would have had.
func failed(f *pb.Failure) *Error {
	e := &Error{
		Code: codes.Code(f.GetCode()), Message: f.GetMessage(), Reason: f.GetReason(), Leader: f.GetMetadata()["leader"],
	}
	if f.GetProblem() != nil {
		e.problem(f.GetProblem())
	}
	return e
}

// sizeOf returns about the size of an operation in a message.
func sizeOf(op *pb.Operation) int {
	const small = 32
	switch call := op.GetCall().(type) {
	case *pb.Operation_Acquire:
		return sizeOfAcquire(call.Acquire)
	case *pb.Operation_Release:
		return small + len(call.Release.GetName())
	case *pb.Operation_KeepAlive:
		return small + 9*(len(call.KeepAlive.GetLeaseIds())+len(call.KeepAlive.GetRequestIds()))
	case *pb.Operation_Abandon:
		return small + 9*len(call.Abandon.GetRequestIds())
	}
	return small + proto.Size(op)
}

func sizeOfAcquire(r *pb.AcquireRequest) int {
	n := 64 + len(r.GetOwner()) + len(r.GetActor())
	for _, name := range r.GetNames() {
		n += len(name) + 4
	}
	for k, v := range r.GetMetadata() {
		n += len(k) + len(v) + 8
	}
	return n
}
