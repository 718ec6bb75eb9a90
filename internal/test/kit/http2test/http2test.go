// Package http2test is a low-level HTTP/2 client. It tests a server with behavior that no gRPC
// client shows, such as keeping flow-control windows closed, never ending a stream, or sending
// malformed frames.
package http2test

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"
)

// Conn is a connection to a gRPC server. One goroutine may write while another reads.
type Conn struct {
	net.Conn
	*http2.Framer
	t    testing.TB
	next uint32
	head bytes.Buffer
	enc  *hpack.Encoder
}

// Dial connects to a server over TCP and sends the settings. The connection is closed when the
// test ends. Use DialOn for a different network.
func Dial(t testing.TB, address string, settings ...http2.Setting) *Conn {
	t.Helper()
	return DialOn(t, (&net.Dialer{}).DialContext, address, settings...)
}

// DialOn is like Dial but uses the given dial function.
func DialOn(t testing.TB, dial func(ctx context.Context, network, address string) (net.Conn, error), address string, settings ...http2.Setting) *Conn {
	t.Helper()
	conn, err := dial(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	c, err := begin(conn, settings)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.t = t
	c.SetDeadline(time.Now().Add(time.Hour)) // matters in a bubble; in real time, go test times out first
	return c
}

// Open is like Dial for use outside a test. Do not call methods that report to a test.
func Open(address string, settings ...http2.Setting) (*Conn, error) {
	conn, err := net.DialTimeout("tcp", address, 5*time.Second)
	if err != nil {
		return nil, err
	}
	return begin(conn, settings)
}

func begin(conn net.Conn, settings []http2.Setting) (*Conn, error) {
	c := &Conn{Conn: conn, Framer: http2.NewFramer(conn, conn), next: 1}
	c.enc = hpack.NewEncoder(&c.head)
	_, err := conn.Write([]byte(http2.ClientPreface))
	if err == nil {
		err = c.WriteSettings(settings...)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return c, nil
}

// Lazy returns a setting that prevents the server from sending any response data until the
// client calls Conn.Open.
func Lazy() http2.Setting { return http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0} }

// Headers allocates a stream and encodes the headers of a call on it. more holds additional
// header names and values.
func (c *Conn) Headers(method string, more ...string) (id uint32, block []byte) {
	id = c.next
	c.next += 2
	c.head.Reset()
	list := append([]string{
		":method", "POST", ":scheme", "http", ":path", method, ":authority", "x", "content-type", "application/grpc", "te", "trailers",
	}, more...)
	for i := 0; i < len(list); i += 2 {
		c.enc.WriteField(hpack.HeaderField{Name: list[i], Value: list[i+1]})
	}
	return id, c.head.Bytes()
}

// Begin sends the headers of a call and returns its stream ID.
func (c *Conn) Begin(method string, more ...string) (uint32, error) {
	id, block := c.Headers(method, more...)
	return id, c.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block, EndHeaders: true})
}

// Message encodes a message with the gRPC length prefix.
func Message(msg proto.Message) ([]byte, error) {
	data, err := proto.Marshal(msg)
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(data))), data...), err
}

// Call sends a request with one small message and returns its stream ID.
func (c *Conn) Call(method string, msg proto.Message) uint32 {
	c.t.Helper()
	id, err := c.Begin(method)
	if err != nil {
		c.t.Fatal(err)
	}
	data, err := Message(msg)
	if err != nil {
		c.t.Fatal(err)
	}
	if err := c.WriteData(id, true, data); err != nil {
		c.t.Fatal(err)
	}
	return id
}

// Open lets the server send more bytes of a call's response. An id of 0 opens the window of the
// whole connection.
func (c *Conn) Open(id uint32, bytes uint32) {
	c.t.Helper()
	if err := c.WriteWindowUpdate(id, bytes); err != nil {
		c.t.Fatal(err)
	}
}

// Next reads until it receives response data or the end of a response, on any stream.
func (c *Conn) Next() (id uint32, n int, end bool) {
	c.t.Helper()
	for {
		frame, err := c.ReadFrame()
		if err != nil {
			c.t.Fatal(err)
		}
		switch f := frame.(type) {
		case *http2.DataFrame:
			return f.StreamID, len(f.Data()), false
		case *http2.HeadersFrame:
			if f.StreamEnded() {
				return f.StreamID, 0, true
			}
		}
	}
}

// Ended reads until a call has ended and returns the size of its response.
func (c *Conn) Ended(id uint32) (sum int) {
	c.t.Helper()
	for {
		switch of, n, end := c.Next(); {
		case of == id && end:
			return sum
		case of == id:
			sum += n
		}
	}
}

// Cut reads until the server closes the connection. It is for tests in a synctest bubble, where
// time advances only while all goroutines are blocked. The test fails if this takes 30 seconds,
// because by then the server closes any connection that does not respond to pings.
func (c *Conn) Cut() {
	c.t.Helper()
	began := time.Now()
	for {
		if _, err := c.ReadFrame(); err != nil {
			if took := time.Since(began); took >= 30*time.Second {
				c.t.Errorf("the server took %v to close the connection", took)
			}
			if e, ok := err.(net.Error); ok && e.Timeout() {
				c.t.Error("the server did not close the connection")
			}
			return
		}
	}
}
