package replica

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/bound"
	"github.com/distlock/distlock/internal/replica/logstore"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// peers is the traffic between members: one port, on which each connection
// begins with a greeting that says who calls and for what. Without a greeting
// there is no answer.
type peers struct {
	r        *Replica
	listener net.Listener
	grpc     *grpc.Server
	raft     *bound.Handed // connections for raft
	peer     *bound.Handed // for PeerService
	forward  *bound.Handed // for forwarded calls of clients
	ctx      context.Context
	cancel   context.CancelFunc
	network  *raft.NetworkTransport
	reach    *transport // raft's transport

	mu        sync.Mutex
	outward   map[outward]*grpc.ClientConn
	strangers *bound.Visits         // that have not greeted yet
	open      map[net.Conn]struct{} // connections in their greeting, those to members, and raft's from members
	closed    bool
	group     sync.WaitGroup
	said      map[string]bool      // see first
	refusals  map[string]time.Time // when they were last told, see refused
	callers   map[string]string    // see called
}

type outward struct {
	to   end
	kind byte
	lane int
}

// end is a member and its address: the caller names the member that it wants,
// so that no other node at that address can answer for it.
type end struct {
	id      raft.ServerID
	address string
}

func endOf(s raft.Server) end { return end{s.ID, string(s.Address)} }

// The purposes of a connection.
const (
	kindRaft      = 'r'
	kindPeer      = 'p'
	kindForward   = 'f'
	kindProbe     = '?' // only to see how the greeting is answered
	kindIntroduce = 'i' // to learn which node is there, before there are members
)

// The greeting: magic, kind, and a hello after its length. The answer is a byte
// and, unless it is answerWelcome, a reply after its length.
const (
	greetingMagic       = "distlock peer 1\n"
	maxHello            = 1 << 12
	greetWithin         = 3 * time.Second
	defaultMaxStrangers = 256
	answerWelcome       = 'w' // from builds before incarnations
	answerMember        = 'W' // welcome, with the member's id
	answerStranger      = 's' // it is of another cluster
	answerRemoved       = 'x'
	answerOther         = 'o' // not the member that the caller looks for
	answerStale         = 'd' // the caller was started again since
)

// hello says who calls whom. Members use their ServerIDs. Builds before
// incarnations send only the first two fields, and read no more.
type hello struct {
	ClusterID string        `json:"clusterId"` // empty when not known yet
	NodeID    raft.ServerID `json:"nodeId"`
	To        raft.ServerID `json:"to,omitempty"`
	start
	// In an introduction: the members of the new cluster.
	Members map[string]string `json:"members,omitempty"`
	// The address under which the caller runs; not in every introduction.
	Address string `json:"address,omitempty"`
}

type reply struct {
	ClusterID string        `json:"clusterId"`
	NodeID    raft.ServerID `json:"nodeId"`
	Index     uint64        `json:"index"` // of a configuration without the caller
	start
	// For an introduction.
	Members map[string]string `json:"members,omitempty"` // of its cluster, or of the new one
	History bool              `json:"history,omitempty"` // it has a history
	Known   raft.ServerID     `json:"known,omitempty"`   // the member that has the caller's name
	At      string            `json:"at,omitempty"`      // and its address
	Leads   bool              `json:"leads,omitempty"`   // it leads for certain
	// Of its history: see superseded.go.
	Origins     []string    `json:"origins,omitempty"`
	GivesWay    bool        `json:"givesWay,omitempty"`
	TokensAbove fence.Token `json:"tokensAbove,omitempty"`
}

// strangerError says that the node at an address is of another cluster.
type strangerError struct {
	address string
	reply   reply
}

func (e *strangerError) Error() string {
	return fmt.Sprintf("node %s at %s is of cluster %s", nameOf(e.reply.NodeID), e.address, e.reply.ClusterID)
}

// removedError says that a member has a configuration without this node.
type removedError struct{ index uint64 }

func (e *removedError) Error() string { return "this node is not a member" }

// otherError says that another node answers at a member's address.
type otherError struct{ want end }

