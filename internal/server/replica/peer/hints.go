package peer

import (
	"context"
	"encoding/json"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"
)

// A Hint is the IP address from which a node last connected. After the node has restarted on
// another machine or pod, DNS caches may resolve its host name to the old address, or to none.
//
// Behind NAT or a proxy a hint is wrong, so it never replaces the node's address. It is dialed
// alongside it, counts only if the same node accepts the handshake there, and is dropped otherwise.
// Certificates are always verified against the node's address.
type Hint struct {
	Node Endpoint   `json:"node"`
	IP   netip.Addr `json:"ip"`
}

const (
	hintLifetime = 5 * time.Minute        // outlasts the usual DNS caches
	hintDelay    = 50 * time.Millisecond  // the head start of the host name
	hintTimeout  = 500 * time.Millisecond // the longest that a wrong hint delays the error of a dial
	maxHints     = 100
	maxHintBytes = maxMessage / 2 // in one Reply
)

// HasHostName reports whether a peer address depends on DNS. Only such addresses get hints.
func HasHostName(address string) bool {
	_, err := netip.ParseAddr(hostOf(address))
	return address != "" && err != nil
}

// hints stores the latest Hint for each node, in memory.
type hints struct {
	mu      sync.Mutex
	entries map[Endpoint]*hintEntry
	changed chan struct{} // closed and replaced when an entry is added
}

type hintEntry struct {
	Hint
	learned time.Time
}

func newHints() *hints {
	return &hints{entries: make(map[Endpoint]*hintEntry), changed: make(chan struct{})}
}

// learn stores the source address of a connection from a verified caller.
func (s *hints) learn(h Hello, conn net.Conn) {
	if ip, err := netip.ParseAddr(remoteHost(conn)); err == nil {
		s.put(Hint{Endpoint{h.NodeID, h.Address}, ip}, true)
	}
}

// put stores a hint. One that another member has passed on does not replace an existing one.
func (s *hints) put(h Hint, firstHand bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	known := s.entries[h.Node] != nil
	hasRoom := !known && len(s.entries) < maxHints
	replaces := known && firstHand
	if HasHostName(h.Node.Address) && (hasRoom || replaces) {
		s.entries[h.Node] = &hintEntry{h, time.Now()}
		close(s.changed)
		s.changed = make(chan struct{})
	}
}

// expire requires s.mu.
func (s *hints) expire() {
	maps.DeleteFunc(s.entries, func(_ Endpoint, e *hintEntry) bool { return time.Since(e.learned) > hintLifetime })
}

// find returns the latest hint for a node, or nil, and a channel that is closed when there may be
// a later one. If node.ID is just a name, any incarnation matches.
func (s *hints) find(node Endpoint) (latest *hintEntry, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	for key, e := range s.entries {
		matches := key.Address == node.Address && (key.ID == node.ID || Name(key.ID) == string(node.ID))
		if matches && (latest == nil || e.learned.After(latest.learned)) {
			latest = e
		}
	}
	return latest, s.changed
}

// drop removes an entry, unless it has been replaced.
func (s *hints) drop(e *hintEntry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.entries[e.Node] == e {
		delete(s.entries, e.Node)
	}
}

// hintsFor returns the hints to pass on to a caller. Two members that have both restarted cannot
// resolve each other, and need a third to connect them.
func (n *Network) hintsFor(h Hello) (list []Hint) {
	size := 0
	for _, s := range n.cfg.Node.Configuration().Servers {
		e, _ := n.hints.find(EndpointOf(s))
		if e == nil || s.ID == h.NodeID {
			continue
		}
		text, _ := json.Marshal(e.Hint) // cannot fail
		size += len(text)
		if size <= maxHintBytes {
			list = append(list, e.Hint)
		}
	}
	return list
}

// handshakeOrHint is handshake, but also tries the node's hints, including those that arrive while
// the dial hangs. isWanted reports whether a response comes from the node. Such a response from the
// node's address ends the search, and isUsable must also approve one from a hint. If no hint
// works, the result is that of the address.
func (n *Network) handshakeOrHint(ctx context.Context, to Endpoint, kind Kind, h Hello, isWanted, isUsable func(*response) bool) (*response, error) {
	if !HasHostName(to.Address) {
		return n.handshake(ctx, to.Address, to.Address, kind, h)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	directFailed, viaHint := make(chan struct{}), make(chan *response)
	go func() {
		r := n.tryHints(ctx, to, kind, h, directFailed, func(r *response) bool { return isWanted(r) && isUsable(r) })
		if r != nil {
			cancel()
		}
		viaHint <- r
	}()
	direct, err := n.handshake(ctx, to.Address, to.Address, kind, h)
	if err == nil && isWanted(direct) {
		cancel()
		(<-viaHint).close()
		return direct, nil
	}
	close(directFailed)
	if hinted := <-viaHint; hinted != nil {
		direct.close()
		return hinted, nil
	}
	return direct, err
}

// tryHints returns the first acceptable response from a hint. It returns nil once ctx is done, or
// after one last attempt when directFailed is closed.
func (n *Network) tryHints(ctx context.Context, to Endpoint, kind Kind, h Hello, directFailed <-chan struct{}, accept func(*response) bool) *response {
	_, port, _ := net.SplitHostPort(to.Address) // without a port, the dial fails
	h.Hinted = true
	headStart := time.After(hintDelay)
	var changed <-chan struct{}
	for last := false; !last; {
		select {
		case <-headStart:
		case <-changed:
		case <-directFailed:
			last = true
		case <-ctx.Done():
			return nil
		}
		var e *hintEntry
		e, changed = n.hints.find(to)
		if e == nil {
			continue
		}
		attempt, cancel := context.WithTimeout(ctx, hintTimeout)
		r, err := n.handshake(attempt, net.JoinHostPort(e.IP.String(), port), to.Address, kind, h)
		cancel()
		if err == nil && accept(r) {
			return r
		}
		r.close()
		if ctx.Err() == nil {
			n.hints.drop(e)
		}
	}
	return nil
}
