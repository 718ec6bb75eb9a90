package simulation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	shipped "github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/agreement"
	"github.com/distlock/distlock/internal/test/kit/drift"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/transport"
)

// live connects real clients (package client) to real replicas over an in-memory network. The
// managers, the transport and forwarding between members are real; only the log and the clocks
// are simulated. The seed determines the faults, but a run does not replay exactly, because
// the clients draw their own random numbers.
type live struct {
	w *World

	mu    sync.Mutex // guards the nodes' networks
	group sync.WaitGroup
}

// endpoint is the network side of one incarnation of a node.
type endpoint struct {
	server         *transport.Server
	clients, peers *Link
	conns          map[int]*grpc.ClientConn // to the other members
}

const nodeAddress = "10.0.0.%d:50051"

func (n *node) address() string { return fmt.Sprintf(nodeAddress, n.id) }

// serve starts a node's transport.
func (v *live) serve(n *node) {
	seed := v.w.seed<<8 | uint64(n.incarnation.Load())<<2 | uint64(n.id)
	f := &endpoint{clients: NewLink(seed), peers: NewLink(seed + 1<<40), conns: make(map[int]*grpc.ClientConn)}
	f.server = transport.NewServer(transport.Config{
		MaxMessageBytes: 1 << 20,
		Manager:         n.manager, Cluster: member{n, n.log, f}, Leaderless: time.Second,
		Node: func() transport.Node { return transport.Node{ID: fmt.Sprint(n.id)} },
	})
	f.server.SetServing(true)
	v.group.Go(func() { f.server.Serve(f.clients) })
	v.group.Go(func() { f.server.ServePeers(f.peers) })
	v.mu.Lock()
	n.endpoint = f
	v.mu.Unlock()
}

// disconnect shuts down a node's network as a crash would: all traffic in flight is lost.
func (v *live) disconnect(n *node) {
	v.mu.Lock()
	f := n.endpoint
	n.endpoint = nil
	conns := f.conns
	f.conns = nil
	v.mu.Unlock()
	f.clients.End()
	f.peers.End()
	v.group.Go(func() {
		for _, conn := range conns {
			conn.Close()
		}
		at, cancel := context.WithCancel(context.Background())
		cancel()
		f.server.Stop(at)
	})
}

// freeze stops or resumes a node's traffic, as pausing its process would.
func (v *live) freeze(n *node, frozen bool) {
	v.mu.Lock()
	f := n.endpoint
	v.mu.Unlock()
	f.clients.Freeze(frozen)
	f.peers.Freeze(frozen)
}

var errDown = errors.New("sim: connection refused")

// dial connects a client to a node.
func (v *live) dial(ctx context.Context, address string, client int) (net.Conn, error) {
	var id int
	fmt.Sscanf(address, nodeAddress, &id)
	v.mu.Lock()
	f := v.w.cluster.nodes[id].endpoint
	v.mu.Unlock()
	if f == nil {
		return nil, errDown
	}
	return f.clients.Dial(ctx, client)
}

// eachLink calls fn with the client-facing link of every running node.
func (v *live) eachLink(fn func(*Link)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, n := range v.w.cluster.nodes {
		if n.endpoint != nil {
			fn(n.endpoint.clients)
		}
	}
}

// leadership is what a node knows about the leader. It is guarded by log.mu.
type leadership struct {
	hint   string
	ctx    context.Context
	cancel context.CancelFunc
}

func (k *leadership) change(hint string) {
	if k.cancel != nil {
		k.cancel()
	}
	k.hint = hint
	k.ctx, k.cancel = context.WithCancel(context.Background())
}

// member implements transport.Cluster for one incarnation of a node.
type member struct {
	n *node
	l *log
	f *endpoint
}

// Leader implements transport.Cluster.
func (m member) Leader(ctx context.Context, _ int) (grpc.ClientConnInterface, context.Context, error) {
	for {
		m.l.mu.Lock()
		term, known := m.l.term, m.l.known
		m.l.mu.Unlock()
		switch {
		case term != 0:
			return nil, known.ctx, nil
		case known.hint != "":
			conn, err := m.connTo(known.hint)
			return conn, known.ctx, err
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
			return nil, nil, &lease.NotLeaderError{}
		}
	}
}