func (e *otherError) Error() string {
	return fmt.Sprintf("what answers at %s is not member %s, or has another data directory", e.want.address, nameOf(e.want.id))
}

var errLegacy = errors.New("a build from before incarnations answers")

// listenPeers takes the peer port. Nobody is heard before accept.
func listenPeers(r *Replica) (*peers, error) {
	l, err := r.cfg.Listen("tcp", r.cfg.PeerListen)
	if err != nil {
		if errors.Is(err, syscall.EADDRINUSE) {
			err = errors.New("it is in use: another server listens there")
		}
		var op *net.OpError
		if errors.As(err, &op) {
			err = op.Err
		}
		return nil, fmt.Errorf("cannot listen for peers on %s: %w", r.cfg.PeerListen, err)
	}
	p := &peers{
		r: r, listener: l, grpc: grpc.NewServer(),
		raft: bound.NewHanded(l.Addr()), peer: bound.NewHanded(l.Addr()), forward: bound.NewHanded(l.Addr()),
		strangers: bound.NewVisits(r.cfg.MaxStrangers), outward: make(map[outward]*grpc.ClientConn), open: make(map[net.Conn]struct{}),
		callers: make(map[string]string),
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	peerpb.RegisterPeerServiceServer(p.grpc, &peerService{r: r})
	return p, nil
}

// raftTransport is the transport for raft. It is silent while the disk stalls.
func (p *peers) raftTransport() raft.Transport {
	p.network = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: streams{p}, MaxPool: 3, Timeout: peerTimeout, Logger: logstore.Quiet(p.r.logger.Named("peer")),
		MsgpackUseNewTimeFormat: true,
	})
	p.reach = &transport{NetworkTransport: p.network, r: p.r, silence: make(map[raft.ServerID]chan struct{}), answers: make(map[raft.ServerID]answered)}
	return p.reach
}

// silent reports whether a follower did not answer the last time.
func (p *peers) silent(id raft.ServerID) bool { return p.reach.silentUntil(id) != nil }

// serve starts answering the members' questions; raft must be running.
func (p *peers) serve() {
	p.group.Add(1)
	go func() {
		defer p.group.Done()
		p.grpc.Serve(p.peer)
	}()
}

func (p *peers) accept() {
	defer p.group.Done()
	for {
		conn, err := p.listener.Accept()
		if err != nil {
			if p.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			select {
			case <-p.ctx.Done():
				return
			case <-time.After(50 * time.Millisecond): // most likely no file descriptors are left
			}
			continue
		}
		in, out := p.strangers.Enter(conn) // there is a place: none counts as busy
		if out != nil {
			out.Conn.Close() // this ends its goroutine
			if from := hostOf(out.Conn); p.first("many from " + from) {
				p.r.logger.Warn("closing connections to the peer port that do not say who they are", zap.String("from", from), zap.Int("moreThan", p.r.cfg.MaxStrangers))
			}
		}
		if !p.start(func() { p.greeted(in) }) {
			conn.Close()
		}
	}
}

// start runs fn on a goroutine that close waits for; it returns false once
// closed.
func (p *peers) start(fn func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.group.Add(1)
	go func() {
		defer p.group.Done()
		fn()
	}()
	return true
}

// greeted reads the greeting of a connection, and passes the connection on by
// its kind.
func (p *peers) greeted(in *bound.Visit) {
	raw := in.Conn
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		raw.Close()
		return
	}
	p.open[raw] = struct{}{}
	p.mu.Unlock()
	raw.SetDeadline(time.Now().Add(greetWithin))
	kind, from, conn, ok := p.hear(raw)
	in.Leave()
	p.mu.Lock()
	delete(p.open, raw)
	p.mu.Unlock()
	to := map[byte]*bound.Handed{kindRaft: p.raft, kindPeer: p.peer, kindForward: p.forward}[kind]
	if !ok || to == nil {
		conn.Close()
		return
	}
	conn.SetDeadline(time.Time{})
	if kind == kindRaft { // raft does not close it
		var err error
		if conn, err = p.track(conn); err != nil {
			return
		}
		conn = &heard{conn, p.r, from}
	}
	to.Put(conn)
}

