package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
)

// network says what stands between the processes of a testbed. Relays stand only where a fault needs them, because
// a relay accepts connections for a member that is dead.
type network int

const (
	direct         network = iota
	relayedPeers           // each member has a relay for the other members
	relayedClients         // each member has a relay for gRPC, and one for HTTP
	balanced               // clients know only HAProxy
	balancedQuickChecks
)

// testbedPorts are the ports of a member besides its gRPC port. The front ports are those that others dial.
type testbedPorts struct{ http, peer, frontGRPC, frontHTTP, frontPeer int }

// testbed is a distlock cluster of three members that also serve HTTP, and the network in front of them.
type testbed struct {
	*cluster
	server      testbedServer
	leaderIndex int // before the fault
	relays      []*relay
	balancer    *haproxy
}

// testbedServer starts members that advertise their front ports, so that nobody bypasses a relay or the balancer.
type testbedServer struct {
	distlock
	ports []testbedPorts // by member
}

func (s testbedServer) command(self member, all []member) ([]string, error) {
	all = slices.Clone(all)
	for i := range all {
		all[i].peerPort = s.ports[i].frontPeer
	}
	args, err := s.distlock.command(all[self.id-1], all)
	p := s.ports[self.id-1]
	args = append(args, "--http-address", loopback(p.http), "--peer-listen", loopback(p.peer))
	if p.frontGRPC != 0 {
		args = append(args, "--advertise-address", loopback(p.frontGRPC))
	}
	return args, err
}

// start starts the members and the network. The caller must call stop even if it fails.
func (t *testbed) start(ctx context.Context, b build, n network, dir string) (err error) {
	t.server.build, t.cluster = b, &cluster{}
	if t.server.ports, err = allocatePorts(n); err != nil {
		return err
	}
	t.system = t.server
	if n == relayedPeers {
		for _, p := range t.server.ports {
			if err := t.addRelay(p.frontPeer, p.peer); err != nil {
				return err
			}
		}
	}
	if err := t.cluster.start(ctx, dir, len(t.server.ports)); err != nil {
		return err
	}
	if err := t.startFront(ctx, n, dir); err != nil {
		return err
	}
	t.leaderIndex, err = t.leader(ctx)
	return err
}

// allocatePorts returns the ports of three members. frontGRPC is 0 if clients dial the member itself.
func allocatePorts(n network) ([]testbedPorts, error) {
	var list []testbedPorts
	for i := range 3 {
		free, err := freePorts(4)
		if err != nil {
			return nil, err
		}
		p := testbedPorts{http: free[0], frontHTTP: free[0], peer: free[1], frontPeer: free[1]}
		switch {
		case n == relayedPeers:
			p.frontPeer = free[2]
		case n >= balanced && i > 0:
			p.frontGRPC, p.frontHTTP = list[0].frontGRPC, list[0].frontHTTP
		case n != direct:
			p.frontGRPC, p.frontHTTP = free[2], free[3]
		}
		list = append(list, p)
	}
	return list, nil
}

// startFront starts what stands between the clients and the members.
func (t *testbed) startFront(ctx context.Context, n network, dir string) (err error) {
	switch n {
	case balanced:
		t.balancer, err = startHAProxy(ctx, dir, defaultChecks, t.members, t.server.ports)
	case balancedQuickChecks:
		t.balancer, err = startHAProxy(ctx, dir, quickChecks, t.members, t.server.ports)
	case relayedClients:
		for i, p := range t.server.ports {
			err = errors.Join(err, t.addRelay(p.frontGRPC, t.members[i].clientPort), t.addRelay(p.frontHTTP, p.http))
		}
	}
	return err
}

func (t *testbed) addRelay(from, to int) error {
	r, err := startRelay(loopback(from), loopback(to))
	if err == nil {
		t.relays = append(t.relays, r)
	}
	return err
}

func (t *testbed) stop() {
	if t.balancer != nil {
		t.balancer.kill()
	}
	t.cluster.stop()
	for _, r := range t.relays {
		r.close()
	}
}

// fromLeader returns the index of the nth member after the leader.
func (t *testbed) fromLeader(n int) int { return (t.leaderIndex + n) % len(t.members) }

// endpoints returns the endpoints of a client that starts at the nth member after the leader.
func (t *testbed) endpoints(n int, http bool) string {
	var list []string
	for i := range t.members {
		m := t.fromLeader(n + i)
		endpoint := loopback(cmp.Or(t.server.ports[m].frontGRPC, t.members[m].clientPort))
		if http {
			endpoint = "http://" + loopback(t.server.ports[m].frontHTTP)
		}
		list = append(list, endpoint)
	}
	return strings.Join(slices.Compact(list), ",")
}
