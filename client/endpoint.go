package client

import (
	"context"
	"time"

	"google.golang.org/grpc/connectivity"

	"github.com/distlock/distlock/internal/clientnet"
)

// endpoint is one place to reach a server. A host name has one for each of its addresses.
// connections.mu guards the fields, except target and learned.
type endpoint struct {
	target  string            // HOST:PORT
	learned bool              // a member advertised the target, so it stands for one server
	address clientnet.Address // which of the name's addresses it stands for; zero for none
	lookup  context.Context   // of the latest lookup, whose error is its cause; nil before the first

	conn     *connection   // nil until first use
	failedAt uint64        // the order in which endpoints have failed since the last success; 0 if it has not
	patience time.Duration // extends the silence timeout for a server that has proved slow
	dials    backoff
}

// state is what the client knows about an endpoint. Lower values are better.
type state int

const (
	ready   state = iota // connected
	dialing              // a lookup or handshake is in progress
	idle                 // never dialed, or the connection was closed
	down                 // the last dial failed
	silent               // connected or dialing, but a probe is unanswered
)

func (e *endpoint) state() state {
	if e.conn == nil {
		return idle
	}
	switch s := e.conn.GetState(); {
	case s == connectivity.TransientFailure:
		return down
	case e.conn.isSilent():
		return silent
	case s == connectivity.Ready:
		return ready
	case s == connectivity.Connecting:
		return dialing
	}
	return idle
}

// isAt reports whether the endpoint leads to an address that a member has advertised.
func (e *endpoint) isAt(advertised string) bool {
	return e.target == advertised || e.address.Primary == advertised || e.address.Fallback == advertised
}

// rank is lowest for the next endpoint. Every endpoint gets a turn, those in a better state first. After that, the connected ones alternate.
func rank(s state, failedAt uint64) []uint64 {
	if s >= down || (s != ready && failedAt > 0) { // a call would probably wait for it in vain
		return []uint64{1, failedAt, uint64(s)}
	}
	return []uint64{0, failedAt, uint64(s)}
}