// track makes stop close a connection to a member. Otherwise a message to a
// silent member would hold up the end of this node for seconds.
func (p *peers) track(conn net.Conn) (net.Conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		conn.Close()
		return nil, net.ErrClosed
	}
	t := &tracked{conn, p}
	p.open[t] = struct{}{}
	return t, nil
}

// tracked is a connection that stop closes.
type tracked struct {
	net.Conn
	p *peers
}

// Close implements net.Conn.
func (t *tracked) Close() error {
	t.p.mu.Lock()
	delete(t.p.open, t)
	t.p.mu.Unlock()
	return t.Conn.Close()
}

// heard is raft's connection from a member. If that leads, the end of the connection
// may be the first sign that its process has ended.
type heard struct {
	net.Conn
	r    *Replica
	from raft.ServerID
}

// Close implements net.Conn.
func (h *heard) Close() error {
	if _, leader := h.r.raft.LeaderWithID(); leader == h.from {
		h.r.peers.start(func() { h.r.hasten(leader) })
	}
	return h.Conn.Close()
}

// hear reads a greeting and answers it. It returns what the connection is for, and
// who calls.
func (p *peers) hear(conn net.Conn) (byte, raft.ServerID, net.Conn, bool) {
	if p.r.cfg.PeerTLS != nil {
		conn = p.serverTLS(conn)
	}
	head := make([]byte, len(greetingMagic)+1)
	if _, err := io.ReadFull(conn, head); err != nil || string(head[:len(greetingMagic)]) != greetingMagic {
		p.refused(conn, "", err)
		return 0, "", conn, false
	}
	var h hello
	if err := readMessage(conn, &h); err != nil {
		return 0, "", conn, false
	}
	p.called(h)
	select {
	case <-p.r.started: // before that nobody is answered
	case <-p.ctx.Done():
		return 0, "", conn, false
	case <-time.After(greetWithin):
		return 0, "", conn, false
	}
	kind := head[len(greetingMagic)]
	if kind == kindIntroduce {
		if a := p.introduced(h, conn); a != nil {
			writeMessage(conn, []byte{answerMember}, a)
		}
		return 0, "", conn, false
	}
	answer, a := p.judge(h, conn)
	var err error
	switch answer {
	case 0:
		return 0, "", conn, false
	case answerWelcome:
		_, err = conn.Write([]byte{answerWelcome})
	default:
		err = writeMessage(conn, []byte{answer}, a)
	}
	return kind, h.NodeID, conn, err == nil && (answer == answerWelcome || answer == answerMember)
}

// called notes where a member is that calls this one. If all have moved while this
// node was down, it knows none of them where they are now: see confirmAddress.
func (p *peers) called(h hello) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h.To == p.r.self && h.Address != "" && len(p.callers) < 100 {
		p.callers[h.Address] = h.Address
	}
}

// judge decides how a greeting is answered; 0 means not at all.
func (p *peers) judge(h hello, conn net.Conn) (answer byte, a reply) {
	r := p.r
	ours := r.ClusterID()
	legacy := h.To == ""
	switch {
	case legacy && r.cfg.Store.Level() >= incarnationsLevel:
		return 0, a // members of this level always name the one they want
	case !legacy && h.To != r.self:
		if nameOf(h.To) == r.nodeID {
			if p.first("sought by " + string(h.NodeID)) {
				r.logger.Warn("refused a member that looks for this node with another data directory", zap.String("node", nameOf(h.NodeID)), zap.String("cluster", h.ClusterID))
			}
			p.mistaken(h, conn)
		}
		return answerOther, a
	case h.ClusterID != "" && ours != "" && h.ClusterID != ours:
		if p.first("of " + h.ClusterID + " " + string(h.NodeID)) {
			r.logger.Warn("refused a node of another cluster", zap.String("node", nameOf(h.NodeID)), zap.String("cluster", h.ClusterID))
		}
		return answerStranger, reply{ClusterID: ours, NodeID: r.self}
	}
	index, member := r.member(h.NodeID)
	switch {
	case !member:
		return answerRemoved, reply{ClusterID: ours, NodeID: r.self, Index: index}
	case !p.certified(h.NodeID, conn, ""):
		if p.first("certificate of " + string(h.NodeID)) {
			r.logger.Warn("refused a node whose certificate does not name it", zap.String("node", nameOf(h.NodeID)))
		}
		return 0, a
	case legacy:
		return answerWelcome, a
	}
	var stale *staleError
	switch err := r.starts.see(h.NodeID, h.start); {
	case errors.As(err, &stale):
		if p.first(err.Error()) {
			r.logger.Warn("refused an old start, or a copy, of a member", zap.Error(err))
		}
		return answerStale, reply{NodeID: r.self, start: start{Start: stale.last}}
	case err != nil:
		r.logger.Warn("cannot write down a member's start", zap.Error(err))
		return 0, a
	}
	return answerMember, reply{ClusterID: ours, NodeID: r.self, start: r.start}
}

