package limits

import (
	"bufio"
	"encoding/binary"
	"io"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
)

// frameHeader is the header of an HTTP/2 frame (RFC 9113, section 4.1).
type frameHeader [9]byte

func (h *frameHeader) length() int            { return int(h[0])<<16 | int(h[1])<<8 | int(h[2]) }
func (h *frameHeader) kind() http2.FrameType  { return http2.FrameType(h[3]) }
func (h *frameHeader) has(f http2.Flags) bool { return http2.Flags(h[4]).Has(f) }
func (h *frameHeader) stream() uint32         { return binary.BigEndian.Uint32(h[5:]) &^ (1 << 31) }

// Control frames are frames that carry no request: pings, settings, window updates, resets
// and so on. They cost the client almost nothing, so they are rate-limited.
const (
	controlRate  = 1_000  // per second
	controlBurst = 25_000 // a client may start and cancel 10,000 calls at once
	// controlPerResponse is the allowance for each data frame and each end of a call:
	// clients follow them with a ping and window updates.
	controlPerResponse = 4
)

// pause is how long the server stops reading a connection that is over a limit.
const pause = 50 * time.Millisecond

const (
	readBuffer    = 8 << 10 // idle connections keep it too
	messageHeader = 5       // bytes before each gRPC message
)

// reader is the state of Conn.Read.
type reader struct {
	buffer *bufio.Reader
	begun  bool
	left   int // bytes of the current frame that gRPC has not read

	newest *Call // the most recently opened call

	control  atomic.Int64 // control frames that count against controlBurst
	refilled time.Time
}

func newReader(from io.Reader) reader {
	return reader{buffer: bufio.NewReaderSize(from, readBuffer), left: len(http2.ClientPreface), refilled: time.Now()}
}

// Read implements net.Conn. It never returns more than the rest of one frame, so gRPC
// handles each frame before the next one is counted. That is how Admit knows its call.
func (c *Conn) Read(p []byte) (int, error) {
	r := &c.in
	if !r.begun { // a new connection costs about as much as a turn
		r.begun = true
		c.Pace(TurnSize)
	}
	if r.left == 0 {
		peeked, err := r.buffer.Peek(len(frameHeader{}))
		if err != nil {
			return 0, err
		}
		h, padding := frameHeader(peeked), 0
		if h.kind() == http2.FrameData && h.has(http2.FlagDataPadded) && h.length() > 0 {
			if peeked, err = r.buffer.Peek(len(h) + 1); err != nil {
				return 0, err
			}
			padding = min(1+int(peeked[len(h)]), h.length())
		}
		r.left = len(h) + h.length()
		c.received(&h, padding)
		if kind := h.kind(); (kind == http2.FrameHeaders || kind == http2.FrameData) && c.backlogged() {
			time.Sleep(pause)
		}
	}
	n, err := r.buffer.Read(p[:min(len(p), r.left)])
	r.left -= n
	return n, err
}

// received accounts for a frame from the client.
func (c *Conn) received(h *frameHeader, padding int) {
	r := &c.in
	switch kind, id := h.kind(), h.stream(); {
	case kind == http2.FrameHeaders && c.find(id) == nil:
		var open int
		r.newest, open = c.open(id)
		c.Started(open + r.buffer.Buffered()>>10) // a backlog makes a client heavy too
		c.Pace(1)
		return
	case kind == http2.FrameData:
		call, n := c.find(id), int64(h.length()-padding)
		if n > 0 {
			call.update(func() { call.unread, call.buffered = call.unread+n, call.buffered+frameMemory(h.length()) })
		}
		if call != nil && (n >= messageHeader || h.has(http2.FlagDataEndStream)) {
			c.Pace(int(n >> 12))
			return
		}
	case kind == http2.FrameRSTStream:
		c.end(id)
	}
	r.throttle()
}

// frameMemory estimates how much gRPC allocates for a data frame of n bytes.
func frameMemory(n int) int64 {
	const overhead = 128
	switch {
	case n <= 1<<10:
		return int64(n) + overhead
	case n <= 4<<10:
		return 4<<10 + overhead
	}
	return 16<<10 + overhead // the largest frame
}

// throttle counts a control frame, and pauses if the client has sent too many.
func (r *reader) throttle() {
	switch n := r.control.Add(1); {
	case n < 0: // allowances cannot be saved up
		r.control.Store(0)
	case n > controlBurst:
		time.Sleep(pause - time.Since(r.refilled))
		now := time.Now()
		r.control.Add(-min(int64(now.Sub(r.refilled).Seconds()*controlRate), n))
		r.refilled = now
	}
}

// writer is the state of Conn.Write.
type writer struct {
	header frameHeader
	filled int // bytes of header
	left   int // bytes of the current frame's payload
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	w := &c.out
	// Account first: the client may start its next call as soon as it has read these bytes.
	for rest := p; len(rest) > 0; {
		if w.left > 0 {
			n := min(w.left, len(rest))
			w.left, rest = w.left-n, rest[n:]
			continue
		}
		n := copy(w.header[w.filled:], rest)
		if w.filled, rest = w.filled+n, rest[n:]; w.filled == len(w.header) {
			w.filled, w.left = 0, w.header.length()
			c.sent(&w.header)
		}
	}
	return c.Conn.Write(p)
}

// sent accounts for a frame to the client.
func (c *Conn) sent(h *frameHeader) {
	switch kind := h.kind(); {
	case kind == http2.FrameData:
		c.in.control.Add(-controlPerResponse)
		c.mu.Lock()
		c.stall = stall{}
		if call := c.calls[h.stream()]; call != nil {
			call.stall = stall{}
		}
		c.mu.Unlock()
	case kind == http2.FrameRSTStream, kind == http2.FrameHeaders && h.has(http2.FlagHeadersEndStream):
		c.in.control.Add(-controlPerResponse)
		c.end(h.stream())
	}
}
