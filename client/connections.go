package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// connections manages the endpoints, the connection and stream to each of them, and the
// identity of the current cluster.
//
// Calls run on their callers' goroutines. One goroutine runs watchLiveness, each
// stream has two, and a detour has some while it searches for the leader.
type connections struct {
	*env
	events serverEvents
	busy   chan struct{}  // signals watchLiveness that a call has begun
	group  sync.WaitGroup // tracks its goroutines; adding one requires mu and a live ctx

	// Set by options.
	dialOptions     []grpc.DialOption
	tls             *tls.Config
	tlsFiles        *TLSFiles
	token           *bearerToken // nil for none
	callTimeout     time.Duration
	noServerTimeout time.Duration // 0 for none
	unary           bool

	lastTLS     atomic.Pointer[tls.Config] // the last valid configuration read from tlsFiles
	cluster     atomic.Pointer[cluster]    // the cluster that responded most recently; replaced under mu
	inFlight    atomic.Int64               // calls that are awaiting a response
	renewals    atomic.Int64               // how many of them are renewals
	slowProbe   atomic.Int64               // how long the last liveness probe took
	shortestTTL atomic.Int64               // the shortest TTL of any session so far; set by renewal
	sawSilence  atomic.Bool                // a server has been found silent since the last renewal
	reached     atomic.Bool                // a connection has been established
	warned      atomic.Bool                // "waiting for a server" was reported, and no server has responded since
	refusing    atomic.Bool                // Close has returned, but some locks are still renewed

	mu             sync.Mutex // guards what follows
	endpoints      []string
	conns          []*connection // by endpoint; nil until first use
	current        int           // the endpoint in use
	lastAlive      time.Time     // when a liveness check last succeeded
	redials        redialLimit
	standby        standbyLimit
	fastestRenewal time.Duration
	renewed        bool // a renewal has succeeded since the last failover
}

// serverEvents receives the notifications that servers push.
type serverEvents struct {
	lost     func(*cluster, *pb.Loss)
	recalled func(*pb.Recall)
	// clusterChanged runs under connections.mu. It must call publish, which makes
	// the new cluster current.
	clusterChanged func(publish func())
}

// connection is the gRPC connection to one endpoint, and what is known about the
// server there.
type connection struct {
	*grpc.ClientConn
	pool     *connections
	index    int // index into pool.endpoints
	endpoint string
	dials    dialLimit // guarded by pool.mu

	// These hold the value of level.connects, so that they expire when gRPC reconnects.
	servedOn  atomic.Int64 // when an operation last succeeded
	stoppedOn atomic.Int64 // when the server said that it is stopping

	renewals atomic.Int64  // in flight
	received atomic.Uint64 // responses and stream messages
	silent   atomic.Bool   // nothing has been received since a probe timed out
	level    serverLevel
	stream   atomic.Pointer[stream] // nil until first use; set under pool.mu
	noStream atomic.Bool            // the server, or a proxy in front of it, supports only unary calls
	detour   atomic.Pointer[detour] // nil unless the server is a follower; set under pool.mu
}

// isUsable reports whether c, which may be nil, is connected to a server that is neither silent nor stopping.
func (c *connection) isUsable() bool {
	return c != nil && c.GetState() == connectivity.Ready && !c.silent.Load() && !c.isClosing()
}

// isClosing reports whether the server has closed the connection, or is about to.
func (c *connection) isClosing() bool {
	connects := c.level.connects.Load()
	if connects == 0 {
		return false
	}
	return c.stoppedOn.Load() == connects || c.GetState() == connectivity.Idle
}

func (c *connection) noteReceived() {
	c.received.Add(1)
	c.silent.Store(false)
}

func (c *connection) locks() pb.LockServiceClient    { return pb.NewLockServiceClient(c) }
func (c *connection) leases() pb.LeaseServiceClient  { return pb.NewLeaseServiceClient(c) }
func (c *connection) admin() pb.ClusterServiceClient { return pb.NewClusterServiceClient(c) }

func (cs *connections) init(e *env, events serverEvents) {
	cs.env, cs.events, cs.callTimeout = e, events, 10*time.Second
	cs.busy = make(chan struct{}, 1)
	cs.cluster.Store(&cluster{})
	cs.shortestTTL.Store(int64(time.Hour))
}

// open validates the endpoints and the credentials. It does not connect yet.
func (cs *connections) open(endpoints []string) error {
	if len(endpoints) == 0 {
		endpoints = []string{DefaultEndpoint}
	}
	cs.endpoints = mapSlice(endpoints, strings.TrimSpace) // allow lists such as "a:50051, b:50051"
	cs.conns = make([]*connection, len(endpoints))
	for _, e := range cs.endpoints {
		if why := checkEndpoint(e); why != "" {
			return invalid("endpoint", fmt.Sprintf("invalid endpoint %q: %s; use HOST:PORT, such as %s", e, why, DefaultEndpoint))
		}
	}
	if err := cs.loadCredentials(); err != nil {
		return err
	}
	_, err := cs.all() // gRPC rejects a malformed endpoint here
	return err
}