// first reports whether a message is to be logged for the first time: members
// try again many times a second.
func (p *peers) first(what string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.said[what] || len(p.said) > 1000 {
		return false
	}
	if p.said == nil {
		p.said = make(map[string]bool)
	}
	p.said[what] = true
	return true
}

// mistaken is called when a member of another cluster looks for this node. If
// this node has begun a history alone of late, or waits to begin one, it is a
// member of that cluster that has lost its directory, and it stops: otherwise
// it would grant locks that the cluster has granted to others. So it does if its
// history was made of that cluster of late, and that cluster lives on: it has a
// leader, which a majority follows. An older history is kept. See superseded.go.
func (p *peers) mistaken(h hello, conn net.Conn) {
	r := p.r
	servers := len(r.configuration().Servers.Servers)
	r.mu.Lock()
	alone := !r.id.Alone.IsZero() && time.Since(r.id.Alone) < young // the process's clock
	r.mu.Unlock()
	if h.ClusterID == "" || h.ClusterID == r.ClusterID() || !p.certified(h.NodeID, conn, "") {
		return
	}
	err := &ReplacedError{NodeID: r.nodeID, Other: nameOf(h.NodeID), ClusterID: h.ClusterID}
	switch {
	case servers == 0 && !r.cfg.Join: // the directory is as good as empty
		r.fail(excluded{err})
	case servers == 1 && alone:
		r.exclude(err, func(id *identity) { id.Replaced = err })
	default:
		r.mu.Lock()
		r.sought = h.Address
		r.mu.Unlock()
	}
}

// member reports whether a node is in the latest or the committed
// configuration; if not, it also returns the index of the committed one. A node
// that knows no configuration yet takes every node for a member.
func (r *Replica) member(id raft.ServerID) (uint64, bool) {
	latest := r.configuration()
	r.mu.Lock()
	committed := r.committed
	r.mu.Unlock()
	return isMember(id, latest, committed, r.raft.CommitIndex())
}

func isMember(id raft.ServerID, latest, committed logstore.Configuration, commitIndex uint64) (uint64, bool) {
	if committed.Index < latest.Index && latest.Index <= commitIndex {
		committed = latest
	}
	if len(latest.Servers.Servers) == 0 || committed.Index == 0 {
		return 0, true
	}
	for _, c := range []logstore.Configuration{latest, committed} {
		for _, s := range c.Servers.Servers {
			if s.ID == id {
				return 0, true
			}
		}
	}
	return committed.Index, false
}

func readMessage(from io.Reader, to any) error {
	var size [2]byte
	if _, err := io.ReadFull(from, size[:]); err != nil {
		return err
	}
	n := binary.BigEndian.Uint16(size[:])
	if n > maxHello {
		return errors.New("too long")
	}
	text := make([]byte, n)
	if _, err := io.ReadFull(from, text); err != nil {
		return err
	}
	return json.Unmarshal(text, to)
}

func writeMessage(to io.Writer, before []byte, message any) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	_, err = to.Write(append(binary.BigEndian.AppendUint16(before, uint16(len(text))), text...))
	return err
}