func (m member) connTo(address string) (grpc.ClientConnInterface, error) {
	v := m.n.w.live
	var id int
	fmt.Sscanf(address, nodeAddress, &id)
	v.mu.Lock()
	defer v.mu.Unlock()
	if m.f.conns == nil {
		return nil, errDown
	}
	if conn := m.f.conns[id]; conn != nil {
		return conn, nil
	}
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			v.mu.Lock()
			f := v.w.cluster.nodes[id].endpoint
			v.mu.Unlock()
			if f == nil {
				return nil, errDown
			}
			return f.peers.Dial(ctx, m.n.id)
		}))
	if err == nil {
		m.f.conns[id] = conn
	}
	return conn, err
}

var errNotSimulated = errors.New("sim: not simulated")

// Members implements transport.Cluster.
func (m member) Members(context.Context) ([]lease.Member, string, uint64) { return nil, "", 0 }

// AddMember implements transport.Cluster.
func (m member) AddMember(string, string, string) (string, error) { return "", errNotSimulated }

// PromoteMember implements transport.Cluster.
func (m member) PromoteMember(string) error { return errNotSimulated }

// RemoveMember implements transport.Cluster.
func (m member) RemoveMember(string) error { return errNotSimulated }

// TransferLeadership implements transport.Cluster.
func (m member) TransferLeadership(string) (string, error) { return "", errNotSimulated }

// Backup implements transport.Cluster.
func (m member) Backup(io.Writer) error { return errNotSimulated }

// lockScheduler lets another goroutine access the scheduler's state until it calls the
// returned function.
func (w *World) lockScheduler() func() {
	if w.live == nil {
		return func() {}
	}
	w.stepMu.Lock()
	return w.stepMu.Unlock
}

const (
	liveTTL      = 2 * time.Second
	liveFaults   = faultsFor - 3*time.Second
	maxRoundTrip = 250 * time.Millisecond     // round trip: twice the largest delay that scheduleNetworkFaults adds
	livePatience = 4*liveTTL + 10*time.Second // an operation may take twice the longest TTL, and a call ten seconds; releasing many locks one by one takes longer
)

// RunLive simulates a seed with real clients. It injects faults and then checks that servers
// and clients agree once the faults have ended. It must be called inside a synctest bubble. It
// returns the number of operations, and how often it compared servers and clients under faults.
func RunLive(seed uint64, size Size) (ops, compared int, err error) {
	w := newWorld(seed)
	w.history = &invariants.History{Lag: time.Hour, Heal: time.Hour}
	v := &live{w: w}
	w.live = v
	r := w.rng(1)
	s := randomSetup(r, size)
	w.stepMu.Lock()
	w.cluster = newCluster(w)
	w.cluster.startNodes(s.nodes, s.server)
	w.stepMu.Unlock()
	synctest.Wait()
	w.advance(100 * time.Millisecond)

	var endpoints []string
	for _, n := range w.cluster.nodes {
		endpoints = append(endpoints, n.address())
	}
	option := func(id int, rate float64) []shipped.Option {
		list := []shipped.Option{shipped.WithClock(drift.Clock(rate)), shipped.WithDialOptions(grpc.WithContextDialer(
			func(ctx context.Context, address string) (net.Conn, error) { return v.dial(ctx, address, id) }))}
		if id%3 == 1 {
			list = append(list, shipped.WithUnary())
		}
		return list
	}
	var crowds agreement.Crowds
	const observer = 99
	observerClient, err := shipped.New(endpoints, option(observer, 1)...)
	if err != nil {
		return 0, 0, err
	}
	locks := 8
	if r.IntN(8) == 0 {
		locks = 150
	}
	count := 2 + r.IntN(3)
	for i := range count {
		crowd, err := agreement.Start(agreement.Config{
			Endpoints: endpoints, Options: option(i, s.client()), Owner: fmt.Sprint("crowd", i), Seed: seed<<8 | uint64(i),
			Hot: 1 + r.IntN(3), Callers: 3, Locks: locks, MinTTL: 300 * time.Millisecond, MaxTTL: liveTTL, Pause: 50 * time.Millisecond,
		})
		if err != nil {
			return 0, 0, err
		}
		crowds = append(crowds, crowd)
	}
	w.cluster.scheduleFaults(r)
	w.scheduleNetworkFaults(w.rng(4), count)
	result := make(chan error, 1)
	stop := make(chan struct{})
	go func() { // checks mutual exclusion
		for {
			select {
			case <-stop:
				result <- nil
				return
			case <-time.After(10 * time.Millisecond):
			}
			if err := checkExclusion(crowds); err != nil {
				result <- fmt.Errorf("at %v: %w", w.time(), err)
				return
			}
		}
	}()
	faultCtx, giveUp := context.WithCancel(context.Background())
	twice := make(chan error, 1)
	go func() {
		for faultCtx.Err() == nil {
			read, err := agreement.Twice(faultCtx, observerClient, crowds)
			if read {
				compared++
			}
			if err != nil {
				twice <- fmt.Errorf("at %v: %w", w.time(), err)
				return
			}
			time.Sleep(100 * time.Millisecond)
		}
		twice <- nil
	}()
	w.advance(w.time() + liveFaults)
	w.stepMu.Lock()
	w.cluster.heal()
	w.stepMu.Unlock()
	v.eachLink(func(l *Link) { l.Mend() })
	giveUp()
	// await advances virtual time until done delivers a result.
	await := func(done <-chan error) error {
		for {
			select {
			case err := <-done:
				return err
			default:
				w.advance(w.time() + 20*time.Millisecond)
			}
		}
	}
	err = await(twice)
	if err == nil {
		done := make(chan error, 1)
		go func() {
			var err error
			ops, err = agreement.Round(context.Background(), observerClient, crowds, livePatience+time.Duration(locks)*maxRoundTrip)
			done <- err
		}()
		err = await(done)
	}
	if err != nil {
		err = fmt.Errorf("%w\nblocked client goroutines:\n%s\nmember events and status:\n%s", err, clientStacks(), v.memberReport())
	}
	close(stop)
	err = errors.Join(err, await(result))
	closed := make(chan error, 1)
	go func() {
		for _, c := range crowds {
			c.Close()
		}
		closed <- observerClient.Close()
	}()
	err = errors.Join(err, await(closed))
	w.stepMu.Lock()
	w.cluster.shutDown()
	w.stepMu.Unlock()
	ended := make(chan error, 1)
	go func() {
		v.group.Wait()
		ended <- nil
	}()
	err = errors.Join(err, await(ended))
	time.Sleep(10 * time.Second) // let traffic in flight arrive
	for _, broken := range invariants.All(w.history) {
		err = errors.Join(err, errors.New(broken.String()))
	}
	return ops, compared, err
}

