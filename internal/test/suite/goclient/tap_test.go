package goclient

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/client"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// tap intercepts the operations and responses on a client's streams, and can respond in
// place of the server.
type tap struct {
	// out receives each operation before it is sent. It returns nil to send it, a response
	// to use instead of the server's, or dropOperation.
	out func(op *pb.Operation) *pb.Answer
	// in receives each response, and may delay it.
	in func(a *pb.Answer)
}

// dropOperation is returned by tap.out to drop an operation without a response.
var dropOperation = &pb.Answer{}

func (p *tap) option() client.Option {
	return client.WithDialOptions(grpc.WithChainStreamInterceptor(
		func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			stream, err := open(ctx, desc, cc, method, opts...)
			if err != nil || !strings.HasSuffix(method, "/Multiplex") {
				return stream, err
			}
			t := &tapped{ClientStream: stream, tap: p, injected: make(chan *pb.MultiplexResponse, 1000), received: make(chan receivedMessage)}
			go t.receive()
			return t, nil
		}))
}

type tapped struct {
	grpc.ClientStream
	tap      *tap
	injected chan *pb.MultiplexResponse
	received chan receivedMessage
}

type receivedMessage struct {
	msg *pb.MultiplexResponse
	err error
}

func (t *tapped) SendMsg(m any) error {
	msg, ok := m.(*pb.MultiplexRequest)
	if !ok || t.tap.out == nil {
		return t.ClientStream.SendMsg(m)
	}
	pass, made := &pb.MultiplexRequest{}, &pb.MultiplexResponse{}
	for _, op := range msg.GetOperations() {
		switch a := t.tap.out(op); a {
		case nil:
			pass.Operations = append(pass.Operations, op)
		case dropOperation:
		default:
			a = proto.CloneOf(a)
			a.Id = op.GetId()
			made.Answers = append(made.Answers, a)
		}
	}
	if len(made.Answers) > 0 {
		t.injected <- made
	}
	return t.ClientStream.SendMsg(pass)
}

func (t *tapped) receive() {
	for {
		c := receivedMessage{msg: &pb.MultiplexResponse{}}
		c.err = t.ClientStream.RecvMsg(c.msg)
		select {
		case t.received <- c:
		case <-t.Context().Done():
			return
		}
		if c.err != nil {
			return
		}
	}
}

func (t *tapped) RecvMsg(m any) error {
	var msg *pb.MultiplexResponse
	select {
	case msg = <-t.injected:
	case c := <-t.received:
		if c.err != nil {
			return c.err
		}
		msg = c.msg
	case <-t.Context().Done():
		return status.FromContextError(t.Context().Err()).Err()
	}
	for _, a := range msg.GetAnswers() {
		if t.tap.in != nil {
			t.tap.in(a)
		}
	}
	proto.Merge(m.(proto.Message), msg)
	return nil
}

// onCalls intercepts a client's unary calls. call makes the real call.
func onCalls(fn func(ctx context.Context, method string, call func(context.Context) error) error) client.Option {
	return client.WithDialOptions(grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			return fn(ctx, method, func(ctx context.Context) error { return invoke(ctx, method, req, reply, cc, opts...) })
		}))
}

// withUnaryIf returns opts, plus WithUnary if unary is set.
func withUnaryIf(unary bool, opts ...client.Option) []client.Option {
	if unary {
		opts = append(opts, client.WithUnary())
	}
	return opts
}

func failure(code codes.Code, reason string) *pb.Answer {
	return &pb.Answer{Result: &pb.Answer_Failure{Failure: &pb.Failure{Code: int32(code), Reason: reason, Message: reason}}}
}
