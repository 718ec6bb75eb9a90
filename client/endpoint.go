package client

import (
	"google.golang.org/grpc/connectivity"

	"github.com/distlock/distlock/internal/clientnet"
)

// endpoint is one place to reach a server. A host name has one for each of its addresses.
// connections.mu guards the fields, except target and learned.
type endpoint struct {
	target  string            // HOST:PORT
	learned bool              // a member advertised the target, so it stands for one server
	address clientnet.Address // which of the name's addresses it stands for; zero for none
	lookup  *lookup           // the latest one, or nil

	conn    *connection // nil until first use
	silence silence
	dials   dialLimit
}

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
