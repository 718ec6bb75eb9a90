package gateway

import (
	"context"
	"io"
	"runtime"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	// smallResponse is the size in wire format up to which a response is not limited.
	smallResponse = 32 << 10
	// maxUnread limits the large responses of all connections, in bytes.
	maxUnread = 96 << 20
)

// encoder converts responses to JSON, which can take thirty times their memory. Large messages take
// turns. A turn does not include the wait for the client, so one that does not read delays no other.
type encoder struct {
	turns chan struct{}

	mu     sync.Mutex
	unread map[io.Closer]int // bytes by client connection
	total  int
}

func newEncoder() *encoder {
	return &encoder{turns: make(chan struct{}, runtime.GOMAXPROCS(0)), unread: make(map[io.Closer]int)}
}

// encode decodes the unknown fields of raw into msg, and returns its JSON. Call sent after writing that to the client.
func (e *encoder) encode(ctx context.Context, client io.Closer, raw *emptypb.Empty, msg proto.Message) (text []byte, sent func(), err error) {
	data := raw.ProtoReflect().GetUnknown()
	if len(data) <= smallResponse {
		err = proto.Unmarshal(data, msg)
		return Marshal(msg), func() {}, err
	}
	defer e.hold(client, len(data))()
	err = e.inTurn(ctx, func() error {
		err := proto.Unmarshal(data, msg)
		text = Marshal(msg)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	return text, e.hold(client, cap(text)), nil
}

// decode is like Unmarshal, but a large request waits for a turn.
func (e *encoder) decode(ctx context.Context, text []byte, msg proto.Message) error {
	if len(text) <= smallBody {
		return Unmarshal(ctx, text, msg)
	}
	return e.inTurn(ctx, func() error { return Unmarshal(ctx, text, msg) })
}

func (e *encoder) inTurn(ctx context.Context, work func() error) error {
	select {
	case e.turns <- struct{}{}:
		defer func() { <-e.turns }()
		return work()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// hold counts bytes for a client until release is called. Above maxUnread, it closes the connections that have the most.
func (e *encoder) hold(client io.Closer, bytes int) (release func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.unread[client] += bytes
	for e.total += bytes; e.total > maxUnread; {
		largest := client
		for other, n := range e.unread {
			if n >= e.unread[largest] && other != client { // the others have had longer to read
				largest = other
			}
		}
		largest.Close()
		e.forget(largest, e.unread[largest])
	}
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.forget(client, bytes)
	}
}

// forget stops counting a client's bytes, unless its connection was closed for them. The caller must hold mu.
func (e *encoder) forget(client io.Closer, bytes int) {
	bytes = min(bytes, e.unread[client])
	e.total -= bytes
	if e.unread[client] -= bytes; e.unread[client] == 0 {
		delete(e.unread, client)
	}
}
