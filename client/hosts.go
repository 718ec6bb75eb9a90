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

// lookupGrace is how long a dial waits for a lookup if its endpoint has an address from an earlier one.
const lookupGrace = 100 * time.Millisecond

// dial opens a TCP connection to an endpoint. It resolves a name itself, so that each address can be an endpoint.
// gRPC still gets the name, for TLS and for a dialer among the dial options, which replaces this function.
func (cs *connections) dial(ctx context.Context, e *endpoint) (net.Conn, error) {
	name, port, _ := net.SplitHostPort(e.target)
	if _, err := netip.ParseAddr(name); err == nil || name == "" || e.learned {
		return cs.network.Dial(ctx, "tcp", e.target)
	}
	var enough <-chan time.Time
	cs.mu.Lock()
	if e.address.Primary != "" {
		enough = time.After(lookupGrace)
	}
	if (e.lookup == nil || e.lookup.Err() != nil) && cs.ctx.Err() == nil { // it outlives this dial, or a slow name server would never be in time
		lookup, end := context.WithCancelCause(cs.ctx)
		e.lookup = lookup
		cs.group.Go(func() { end(cs.resolve(e.target, name, port)) })
	}
	lookup := cmp.Or(e.lookup, cs.ctx)
	cs.mu.Unlock()
	select {
	case <-lookup.Done():
	case <-enough:
	case <-ctx.Done():
	}
	cs.mu.Lock()
	address := e.address
	cs.mu.Unlock()
	if address.Primary == "" {
		return nil, cmp.Or(context.Cause(lookup), errors.New("no response to the DNS lookup"))
	}
	return cs.network.DialAddress(ctx, address)
}

// resolve looks up a name, until Close at the latest, and gives each address an endpoint. The endpoints keep
// their addresses if the name server has failed, but not if the name is gone.
func (cs *connections) resolve(target, name, port string) error {
	found, err := cs.network.Lookup(cs.ctx, name)
	if failure, ok := errors.AsType[*net.DNSError](err); ok && !failure.IsNotFound {
		return errors.New("the DNS lookup failed: " + failure.Err)
	}
	addresses := clientnet.Addresses(found, port)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	unused, spare := slices.Clone(addresses), []*endpoint(nil)
	for _, e := range cs.endpoints {
		if i := slices.Index(unused, e.address); e.target == target && i >= 0 {
			unused = slices.Delete(unused, i, i+1)
		} else if e.target == target {
			spare = append(spare, e)
		}
	}
	for len(spare) < len(unused) && len(cs.endpoints) < maxEndpoints {
		e := &endpoint{target: target}
		cs.endpoints, spare = append(cs.endpoints, e), append(spare, e)
	}
	offered := slices.Concat(unused, addresses, []clientnet.Address{{}}) // a name may have fewer addresses than it once had
	for i, e := range spare {
		e.address = offered[min(i, len(unused))]
	}
	return err
}

// describeSilence says what a call has been waiting for. The caller must hold connections.mu.
func (e *endpoint) describeSilence() string {
	if e.address.Primary == "" && e.lookup != nil && e.lookup.Err() == nil {
		return "no response to the DNS lookup"
	}
	return noResponse
}
