package stack

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

const (
	balancer    = "198.51.100.1:1" // a load balancer, which sends each connection to the next healthy member
	deletedHost = "deleted"        // loses all packets
)

// addresses is the part of the world that routes the clients' dials while members move to new machines.
type addresses struct {
	mu     sync.Mutex
	owners map[string]string // the member at each client address, now or earlier
	latest map[string]string // each member's client address
	turn   int               // of the balancer
}

// replacesMachines reports whether a seed begins with replaceMachines. All such seeds stay within the promise.
func replacesMachines(seed uint64) bool { return seed%8 == 7 }

// assignAddress gives a member a new client address for its next start.
func (w *world) assignAddress(m *member) {
	a := &w.addresses
	a.mu.Lock()
	defer a.mu.Unlock()
	m.client = w.network.Address(m.name)
	a.owners[m.client.String()], a.latest[m.name] = m.name, m.client.String()
}

// route returns where a dial leads. A configured endpoint follows its member, as a host name does.
func (w *world) route(address string, isConfigured bool) string {
	a := &w.addresses
	a.mu.Lock()
	defer a.mu.Unlock()
	if address == balancer {
		healthy := w.current().healthyVoters()
		a.turn++
		return a.latest[healthy[a.turn%len(healthy)]]
	}
	switch latest, isKnown := a.latest[a.owners[address]]; {
	case !isKnown, address == latest:
		return address
	case isConfigured:
		return latest
	}
	return w.network.Address(deletedHost).String()
}

// healthyVoters returns the voters that are part of a connected majority, or all if there is none.
func (m moment) healthyVoters() []string {
	for _, group := range slices.Backward(subsets(m.voters)) {
		if m.isConnectedMajority(group, "operator") {
			return group
		}
	}
	return m.voters
}

// replaceMachines ages the clients. Again and again, the leader moves to a new address with its disk, and its old address goes silent.
func (w *world) replaceMachines(count int) {
	for range count {
		if leader := w.current().leader; leader != "" {
			w.notef("%s moves to a new address", leader)
			w.begin(fault{kind: pick(w.rand, stopped, killed), host: leader, until: w.now() + time.Second})
			w.assignAddress(w.member(leader))
			w.count("replaced machines")
		}
		w.advance(client.DefaultTTL/3 + 2*time.Second) // every holder renews, and finds the next leader
	}
}

// TestOldClientFindsLastKnownMember leaves a client one live address, to which it has no connection.
func TestOldClientFindsLastKnownMember(t *testing.T) {
	playScript(t, 3, func(w *world, first string, others []string) {
		u := w.connectInOrder(first)
		call := func() {
			if _, err := u.Admin().Grant(w.ctx, time.Hour); err != nil {
				w.failf("Grant: %v", err)
			}
		}
		const moves = 12
		for i := range moves + 2 {
			w.transferAndWait(others[i%2])
			call()
			if i == 0 {
				w.cut([]string{u.host}, []string{first})
				continue
			}
			former := w.member(others[(i+1)%2])
			w.kill(former, false)
			if i <= moves {
				w.assignAddress(former)
			}
			w.advance(2 * time.Second)
		}
		w.fail(killed, w.current().leader)
		w.advance(3 * time.Second)
		began := w.now()
		call()
		if took := w.now() - began; took > 3*time.Second {
			w.failf("the call took %v, want a silence timeout for the configured endpoint, and one for all former leaders", took)
		}
	})
}
