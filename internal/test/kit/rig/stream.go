package rig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// StreamOne runs one operation on a new stream. If release is set, it releases any resulting hold.
func (r *Server) StreamOne(ctx context.Context, op *pb.Operation, release bool) error {
	s, err := pb.NewStreamServiceClient(r.Conn).Multiplex(ctx)
	if err != nil {
		return err
	}
	defer s.CloseSend()
	send := func(op *pb.Operation) (*pb.Answer, error) {
		if err := s.Send(&pb.MultiplexRequest{Operations: []*pb.Operation{op}}); err != nil && !errors.Is(err, io.EOF) {
			return nil, err // after EOF, Recv returns the actual error
		}
		for {
			resp, err := s.Recv()
			if err != nil {
				return nil, err
			}
			for _, a := range resp.GetAnswers() {
				return a, nil
			}
		}
	}
	a, err := send(op)
	if err != nil {
		return err
	}
	if f := a.GetFailure(); f != nil {
		return status.Error(codes.Code(f.GetCode()), f.GetMessage())
	}
	if hold := a.GetAcquire().GetHold(); release && hold != nil {
		_, err = send(&pb.Operation{Id: 2, Call: &pb.Operation_Release{Release: &pb.ReleaseRequest{LeaseId: hold.GetLeaseId(), Token: hold.GetToken()}}})
	}
	return err
}

// MuxStream is a Multiplex stream.
type MuxStream struct {
	t *testing.T
	grpc.BidiStreamingClient[pb.MultiplexRequest, pb.MultiplexResponse]
	Losses []*pb.Loss
}

func Multiplex(t *testing.T, ctx context.Context, conn *grpc.ClientConn) *MuxStream {
	t.Helper()
	s, err := pb.NewStreamServiceClient(conn).Multiplex(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return &MuxStream{t: t, BidiStreamingClient: s}
}

func (p *MuxStream) SendAll(ops ...*pb.Operation) {
	p.t.Helper()
	if err := p.Send(&pb.MultiplexRequest{Operations: ops}); err != nil {
		p.t.Fatal(err)
	}
}

// Receive returns the next n responses, by operation ID.
func (p *MuxStream) Receive(n int) map[uint64]*pb.Answer {
	p.t.Helper()
	got := make(map[uint64]*pb.Answer)
	for len(got) < n {
		msg, err := p.Recv()
		if err != nil {
			p.t.Fatalf("after %d of %d responses: %v", len(got), n, err)
		}
		for _, a := range msg.GetAnswers() {
			got[a.GetId()] = a
		}
		p.Losses = append(p.Losses, msg.GetLosses()...)
	}
	return got
}

func AcquireOp(id uint64, name string, wait bool) *pb.Operation {
	return &pb.Operation{Id: id, Call: &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{
		Names: []string{name}, Ttl: Span(time.Minute), RequestId: id, WaitForever: wait, Owner: fmt.Sprint("o", id),
	}}}
}

func ReleaseOp(id uint64, g *pb.Hold) *pb.Operation {
	return &pb.Operation{Id: id, Call: &pb.Operation_Release{Release: &pb.ReleaseRequest{LeaseId: g.GetLeaseId(), Token: g.GetToken()}}}
}
