package transport

import (
	"cmp"
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
	"github.com/distlock/distlock/transport/limits"
)

// relayLevel rules out a leader that would ignore a field that matters, because a relay does not
// inspect the operations. It must cover every level in ignoredByOlderBuilds.
const relayLevel = machine.LevelUnused

// relay passes a Multiplex stream of the HTTP gateway on to the leader, because HTTP clients cannot
// follow a redirect. As with a forwarded call, this node authenticates and the leader authorizes.
// isRelayed is false if this node must serve the stream itself.
func (f *forwarder) relay(ctx context.Context, in multiplexStream) (isRelayed bool, _ error) {
	call := callOf(ctx)
	if !call.conn.inMemory || f.cluster == nil || f.alone || !f.gate.reached(relayLevel) {
		return false, nil
	}
	wait, stopWaiting := context.WithTimeout(ctx, f.leaderTimeout)
	defer stopWaiting()
	conn, tenure, err := f.cluster.Leader(wait, laneStream)
	if err != nil || conn == nil {
		return err != nil, err
	}
	leave, admitted := f.enter(call.conn, laneStream)
	if !admitted {
		return true, &lease.ExhaustedError{What: "streams relayed to the leader", Max: maxForwarded}
	}
	defer leave()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(tenure, func() { cancel(lease.ErrOutcomeUnknown) })()
	outgoing := metadata.AppendToOutgoingContext(forwardedFor(ctx, call.caller.principal), fromKey, call.caller.from())
	desc := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	out, err := conn.NewStream(outgoing, desc, pb.StreamService_Multiplex_FullMethodName, grpc.ForceCodecV2(forwardCodec{wire.Proto}))
	if err != nil {
		return true, lease.ErrNotLeader
	}
	go func() { // exits with the call, which ends both streams
		if err := relayRequests(in, out, call.caller); err != nil {
			cancel(err)
		}
	}()
	err = relayResponses(out, in)
	return true, streamError(call.caller.auditDenial(cmp.Or(context.Cause(ctx), err)))
}

// relayRequests forwards the client's messages without decoding them. An Empty carries any message, as unknown fields.
func relayRequests(in multiplexStream, out grpc.ClientStream, c caller) error {
	var decoder wire.Operations
	for {
		var data []byte
		if err := in.RecvMsg(encoded{&data}); errors.Is(err, io.EOF) {
			return out.CloseSend()
		} else if err != nil {
			return err
		}
		if err := c.refresh(); err != nil {
			return err
		}
		operations, _ := decoder.Reset(data) // the leader rejects an invalid message
		c.call.conn.pace(min(max(operations, 1), limits.TurnSize))
		message := new(emptypb.Empty)
		message.ProtoReflect().SetUnknown(data)
		if out.SendMsg(message) != nil {
			return nil // relayResponses gets the reason
		}
	}
}

func relayResponses(from grpc.ClientStream, to multiplexStream) error {
	for {
		message := new(emptypb.Empty)
		switch err := from.RecvMsg(message); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		if err := to.SendMsg(message); err != nil {
			return err
		}
	}
}
