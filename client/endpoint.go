package client

import (
	"cmp"
	"time"

	"google.golang.org/grpc/connectivity"

	"github.com/distlock/distlock/internal/clientnet"
)

// endpoint is one place to reach a server. A host name has one for each of its addresses.
// connections.mu guards the fields, except target and host.
type endpoint struct {
	target  string            // HOST:PORT, as the user or a member gave it
	host    *host             // nil unless the client resolves the target itself
	address clientnet.Address // which of the host's addresses it stands for; zero for none yet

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

// candidate is an endpoint as choose sees it.
type candidate struct {
	state    state
	failedAt uint64
}

// isLastResort reports whether a call would probably wait for the endpoint in vain.
func (c candidate) isLastResort() bool {
	return c.state >= down || (c.state != ready && c.failedAt > 0)
}

// choose returns the index of the endpoint to use next. Every endpoint gets a turn, those in a better
// state first. After that, the connected ones alternate. Ties go in order, starting at current.
func choose(candidates []candidate, current int) int {
	best := current
	for offset := range candidates {
		i := (current + offset) % len(candidates)
		a, b := candidates[i], candidates[best]
		if cmp.Or(compareBool(a.isLastResort(), b.isLastResort()), cmp.Compare(a.failedAt, b.failedAt), cmp.Compare(a.state, b.state)) < 0 {
			best = i
		}
	}
	return best
}
