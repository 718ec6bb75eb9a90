package limits

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/mem"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
)

// scriptedConn is a connection whose client has sent fixed bytes and reads everything.
type scriptedConn struct {
	net.Conn
	sent io.Reader
}

func (s scriptedConn) Read(p []byte) (int, error)  { return s.sent.Read(p) }
func (s scriptedConn) Write(p []byte) (int, error) { return len(p), nil }

func frames(write func(*http2.Framer)) *bytes.Buffer {
	var b bytes.Buffer
	write(http2.NewFramer(&b, nil))
	return &b
}

func wrap(l *Limiter, sent io.Reader) *Conn {
	sent = io.MultiReader(bytes.NewBufferString(http2.ClientPreface), sent)
	return l.Wrap(scriptedConn{sent: sent}, func() {}, func() int64 { return 0 }, mem.DefaultBufferPool())
}

func newLimiter() *Limiter {
	return New(Config{Calls: 100, RequestBytes: 1 << 20, TotalBytes: 1 << 20, ReadTimeout: time.Minute})
}

// TestCallsAreTrackedByteByByte checks that frames may be split anywhere, and that stream IDs
// may come in any order, because gRPC ignores the ID of a malformed call.
func TestCallsAreTrackedByteByByte(t *testing.T) {
	sent := frames(func(f *http2.Framer) {
		for _, id := range []uint32{1001, 1, 3, 5} {
			f.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: []byte("x"), EndHeaders: true})
			f.WriteData(id, false, make([]byte, 100))
		}
		f.WriteRSTStream(1001, http2.ErrCodeCancel)
	})
	want := http2.ClientPreface + sent.String()
	l := newLimiter()
	c := wrap(l, iotest.OneByteReader(sent))
	if got, err := io.ReadAll(c); err != nil || string(got) != want {
		t.Fatalf("gRPC reads %q, %v", got, err)
	}
	if l.Calls() != 3 || l.Bytes() != 3*frameMemory(100) {
		t.Errorf("%d calls with %d bytes", l.Calls(), l.Bytes())
	}
	io.Copy(c, iotest.OneByteReader(frames(func(f *http2.Framer) {
		f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, EndHeaders: true})
		f.WriteData(1, false, make([]byte, 20))
		f.WriteHeaders(http2.HeadersFrameParam{StreamID: 3, EndHeaders: true, EndStream: true})
		f.WriteRSTStream(5, http2.ErrCodeNo)
	})))
	if l.Calls() != 1 || l.Bytes() != frameMemory(100) {
		t.Errorf("after two have ended: %d calls with %d bytes", l.Calls(), l.Bytes())
	}
}

func TestControlFramesAreRateLimited(t *testing.T) {
	for name, write := range map[string]func(*http2.Framer){
		"pings":          func(f *http2.Framer) { f.WritePing(false, [8]byte{}) },
		"window updates": func(f *http2.Framer) { f.WriteWindowUpdate(0, 1) },
		"stray data":     func(f *http2.Framer) { f.WriteData(1, false, make([]byte, 10)) },
		"resets": func(f *http2.Framer) {
			f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, EndHeaders: true})
			f.WriteRSTStream(1, http2.ErrCodeCancel)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := wrap(newLimiter(), bytes.NewReader(bytes.Repeat(frames(write).Bytes(), controlBurst+10*controlRate)))
			began := time.Now()
			io.Copy(io.Discard, c)
			if took := time.Since(began).Round(time.Second); took != 10*time.Second {
				t.Errorf("%s were read in %v", name, took)
			}
		})
	}
}

func TestResponsesAllowControlFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent bytes.Buffer
		c := wrap(newLimiter(), &sent)
		response := frames(func(f *http2.Framer) { f.WriteData(1, false, []byte("x")) }).Bytes()
		ping := frames(func(f *http2.Framer) { f.WritePing(false, [8]byte{}) }).Bytes()
		sent.Write(bytes.Repeat(ping, 4*controlBurst))
		io.CopyN(io.Discard, c, int64(len(http2.ClientPreface)))
		began := time.Now()
		for buf := make([]byte, 2*len(ping)); ; {
			c.Write(response)
			if _, err := io.ReadFull(c, buf); err != nil {
				break
			}
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("paused for %v", took)
		}
	})
}

// TestOnlyHeavyClientsWaitForTurns also checks that they wait only while a light client is active.
func TestOnlyHeavyClientsWaitForTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := newTurns() // not running, so no turn is granted
		heavy, light := &pacer{turns: turns}, &pacer{turns: turns}
		waits := func(p *pacer, units int) bool {
			began := time.Now()
			p.Pace(units)
			return time.Since(began) > 0
		}
		if heavy.Started(1000); waits(heavy, 1000) {
			t.Error("a heavy client waits though it is alone")
		}
		if light.Started(1); waits(light, 1000) {
			t.Error("a light client waits")
		}
		if heavy.Started(1); waits(heavy, TurnSize-1) || !waits(heavy, 1) {
			t.Error("a heavy client does not wait after exactly one turn")
		}
		if time.Sleep(lightFor); waits(heavy, 1000) {
			t.Error("a heavy client waits after the light one has left")
		}
	})
}

func TestNoPacingAfterShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns, done := newTurns(), make(chan struct{})
		close(done)
		turns.run(done)
		(&pacer{turns: turns}).Started(1)
		began := time.Now()
		if (&pacer{turns: turns}).Pace(TurnSize); time.Since(began) > 0 {
			t.Error("a heavy client has waited")
		}
	})
}

func TestTurnsKeepComing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := newTurns()
		go turns.run(t.Context().Done())
		elapsed.AtMost(t, 0, "granting turns", func() {
			for i := range 1000 {
				if _, running := <-turns.next; !running {
					t.Fatalf("turns ended after %d, want 1000", i)
				}
			}
		})
	})
}
