package memnet

import (
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"
)

// end is one end of a connection on a Network. It supports one reader at a time.
type end struct {
	network *Network
	owner   *Process
	host    string
	at      netip.AddrPort
	peer    *end
	woken   chan struct{} // tells the reader to look again

	// network.mu guards these fields.
	inFlight                 []packet      // on their way to this end
	timeout                  time.Duration // that the first of them last waited; 0 if it was never lost
	received                 [][]byte      // nil marks the end of the stream
	closed, forgotten, reset bool
	readDeadline             time.Time
}

// packet is a part of one write. It has no data if the writer has closed the connection.
type packet struct {
	data    []byte
	arrives time.Time // unless it is lost
}

// PacketSize is the most data that one packet carries.
const PacketSize = 1400

// These are Linux's retransmission timeouts on a local network.
const minTimeout, maxTimeout = 200 * time.Millisecond, 2 * time.Minute

// receivePackets receives or loses the packets that are due. The caller holds network.mu.
func (e *end) receivePackets() {
	for now := time.Now(); len(e.inFlight) > 0 && !e.inFlight[0].arrives.After(now); {
		first := &e.inFlight[0]
		if e.network.loses(e.peer.host, e.host) {
			e.timeout = min(max(2*e.timeout, minTimeout), maxTimeout)
			first.arrives = first.arrives.Add(e.timeout)
			continue
		}
		e.received, e.inFlight, e.timeout = append(e.received, first.data), e.inFlight[1:], 0
		if len(e.inFlight) > 0 && e.inFlight[0].arrives.Before(first.arrives) {
			e.inFlight[0].arrives = first.arrives
		}
	}
}

func (e *end) dropPackets() {
	e.receivePackets()
	e.inFlight, e.timeout = nil, 0
}

func (e *end) wake() {
	select {
	case e.woken <- struct{}{}:
	default:
	}
}

func (e *end) Read(b []byte) (int, error) {
	for {
		n, retryAt, err := e.tryRead(b)
		if n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
		if retryAt.IsZero() {
			<-e.woken
			continue
		}
		select {
		case <-e.woken:
		case <-time.After(time.Until(retryAt)):
		}
	}
}

// tryRead reads what has arrived. Otherwise it returns when that may change without a wake, if ever.
func (e *end) tryRead(b []byte) (n int, retryAt time.Time, err error) {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	e.receivePackets()
	switch {
	case e.closed:
		return 0, retryAt, opError("read", e.peer.at, net.ErrClosed)
	case !e.readDeadline.IsZero() && !time.Now().Before(e.readDeadline):
		return 0, retryAt, opError("read", e.peer.at, os.ErrDeadlineExceeded)
	case e.forgotten, e.network.link(e.peer.host, e.host) == Stalled:
		return 0, e.readDeadline, nil
	case len(e.received) == 0 && e.reset:
		return 0, retryAt, opError("read", e.peer.at, os.NewSyscallError("read", syscall.ECONNRESET))
	case len(e.received) == 0:
		return 0, e.nextChange(), nil
	case e.received[0] == nil:
		return 0, retryAt, io.EOF
	}
	n = copy(b, e.received[0])
	if e.received[0] = e.received[0][n:]; len(e.received[0]) == 0 {
		e.received = e.received[1:]
	}
	return n, retryAt, nil
}

// nextChange returns when the next packet is due or the read deadline passes, or zero for never.
func (e *end) nextChange() time.Time {
	if len(e.inFlight) == 0 {
		return e.readDeadline
	}
	if due := e.inFlight[0].arrives; e.readDeadline.IsZero() || due.Before(e.readDeadline) {
		return due
	}
	return e.readDeadline
}

// Write succeeds even if the peer has closed the connection, which only a read reveals.
func (e *end) Write(b []byte) (int, error) {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	if e.closed {
		return 0, opError("write", e.peer.at, net.ErrClosed)
	}
	if len(b) > 0 {
		e.send(slices.Clone(b))
		e.provokeReset()
	}
	return len(b), nil
}

// provokeReset ends a connection whose peer has closed it unnoticed, because its host answers new data with a reset.
func (e *end) provokeReset() {
	n := e.network
	e.receivePackets()
	isReachable := n.link(e.host, e.peer.host) == Up && n.link(e.peer.host, e.host) == Up
	if e.peer.closed && e.timeout > 0 && isReachable {
		e.inFlight, e.timeout = []packet{{nil, time.Now().Add(2 * n.latency)}}, 0
		e.wake()
	}
}

func (e *end) send(data []byte) {
	if e.reset {
		return
	}
	n := e.network
	if n.OnWrite != nil {
		n.OnWrite(e.host, e.peer.host, data)
	}
	arrives := time.Now().Add(n.latency)
	for ; len(data) > PacketSize; data, arrives = data[PacketSize:], arrives.Add(n.PacketTime) {
		e.peer.inFlight = append(e.peer.inFlight, packet{data[:PacketSize], arrives})
	}
	e.peer.inFlight = append(e.peer.inFlight, packet{data, arrives})
	e.peer.wake()
}

func (e *end) Close() error {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	e.closeLocked()
	return nil
}

func (e *end) closeLocked() {
	if !e.closed {
		e.closed = true
		e.network.ends = slices.DeleteFunc(e.network.ends, func(other *end) bool { return other == e })
		e.send(nil)
		e.wake()
	}
}

func (e *end) SetReadDeadline(t time.Time) error {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	e.readDeadline = t
	e.wake()
	return nil
}

func (e *end) SetDeadline(t time.Time) error    { return e.SetReadDeadline(t) }
func (e *end) SetWriteDeadline(time.Time) error { return nil }
func (e *end) LocalAddr() net.Addr              { return net.TCPAddrFromAddrPort(e.at) }
func (e *end) RemoteAddr() net.Addr             { return net.TCPAddrFromAddrPort(e.peer.at) }