// clientStacks returns the goroutine stacks of client acquisitions and streams, to help debug
// a failed round.
func clientStacks() string {
	buf := make([]byte, 16<<20)
	buf = buf[:runtime.Stack(buf, true)]
	var list []string
	for _, g := range strings.Split(string(buf), "\n\n") {
		if strings.Contains(g, "client.(*Client).acquire(") || strings.Contains(g, "client.(*stream)") {
			list = append(list, g)
		}
	}
	return strings.Join(list, "\n\n")
}

// memberReport returns the members' notes from the history and the status of their managers.
func (v *live) memberReport() string {
	var list []string
	for _, e := range v.w.history.Events() {
		if e.Kind == invariants.Noted {
			list = append(list, e.String())
		}
	}
	for _, n := range v.w.cluster.nodes {
		list = append(list, fmt.Sprintf("%d: %+v", n.id, n.manager.Status()))
	}
	return strings.Join(list, "\n")
}

// checkExclusion returns an error if two clients consider the same lock held at the same time.
func checkExclusion(crowds agreement.Crowds) error {
	tokens := map[string]uint64{}
	for _, c := range crowds {
		for _, h := range c.Report().Holds {
			if other, ok := tokens[h.Name]; ok && other != h.Token {
				return fmt.Errorf("I1: tokens %d and %d of %s are both considered held", other, h.Token, h.Name)
			}
			tokens[h.Name] = h.Token
		}
	}
	return nil
}

// scheduleNetworkFaults schedules the faults between clients and servers.
func (w *World) scheduleNetworkFaults(r *rand.Rand, clients int) {
	at := time.Duration(0)
	for i := uint64(0); ; i++ {
		at += time.Duration(r.IntN(900)) * time.Millisecond
		if at > liveFaults {
			return
		}
		who, kind, d := r.IntN(clients), r.IntN(5), time.Duration(r.IntN(2500))*time.Millisecond
		w.after(at, 14<<56|i, func() bool {
			w.live.eachLink(func(l *Link) {
				switch kind {
				case 0:
					l.Stall(who, d)
				case 1:
					l.Slow(who, d/20)
				case 2:
					l.Slow(who, 0)
				default:
					l.Reset(who)
				}
			})
			return true
		})
	}
}
