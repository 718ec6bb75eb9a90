package transport

import (
	"context"
	"fmt"
	"slices"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/proto/wire"
)

// gRPC fails an undecodable request with INTERNAL before any interceptor runs. This server
// returns INVALID_ARGUMENT and names the field instead. To do so, the codec stores the error
// in an envelope rather than failing, and the handler's decode function returns it.

// envelope carries a message to the codec and an error back.
type envelope struct {
	msg any
	err error
}

// codec wraps gRPC's protobuf codec and limits requests to max bytes.
type codec struct {
	encoding.CodecV2
	max int
}

// encoded is a message in wire format: either a request that the receiver decodes itself from
// a reused slice, or a response in a wire.Buffer.
type encoded struct{ bytes *[]byte }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if a, ok := v.(outgoing); ok {
		return a.bytes, nil
	}
	return c.CodecV2.Marshal(v)
}

// Unmarshal implements encoding.CodecV2.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	e, ok := v.(*envelope)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	n := data.Len()
	if n > c.max {
		e.err = &lease.InvalidError{Field: "request", Msg: fmt.Sprintf("must be at most %d bytes, got %d", c.max, n)}
	} else if to, ok := e.msg.(encoded); ok {
		*to.bytes = slices.Grow((*to.bytes)[:0], n)[:n]
		data.CopyTo(*to.bytes)
	} else {
		e.err = c.decode(data, e.msg)
	}
	return nil
}

// decode decodes a request, or returns a *lease.InvalidError.
func (c codec) decode(data mem.BufferSlice, msg any) error {
	if m, ok := msg.(proto.Message); ok && data.Len() > shortMessage {
		if err := checkLists(m, data.Materialize()); err != nil {
			return err
		}
	}
	if c.CodecV2.Unmarshal(data, msg) != nil {
		return decodeError(msg, data.Materialize())
	}
	return nil
}

// decodeError explains why data is not a valid encoding of msg.
func decodeError(msg any, data []byte) error {
	if m, ok := msg.(proto.Message); ok {
		if field := invalidUTF8Field(m.ProtoReflect().Descriptor(), data); field != "" {
			return &lease.InvalidError{Field: field, Msg: "must be valid UTF-8"}
		}
	}
	return &lease.InvalidError{Field: "request", Msg: "not a valid message for this method"}
}

// invalidUTF8Field returns the name of the first field that contains invalid UTF-8, or "".
func invalidUTF8Field(d protoreflect.MessageDescriptor, data []byte) string {
	for len(data) > 0 {
		number, kind, n := protowire.ConsumeTag(data)
		if n < 0 {
			return ""
		}
		data = data[n:]
		size := protowire.ConsumeFieldValue(number, kind, data)
		if size < 0 {
			return ""
		}
		field := d.Fields().ByNumber(number)
		if field != nil && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(data)
			switch field.Kind() {
			case protoreflect.StringKind:
				if !utf8.Valid(value) {
					return string(field.Name())
				}
			case protoreflect.MessageKind: // such as a metadata entry
				if invalidUTF8Field(field.Message(), value) != "" {
					return string(field.Name())
				}
			}
		}
		data = data[size:]
	}
	return ""
}

// receive decodes a request through an envelope.
func receive(decode func(any) error, msg any) error {
	e := envelope{msg: msg}
	if err := decode(&e); err != nil {
		return err
	}
	return e.err
}

// withEnvelopes returns a service whose unary methods decode through an envelope.
func withEnvelopes(desc *grpc.ServiceDesc) *grpc.ServiceDesc {
	out := *desc
	out.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		out.Methods[i].Handler = func(srv any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
			return m.Handler(srv, ctx, func(msg any) error { return asStatus(receive(decode, msg)) }, interceptor)
		}
	}
	return &out
}

// stream is a server stream that decodes through an envelope, uses ctx as its context, and
// counts its messages against the connection's limits.
type stream struct {
	grpc.ServerStream
	ctx  context.Context
	call *call
}

// Context implements grpc.ServerStream.
func (s *stream) Context() context.Context { return s.ctx }

// RecvMsg implements grpc.ServerStream.
func (s *stream) RecvMsg(msg any) error {
	if err := receive(s.ServerStream.RecvMsg, msg); err != nil {
		return err
	}
	if _, ok := msg.(encoded); ok { // the receiver calls Consumed, because it may keep the message for long
		return nil
	}
	s.call.consume(msg.(proto.Message))
	return checkText(msg)
}

// SendMsg implements grpc.ServerStream.
func (s *stream) SendMsg(msg any) error {
	if err := s.call.limited.AwaitRoom(s.call.ctx); err != nil {
		return err
	}
	out, err := s.call.prepare(msg)
	if err != nil {
		return err
	}
	return s.ServerStream.SendMsg(out)
}

// outgoing is an encoded response, which the codec passes to gRPC unchanged.
type outgoing struct{ bytes mem.BufferSlice }

// prepare encodes a response if necessary, and counts it until the client has read it.
func (c *call) prepare(msg any) (out outgoing, err error) {
	e, ok := msg.(encoded)
	if !ok {
		if e.bytes, err = encode(msg); err != nil {
			return out, err
		}
	}
	if c.limited == nil {
		return outgoing{wire.Slice(e.bytes)}, nil
	}
	return outgoing{c.limited.Track(e.bytes)}, nil
}

const (
	// The pool has no buffers between largestPooled and hugePooled.
	largestPooled, hugePooled = 32 << 10, 1 << 20
	// messageBytes is the size at which a stream starts a new message. It leaves space in
	// largestPooled for one more response.
	messageBytes = 24 << 10
)

// encode encodes a message, in a pooled buffer if there is one of about the right size.
func encode(msg any) (buf *[]byte, err error) {
	m, ok := msg.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("%T is not a message", msg)
	}
	if n := max(proto.Size(m), wire.SmallBuffer); n <= largestPooled || n > hugePooled/2 {
		buf = wire.Buffer(n)
	} else {
		buf = new(make([]byte, 0, n))
	}
	*buf, err = proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(*buf, m)
	return buf, err
}
