package goclient

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"

	"golang.org/x/net/http2"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// refuseStreams acts as a stopping server, which resets every stream without processing it.
// It calls onAcquire for each acquisition that it receives.
func refuseStreams(conn net.Conn, onAcquire func(*pb.AcquireRequest)) {
	defer conn.Close()
	if _, err := io.ReadFull(conn, make([]byte, len(http2.ClientPreface))); err != nil {
		return
	}
	f := http2.NewFramer(conn, conn)
	f.WriteSettings()
	data := make(map[uint32][]byte)
	for {
		frame, err := f.ReadFrame()
		if err != nil {
			return
		}
		switch frame := frame.(type) {
		case *http2.SettingsFrame:
			if !frame.IsAck() {
				f.WriteSettingsAck()
			}
		case *http2.PingFrame:
			if !frame.IsAck() {
				f.WritePing(true, frame.Data)
			}
		case *http2.DataFrame:
			id := frame.StreamID
			data[id] = append(data[id], frame.Data()...)
			got := data[id]
			if len(got) < 5 || len(got) < 5+int(binary.BigEndian.Uint32(got[1:])) {
				continue
			}
			var msg pb.MultiplexRequest
			if proto.Unmarshal(got[5:], &msg) == nil {
				for _, op := range msg.GetOperations() {
					if a := op.GetAcquire(); a != nil {
						onAcquire(a)
					}
				}
			}
			f.WriteRSTStream(id, http2.ErrCodeRefusedStream)
		}
	}
}

// TestStreamsAreNotReplayed checks that gRPC does not resend a stream's messages, which would
// block all senders while it waits for a connection. The client retries them as new attempts.
func TestStreamsAreNotReplayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var group sync.WaitGroup
		defer group.Wait()
		defer l.Close()
		attempts := make(chan uint32, 1000)
		group.Go(func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				group.Go(func() { refuseStreams(conn, func(a *pb.AcquireRequest) { attempts <- a.GetAttempt() }) })
			}
		})
		c, err := newClient([]string{l.Addr().String()})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		done := make(chan struct{})
		go func() {
			defer close(done)
			c.Acquire(ctx, "a")
		}()
		seen := make(map[uint32]bool)
		for len(seen) < 3 {
			select {
			case a := <-attempts:
				if seen[a] {
					t.Fatalf("attempt %d was sent twice", a)
				}
				seen[a] = true
			case <-ctx.Done():
				t.Fatalf("only %d attempts", len(seen))
			}
		}
		cancel()
		<-done
	})
}