// dial connects to a member, also if it has moved as cfg.Moved says. Errors: those
// of dialAt.
func (p *peers) dial(ctx context.Context, to end, kind byte) (net.Conn, error) {
	if now := p.r.cfg.Moved[nameOf(to.id)]; now != "" && now != to.address {
		if conn, err := p.dialAt(ctx, end{to.id, now}, kind); err == nil {
			return conn, nil
		}
	}
	return p.dialAt(ctx, to, kind)
}

// dialAt connects to a member at an address. Errors: *strangerError, *removedError,
// *otherError, *CopyError (and this node stops), errLegacy, the network's.
func (p *peers) dialAt(ctx context.Context, to end, kind byte) (_ net.Conn, err error) {
	conn, answer, a, err := p.greet(ctx, to.address, kind, hello{ClusterID: p.r.ClusterID(), NodeID: p.r.self, To: to.id, start: p.r.start, Address: p.r.cfg.PeerAddress})
	if err != nil {
		return nil, err
	}
	switch {
	case answer == answerWelcome:
		if p.r.cfg.Store.Level() >= incarnationsLevel {
			err = errLegacy
		}
	case answer == answerStranger:
		err = &strangerError{to.address, a}
	case a.NodeID != to.id: // another node's answer about this node does not count
		err = &otherError{to}
	case answer == answerMember:
		err = p.r.starts.see(to.id, a.start)
	case answer == answerRemoved:
		err = &removedError{a.Index}
	case answer == answerStale:
		copied := &CopyError{NodeID: p.r.nodeID, This: p.r.start.Start, Last: a.Start}
		err = copied
		p.r.exclude(err, func(id *identity) { id.Copied = copied })
	default:
		err = fmt.Errorf("%s answers what this build does not know", to.address)
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// greet connects to an address, says hello, and returns the answer.
func (p *peers) greet(ctx context.Context, address string, kind byte, h hello) (_ net.Conn, answer byte, a reply, err error) {
	conn, err := p.r.cfg.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, 0, a, err
	}
	defer func() {
		if err != nil {
			p.refused(conn, address, err)
			conn.Close()
		}
	}()
	deadline := time.Now().Add(greetWithin)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	conn.SetDeadline(deadline)
	if p.r.cfg.PeerTLS != nil {
		conn = p.clientTLS(conn, hostPart(address))
	}
	if err := writeMessage(conn, append([]byte(greetingMagic), kind), h); err != nil {
		return nil, 0, a, err
	}
	var first [1]byte
	if _, err := io.ReadFull(conn, first[:]); err != nil {
		return nil, 0, a, fmt.Errorf("%s did not answer as a member does: %w", address, err)
	}
	if first[0] != answerWelcome {
		if err := readMessage(conn, &a); err != nil {
			return nil, 0, a, err
		}
	}
	who := a.NodeID
	if first[0] == answerWelcome {
		who = h.To
	}
	if who != "" && first[0] != answerStranger {
		certified := p.certified(who, conn, address)
		if kind == kindIntroduce {
			certified = p.certifiedAnew(who, conn, address, h.Address != "")
		}
		if !certified {
			return nil, 0, a, fmt.Errorf("the node at %s says that it is %s, and %w", address, nameOf(who), errMisnamed)
		}
	}
	return conn, first[0], a, nil
}

// conn returns the connection for a lane to a member, made on first use.
func (p *peers) conn(to end, kind byte, lane int) (*grpc.ClientConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, net.ErrClosed
	}
	key := outward{to, kind, lane}
	if c := p.outward[key]; c != nil {
		return c, nil
	}
	c, err := grpc.NewClient("passthrough:///"+to.address,
		grpc.WithTransportCredentials(insecure.NewCredentials()), // TLS, if any, is in dial
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			conn, err := p.dial(ctx, to, kind)
			if err != nil {
				return nil, err
			}
			return p.track(conn)
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 250 * time.Millisecond},
			MinConnectTimeout: time.Second,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}),
		grpc.WithDisableServiceConfig(),
	)
	if err != nil {
		return nil, err
	}
	p.outward[key] = c
	return c, nil
}