// checkEndpoint returns the reason that an endpoint is malformed, or "" if it is valid. It
// does not check that the host exists.
func checkEndpoint(endpoint string) string {
	if scheme, _, ok := strings.Cut(endpoint, "://"); ok {
		return "unexpected scheme " + scheme + "://"
	}
	host, port, err := net.SplitHostPort(endpoint)
	if err != nil {
		if strings.Count(endpoint, ":") > 1 {
			return "put IPv6 addresses in brackets, as in [::1]:50051"
		}
		return "missing port"
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "the port must be a number from 1 to 65535"
	}
	if strings.ContainsAny(host, "/@ \t\n") {
		return "invalid host"
	}
	return ""
}

// pick returns the connection to the current endpoint, and the number of endpoints.
func (cs *connections) pick() (conn *connection, endpoints int, err error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	conn, err = cs.connect(cs.current)
	return conn, len(cs.endpoints), err
}

// all returns a connection to each usable endpoint, and the first error.
func (cs *connections) all() (list []*connection, first error) {
	return cs.matching(func(string) bool { return true })
}

// matching is like all, but only for the endpoints that match.
func (cs *connections) matching(match func(endpoint string) bool) (list []*connection, first error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for i, endpoint := range cs.endpoints {
		if !match(endpoint) {
			continue
		}
		if conn, err := cs.connect(i); err == nil {
			list = append(list, conn)
		} else if first == nil {
			first = err
		}
	}
	return list, first
}

// connect returns the connection to an endpoint. It replaces one that has failed to connect, if another
// dial is due; until then, calls on it fail immediately. The caller must hold cs.mu.
func (cs *connections) connect(i int) (*connection, error) {
	if cs.ctx.Err() != nil {
		return nil, ErrClosed
	}
	old := cs.conns[i]
	if old != nil && !old.dials.allow(old.GetState()) {
		return old, nil
	}
	c, err := cs.newConnection(cs.endpoints[i])
	if err != nil {
		return nil, err
	}
	c.index, cs.conns[i] = i, c
	if old != nil {
		c.dials = old.dials
		cs.closeLater(old)
	}
	return c, nil
}

// newConnection returns a connection that is not in the pool yet. It connects on first use.
func (cs *connections) newConnection(endpoint string) (*connection, error) {
	c := &connection{pool: cs, endpoint: endpoint, level: serverLevel{sem: make(chan struct{}, 1)}}
	opts := append([]grpc.DialOption{
		grpc.WithTransportCredentials(countingCredentials{cs.transportCredentials(), &c.level.connects, &cs.reached}),
		// gRPC would keep redialing a dead server that no call needs, so connect decides when to dial.
		// The delay also limits a handshake, which watchLiveness ends much sooner.
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 2 * time.Minute, MaxDelay: 2 * time.Minute}}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithDisableServiceConfig(),
		// Ignore HTTPS_PROXY, which is meant for web traffic: a lock service is usually nearby,
		// and the proxy would see plaintext. To use a proxy, pass a dialer.
		grpc.WithNoProxy(),
		// With dynamic windows, gRPC would send a ping with every message.
		grpc.WithStaticStreamWindowSize(1 << 20),
		grpc.WithStaticConnWindowSize(1 << 20),
		grpc.WithChainUnaryInterceptor(c.interceptCall),
		grpc.WithChainStreamInterceptor(c.interceptStream),
	}, cs.dialOptions...)
	if cs.tls != nil || cs.tlsFiles != nil { // TLS has its own buffer
		opts = append(opts, grpc.WithReadBufferSize(0))
	}
	if cs.token != nil {
		opts = append(opts, grpc.WithPerRPCCredentials(cs.token))
	}
	var err error
	c.ClientConn, err = grpc.NewClient("passthrough:///"+strings.ReplaceAll(c.endpoint, "%", "%25"), opts...) // escape the % in an IPv6 zone
	if err != nil {
		return nil, fmt.Errorf("endpoint %q: %w", c.endpoint, err)
	}
	return c, nil
}

// drop closes a connection. The next call to its endpoint gets a new one.
func (cs *connections) drop(c *connection) {
	cs.mu.Lock()
	if cs.conns[c.index] == c {
		cs.conns[c.index] = nil
	}
	cs.mu.Unlock()
	c.Close()
}

// maxEndpoints limits the number of endpoints, including those learned from redirects.
const maxEndpoints = 32

// failOver switches to the leader if it is a known endpoint, otherwise to the next one.
// It does nothing if another call has already switched away from the failed one.
func (cs *connections) failOver(failed *connection, leader string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch i := slices.Index(cs.endpoints, leader); {
	case cs.current != failed.index:
	case i >= 0:
		cs.current = i
	case leader != "": // a member that the user did not list, and that may be unreachable
		cs.beginDetour(failed, leader)
		fallthrough
	default:
		cs.current = cs.nextEndpoint()
	}
}

// nextEndpoint returns the endpoint to try after the current one. The first failure after a renewal
// leads to the standby. Further ones go in order, so that every endpoint is tried. The caller must hold cs.mu.
func (cs *connections) nextEndpoint() int {
	first := cs.renewed
	cs.renewed = false
	if standbys := cs.standbys(); first && len(standbys) > 0 {
		return standbys[0]
	}
	return (cs.current + 1) % len(cs.endpoints)
}

// close cancels the client's context, waits for the streams and the liveness check to
// stop, and closes the connections.
func (cs *connections) close() error {
	cs.mu.Lock()
	cs.cancel()
	cs.mu.Unlock()
	cs.group.Wait()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	var errs []error
	for _, c := range cs.conns {
		if c != nil {
			errs = append(errs, c.Close())
		}
	}
	return errors.Join(errs...)
}
