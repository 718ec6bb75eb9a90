package client

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/distlock/distlock/internal/clientnet"
)

// lookupGrace is how long a dial waits for a lookup if the host has addresses from an earlier one.
const lookupGrace = 100 * time.Millisecond

// host is a name that the client resolves itself, so that each address can be an endpoint. gRPC still gets
// the name, for TLS and for a dialer among the dial options, which replaces all of this.
type host struct {
	name, port string

	// Guarded by connections.mu.
	addresses []clientnet.Address
	err       error         // of the last lookup
	pending   chan struct{} // closed when the lookup in progress ends; nil if there is none
}

// newHost returns nil unless a valid target has a host name.
func newHost(target string) *host {
	name, port, _ := net.SplitHostPort(target)
	if _, err := netip.ParseAddr(name); err == nil || name == "" {
		return nil
	}
	return &host{name: name, port: port}
}

// dial opens a TCP connection to an endpoint.
func (cs *connections) dial(ctx context.Context, e *endpoint) (net.Conn, error) {
	if e.host == nil {
		return cs.network.Dial(ctx, "tcp", e.target)
	}
	done, hasAddresses := cs.startLookup(e.host, e.target)
	var enough <-chan time.Time
	if hasAddresses {
		enough = time.After(lookupGrace)
	}
	select {
	case <-done:
	case <-enough:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	cs.mu.Lock()
	addresses, address, err := e.host.addresses, e.address, e.host.err
	cs.mu.Unlock()
	if len(addresses) == 0 {
		return nil, cmp.Or(err, ErrClosed)
	}
	return cs.network.DialAddress(ctx, cmp.Or(address, addresses[0])) // a name may have fewer addresses than it once had
}

// startLookup starts a lookup, unless one is in progress. It outlives the dial that needs it, because a
// slow name server would otherwise never answer in time.
func (cs *connections) startLookup(h *host, target string) (done <-chan struct{}, hasAddresses bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if h.pending == nil && cs.ctx.Err() == nil {
		h.pending = make(chan struct{})
		cs.group.Go(func() {
			found, err := cs.network.Lookup(cs.ctx, h.name)
			cs.mu.Lock()
			defer cs.mu.Unlock()
			h.record(found, err)
			cs.assignAddresses(h, target)
			close(h.pending)
			h.pending = nil
		})
	}
	return h.pending, len(h.addresses) > 0
}

// record keeps the last addresses if the name server has failed, but not if the name is gone.
func (h *host) record(found []net.IPAddr, err error) {
	if failure, ok := errors.AsType[*net.DNSError](err); ok && !failure.IsNotFound {
		h.err = errors.New("the DNS lookup failed: " + failure.Err)
		return
	}
	h.addresses, h.err = clientnet.Addresses(found, h.port), err
}

// assignAddresses gives each of a host's addresses an endpoint. The caller must hold cs.mu.
func (cs *connections) assignAddresses(h *host, target string) {
	for _, e := range cs.endpoints {
		if e.host == h && !slices.Contains(h.addresses, e.address) {
			e.address = clientnet.Address{}
		}
	}
	find := func(address clientnet.Address) int {
		return slices.IndexFunc(cs.endpoints, func(e *endpoint) bool { return e.host == h && e.address == address })
	}
	for _, address := range h.addresses {
		switch spare := find(clientnet.Address{}); {
		case find(address) >= 0:
		case spare >= 0:
			cs.endpoints[spare].address = address
		case len(cs.endpoints) < maxEndpoints:
			cs.endpoints = append(cs.endpoints, &endpoint{target: target, host: h, address: address})
		}
	}
}

// describeSilence says what a call has been waiting for. The caller must hold connections.mu.
func (e *endpoint) describeSilence() string {
	if h := e.host; h != nil && h.pending != nil && len(h.addresses) == 0 {
		return "no response to the DNS lookup"
	}
	return noResponse
}