// forget closes the connections to those who are no longer members, or not there: gRPC
// would try for ever to make them anew.
func (p *peers) forget(members raft.Configuration) {
	p.mu.Lock()
	var gone []*grpc.ClientConn
	maps.DeleteFunc(p.outward, func(to outward, c *grpc.ClientConn) bool {
		member := slices.ContainsFunc(members.Servers, func(s raft.Server) bool { return endOf(s) == to.to })
		if !member {
			gone = append(gone, c)
		}
		return !member
	})
	p.mu.Unlock()
	for _, c := range gone { // their connections call Close of tracked
		c.Close()
	}
}

// probe asks how a member answers a greeting; nil is a welcome.
func (p *peers) probe(to end, within time.Duration) error {
	ctx, cancel := context.WithTimeout(p.ctx, within)
	defer cancel()
	conn, err := p.dial(ctx, to, kindProbe)
	if err == nil {
		conn.Close()
	}
	return err
}

// stop ends everything that would keep raft from ending.
func (p *peers) stop() {
	p.cancel()
	p.listener.Close()
	p.mu.Lock()
	p.closed = true
	for conn := range p.open {
		if t, ok := conn.(*tracked); ok {
			conn = t.Conn
		}
		conn.Close()
	}
	outward := slices.Collect(maps.Values(p.outward))
	p.mu.Unlock()
	for _, c := range outward { // their connections call Close of tracked
		c.Close()
	}
}

func (p *peers) close() {
	p.stop()
	for _, c := range []*bound.Handed{p.raft, p.peer, p.forward} {
		c.Close()
	}
	if p.network != nil {
		p.network.Close()
	}
	p.grpc.Stop()
	p.group.Wait()
}

// streams implements raft.StreamLayer.
type streams struct{ p *peers }

func (s streams) Accept() (net.Conn, error) { return s.p.raft.Accept() }
func (s streams) Close() error              { return s.p.raft.Close() }
func (s streams) Addr() net.Addr            { return address(s.p.r.cfg.PeerAddress) }

// Dial implements raft.StreamLayer.
func (s streams) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.p.ctx, timeout)
	defer cancel()
	conn, err := s.p.dial(ctx, untarget(target), kindRaft)
	var removed *removedError
	if errors.As(err, &removed) {
		select {
		case s.p.r.suspects <- struct{}{}:
		default:
		}
	}
	if err != nil {
		return nil, err
	}
	return s.p.track(conn)
}

// target is the address given to raft's transport: it includes the member's id,
// which raft does not give to its StreamLayer. So raft's pools of connections
// are per id as well.
func target(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(string(id) + "\n" + string(address))
}

func untarget(t raft.ServerAddress) end {
	id, address, _ := strings.Cut(string(t), "\n")
	return end{raft.ServerID(id), address}
}

// address is a net.Addr from its text.
type address string

func (a address) Network() string { return "tcp" }
func (a address) String() string  { return string(a) }

// peerService answers the other members.
type peerService struct {
	peerpb.UnimplementedPeerServiceServer
	r *Replica
}

// Term implements the service. Raft shows a term only once it is persisted.
func (s *peerService) Term(context.Context, *peerpb.TermRequest) (*peerpb.TermResponse, error) {
	return &peerpb.TermResponse{Term: s.r.raft.CurrentTerm()}, nil
}

// About implements the service.
func (s *peerService) About(context.Context, *peerpb.AboutRequest) (*peerpb.AboutResponse, error) {
	r := s.r
	return &peerpb.AboutResponse{
		NodeId: string(r.self), ClientAddress: r.cfg.ClientAddress, Version: r.cfg.Version, AppliedIndex: r.raft.AppliedIndex(),
		LastIndex: r.raft.LastIndex(), Term: r.raft.CurrentTerm(), Leader: r.known().serving, Level: uint32(r.newest),
		Policy: r.policy(),
	}, nil
}

// Forwarded returns the listener for forwarded calls, which are served like
// those of clients; nil without a peer port.
func (r *Replica) Forwarded() net.Listener {
	if r.peers == nil {
		return nil
	}
	return r.peers.forward
}
