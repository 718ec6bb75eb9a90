package bench

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// forwardedStream imitates a Multiplex stream on a follower, which serves only unary calls and watches.
type forwardedStream struct {
	ctx       context.Context
	conn      *grpc.ClientConn
	responses chan *pb.MultiplexResponse
	fail      context.CancelCauseFunc
}

func newForwardedStream(ctx context.Context, conn *grpc.ClientConn) *forwardedStream {
	s := &forwardedStream{conn: conn, responses: make(chan *pb.MultiplexResponse)}
	s.ctx, s.fail = context.WithCancelCause(ctx)
	return s
}

// Send makes one concurrent call for each operation.
func (s *forwardedStream) Send(msg *pb.MultiplexRequest) error {
	for _, op := range proto.CloneOf(msg).GetOperations() {
		go func() {
			answer, err := s.call(op)
			s.deliver(&pb.MultiplexResponse{Answers: []*pb.Answer{answer}}, err)
		}()
	}
	return nil
}

func (s *forwardedStream) call(op *pb.Operation) (*pb.Answer, error) {
	switch r := op.GetCall().(type) {
	case *pb.Operation_Acquire:
		resp, err := pb.NewLockServiceClient(s.conn).Acquire(s.ctx, r.Acquire)
		return &pb.Answer{Id: op.GetId(), Result: &pb.Answer_Acquire{Acquire: resp}}, err
	case *pb.Operation_Release:
		resp, err := pb.NewLockServiceClient(s.conn).Release(s.ctx, r.Release)
		return &pb.Answer{Id: op.GetId(), Result: &pb.Answer_Release{Release: resp}}, err
	}
	resp, err := pb.NewLeaseServiceClient(s.conn).KeepAlive(s.ctx, op.GetKeepAlive())
	return &pb.Answer{Id: op.GetId(), Result: &pb.Answer_KeepAlive{KeepAlive: resp}}, err
}

// watchLosses reports every ended hold under prefix as the loss of its lease.
func (s *forwardedStream) watchLosses(prefix string) {
	watch, err := pb.NewLockServiceClient(s.conn).Watch(s.ctx, &pb.WatchRequest{Prefix: prefix})
	for err == nil {
		var events *pb.WatchResponse
		events, err = watch.Recv()
		msg := &pb.MultiplexResponse{}
		for _, e := range events.GetEvents() {
			if e.GetKind() == pb.Event_KIND_ENDED {
				msg.Losses = append(msg.Losses, &pb.Loss{LeaseId: e.GetLeaseId()})
			}
		}
		s.deliver(msg, err)
	}
	s.fail(err)
}

// deliver passes msg to Recv, or ends the stream with err.
func (s *forwardedStream) deliver(msg *pb.MultiplexResponse, err error) {
	if err != nil {
		s.fail(err)
		return
	}
	select {
	case s.responses <- msg:
	case <-s.ctx.Done():
	}
}

// Recv returns the next response.
func (s *forwardedStream) Recv() (*pb.MultiplexResponse, error) {
	select {
	case msg := <-s.responses:
		return msg, nil
	case <-s.ctx.Done():
		return nil, context.Cause(s.ctx)
	}
}
