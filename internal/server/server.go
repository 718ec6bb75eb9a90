// Package server assembles a distlock server: log, manager, transport. The
// command and every end-to-end test use the same assembly.
package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/singleflight"

	"github.com/distlock/distlock/internal/auth"
	"github.com/distlock/distlock/internal/metrics"
	"github.com/distlock/distlock/internal/replica"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/transport"
)

// Server is a distlock server. New makes it, Run runs it once.
type Server struct {
	cfg       Config
	listener  net.Listener
	store     *lease.Store
	log       lease.Log
	replica   *replica.Replica // nil in memory
	manager   *lease.Manager
	transport *transport.Server
	started   time.Time
	files     files
	secure    secure
	access    access
	syncs     latest // durations of disk syncs

	reloaded []*reloaded

	metrics  *metrics.Metrics // nil without HTTP
	http     web
	noHTTP   error                        // why there is none, though it was configured
	scraped  web                          // for metrics and health alone
	asked    singleflight.Group           // whether this node is ready
	data     atomic.Pointer[metrics.Data] // as measure has found it
	draining atomic.Bool
}

// New opens the log and the port. Errors are one line each, fit for a user;
// *FieldError when cfg is wrong. All that Check finds are joined.
func New(cfg Config) (*Server, error) {
	s, faults := prepare(cfg)
	if faults != nil {
		return nil, errors.Join(faults...)
	}
	if err := s.listen(); err != nil {
		return nil, err
	}
	if err := s.listenWeb(); err != nil {
		return nil, errors.Join(err, s.closeListeners())
	}
	var err error
	if s.access.audit, err = auth.OpenAudit(s.cfg.AuditLog, s.cfg.Clock, s.cfg.Logger); err != nil {
		return nil, errors.Join(err, s.closeListeners())
	}
	if s.metrics != nil {
		for _, r := range s.reloaded {
			s.metrics.Loaded(r.name)
		}
	}
	if err := s.open(); err != nil {
		return nil, errors.Join(err, s.closeListeners(), s.access.audit.Close(context.Background()))
	}
	return s, nil
}

// Check returns all that New would refuse in cfg and in the files that it names, as far
// as that can be seen without opening the log or a port. It changes nothing.
func Check(cfg Config) []error {
	_, faults := prepare(cfg)
	return faults
}

// prepare does what of New changes nothing.
func prepare(cfg Config) (*Server, []error) {
	if faults := cfg.normalize(); faults != nil {
		return nil, faults
	}
	s := &Server{cfg: cfg, listener: cfg.Listener, started: cfg.Clock.Now(), files: shareFiles(cfg.HTTPAddress != "", cfg.MaxConnections)}
	var faults []error
	if room := s.files.connections; cfg.MaxConnections > room {
		faults = append(faults, fmt.Errorf("the limit of open files leaves room for %d connections of clients, and %d are asked for: raise it (ulimit -n), or give a lower --max-connections", room, cfg.MaxConnections))
	}
	if !cfg.InMemory {
		err := replica.Check(cmp.Or(cfg.DataDir, defaultDataDir), cfg.NodeID)
		var name interface{ WrongUsage() }
		if errors.As(err, &name) {
			err = wrong("{NodeID}: %v", err)
		}
		if err != nil {
			faults = append(faults, err)
		}
	}
	secured, insecure := s.secure.open(&s.cfg)
	known, unknown := s.access.open(&s.cfg)
	faults = slices.Concat(faults, insecure, unknown)
	s.reloaded = append(secured, known...)
	for _, r := range s.reloaded {
		r.asked = make(chan look)
	}
	return s, faults
}

func (s *Server) listen() error {
	if s.listener != nil {
		return nil
	}
	host := s.cfg.Address
	if len(host) > 1 && host[0] == '[' && host[len(host)-1] == ']' {
		host = host[1 : len(host)-1]
	}
	address := net.JoinHostPort(host, strconv.Itoa(s.cfg.Port))
	if host == "::" {
		host = "" // the same, and also works without IPv6
	}
	l, err := s.listenOn(net.JoinHostPort(host, strconv.Itoa(s.cfg.Port)))
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%s is in use: another server listens there; choose another with --port", address)
	case err != nil:
		if op, ok := errors.AsType[*net.OpError](err); ok { // drop what op repeats
			err = op.Err
		}
		return fmt.Errorf("cannot listen on %s: %w", address, err)
	}
	s.listener = l
	return nil
}

func (s *Server) closeListeners() error {
	err := s.listener.Close()
	for _, w := range []*web{&s.http, &s.scraped} {
		if w.Listener != nil {
			err = errors.Join(err, w.Close())
		}
	}
	return err
}

// chooseDataDir sets the data directory of a server that was told of none.
func (s *Server) chooseDataDir() (err error) {
	if s.cfg.DataDir != "" {
		if filepath.Clean(s.cfg.DataDir) == defaultDataDir && !exists(defaultDataDir) {
			// Told of the usual directory, and makes it: no other server takes it.
			if err = os.MkdirAll(defaultDataDir, 0o700); err == nil {
				err = take(defaultDataDir, s.cfg.Port)
			}
		}
		return err
	}
	if s.cfg.DataDir, err = dataDirOf(defaultDataDir, s.cfg.Port); err != nil {
		return fmt.Errorf("data directory %s: %w", defaultDataDir, err)
	}
	if s.cfg.DataDir != defaultDataDir && !exists(s.cfg.DataDir) {
		s.cfg.Logger.Warn("a data directory is made for this port, as a server on another port has the usual one; --data-dir chooses",
			zap.String("dataDir", s.cfg.DataDir), zap.String("usual", defaultDataDir))
	}
	return nil
}

// openLog opens the log: in memory, or a replica in the data directory.
func (s *Server) openLog() error {
	if s.cfg.InMemory {
		// Nothing stores the counters, so they start at the time to keep rising across restarts.
		s.store = lease.NewStore(uint64(max(s.cfg.Clock.Now().UnixMicro(), 0)))
		s.log = lease.NewMemoryLog(s.store)
		return nil
	}
	if err := s.chooseDataDir(); err != nil {
		return err
	}
	s.store = lease.NewStore(0)
	synced := s.syncs.add
	if s.metrics != nil {
		synced = func(took time.Duration) { s.syncs.add(took); s.metrics.Synced(took) }
	}
	r, err := replica.Open(replica.Config{
		MaxStrangers: s.files.strangers, Dir: s.cfg.DataDir, Store: s.store, Logger: s.cfg.Logger, Version: s.cfg.Version, SnapshotBytes: s.cfg.SnapshotBytes,
		NodeID: s.cfg.NodeID, PeerAddress: s.cfg.PeerAddress, PeerListen: s.cfg.PeerListen,
		InitialCluster: s.cfg.InitialCluster, Moved: s.cfg.Moved, Join: s.cfg.Join != "", PeerTLS: s.secure.peers.source(),
		ElectionTimeout: s.cfg.ElectionTimeout, ClientAddress: s.clientAddress(), Synced: synced,
		Policy: func() string { return s.access.policy.Load().Hash() }, WrapLog: s.cfg.wrapLog,
		Listen: s.cfg.Listen, Dial: s.cfg.Dial,
	})
	if err != nil {
		return err
	}
	s.secure.member = r
	if s.secure.peers.source() != nil {
		if err := s.secure.peers.fits(s.secure.peers.read.Load()); err != nil {
			return errors.Join(fmt.Errorf("the certificates for members: %w", err), r.Close())
		}
	}
	if err := r.ForeignPeers(); err != nil {
		return errors.Join(err, r.Close())
	}
	s.log, s.replica = r, r
	return nil
}

// open opens the log, and builds the manager and the transport on it.
func (s *Server) open() (err error) {
	if err := s.openLog(); err != nil {
		return err
	}
	leases := lease.Config{Clock: s.cfg.Clock, Log: s.log, Store: s.store, Bounds: s.cfg.Bounds, Logger: s.cfg.Logger}
	config := transport.Config{
		Node: s.node, Health: s.tellHealth, Logger: s.cfg.Logger,
		MaxConnections: s.mostConnections(), MaxCalls: s.cfg.MaxCalls, Workers: s.cfg.MaxWorkers, MaxMessageBytes: s.cfg.MaxMessageBytes,
		Access:   transport.Access{Authenticator: auth.NewStandard(s.access.tokens, s.cfg.Clock), Policy: s.access.policy.Load, Audit: s.access.audit},
		Security: transport.Security{TLS: s.secure.clients.source(), Plaintext: s.cfg.TLSMode == tlsModeOptional},
	}
	if s.metrics != nil {
		leases.Observer, config.Observer = s.metrics, s.metrics
		config.Refused, config.Security.Began = s.metrics.Refused, s.metrics.Began
	}
	if s.manager, err = lease.New(leases); err != nil {
		return errors.Join(err, s.log.Close())
	}
	config.Manager = s.manager
	if s.replica != nil {
		config.Cluster, config.Alone = s.replica, !s.isMember()
		config.Leaderless = max(time.Second, 5*s.cfg.ElectionTimeout)
	}
	s.transport = transport.NewServer(config)
	return nil
}

// serve serves clients until the transport stops.
func (s *Server) serve() error {
	if err := s.transport.Serve(s.listener); err != nil {
		return fmt.Errorf("serving on %s ended: %w", s.Addr(), err)
	}
	return nil
}

// clientAddress returns where clients reach this server.
func (s *Server) clientAddress() string {
	if s.cfg.AdvertiseAddress != "" {
		return s.cfg.AdvertiseAddress
	}
	host, port, err := net.SplitHostPort(s.Addr().String())
	if err != nil {
		return s.Addr().String()
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() { // nobody can connect to that
		if peer, _, err := net.SplitHostPort(s.cfg.PeerAddress); err == nil {
			host = peer
		} else if name, err := os.Hostname(); err == nil {
			host = name
		}
	}
	return net.JoinHostPort(host, port)
}

func (s *Server) node() transport.Node {
	n := transport.Node{
		ID: "n1", Version: s.cfg.Version, ClientAddress: s.clientAddress(), InMemory: s.cfg.InMemory, StartedAt: s.started,
	}
	if s.replica == nil {
		n.Terms = []lease.Term{{Term: s.manager.Status().Term, Leader: n.ID, SeenAt: s.started}}
		return n
	}
	n.ID, n.ClusterID = s.replica.NodeID(), s.replica.ClusterID()
	n.Terms, n.Restored = s.replica.Terms(), s.replica.Restored()
	return n
}

// closeLog closes the log. It waits for a hanging disk as long as the drain
// lasts, and at least leastClose.
func (s *Server) closeLog(bounded context.Context) error {
	if s.replica == nil {
		return s.log.Close()
	}
	deadline, _ := bounded.Deadline()
	return s.replica.CloseWithin(max(time.Until(deadline), leastClose))
}

const leastClose = 500 * time.Millisecond

// isMember reports whether this server belongs to a cluster. A single server leads as soon as
// it has read its log.
func (s *Server) isMember() bool { return s.cfg.PeerAddress != "" }

// startServing starts the parts that serve clients and members. They end with loop. Once
// stopping has ended, the health service no longer reports that this node serves.
func (s *Server) startServing(all *parts, stopping, loop context.Context) {
	reportHealth := func() error { s.tellWhetherServing(stopping, loop); return nil }
	if s.isMember() {
		all.start(s.serve)
		all.start(func() error { return s.transport.ServePeers(s.replica.Forwarded()) })
		all.start(reportHealth)
		all.start(func() error { return s.join(loop) })
		return
	}
	all.start(func() error {
		// Calls that arrive before the log leads wait in the listen queue.
		select {
		case <-s.manager.Ready():
			s.transport.SetServing(true)
			if s.replica != nil {
				all.start(reportHealth)
			}
		case <-loop.Done():
		}
		return s.serve()
	})
}

// lookEvery is how often the health service looks whether the disk hangs.
const lookEvery = 250 * time.Millisecond

// tellWhetherServing makes the health service report that this node serves while
// a leader is known, and not while it leads itself and its disk hangs, until the
// node is to stop; it ends with loop.
func (s *Server) tellWhetherServing(stopping, loop context.Context) {
	look := time.NewTicker(lookEvery) // at the disk, which has no other clock
	defer look.Stop()
	for stopping.Err() == nil {
		leader, led, err := s.replica.Leader(loop, 0)
		if err != nil {
			s.transport.SetServing(false)
			return
		}
		s.transport.SetServing(stopping.Err() == nil && (leader != nil || !s.replica.Hangs()))
		select {
		case <-led.Done():
			s.transport.SetServing(false)
		case <-look.C:
		case <-stopping.Done():
		case <-loop.Done():
			return
		}
	}
}

// Addr returns the address the server listens on.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Tidy makes the server's tables take less memory. Call it when there is little to do.
func (s *Server) Tidy() { s.manager.Tidy() }

// Run serves until ctx ends, then drains and returns nil. When the log fails it
// returns why. In every case the log is closed and the port free when it
// returns.
func (s *Server) Run(ctx context.Context) error {
	s.announce()
	loop, stopLoop := context.WithCancel(context.WithoutCancel(ctx))
	defer stopLoop()
	stopping, stop := context.WithCancel(ctx) // ends when this node no longer reports that it serves
	defer stop()

	all := &parts{failed: make(chan error, 1)}
	s.startWeb()
	all.start(func() error {
		err := s.manager.Run(loop)
		if err == nil && loop.Err() == nil {
			err = errors.New("the log was closed")
		}
		return err
	})
	s.startServing(all, stopping, loop)
	all.start(func() error { s.keepLooking(loop); return nil })
	var readers sync.WaitGroup
	for _, r := range s.reloaded {
		readers.Go(func() { s.attend(loop, r) })
	}
	if s.replica != nil {
		readers.Go(func() { s.measure(loop) })
	}

	var err error
	select {
	case <-ctx.Done():
	case err = <-all.failed:
	}
	empty := errors.Is(err, replica.ErrDirectoryGone) && s.replica.Alone()
	if empty { // a supervisor would start it again without its directory, and it would grant the same locks
		<-ctx.Done()
	}
	stop()
	s.draining.Store(true)
	bounded, cancel := context.WithTimeout(context.Background(), s.cfg.DrainTimeout)
	defer cancel()
	s.transport.SetServing(false)
	if err == nil {
		s.cfg.Logger.Info("stopping: calls under way may finish", zap.Duration("within", s.cfg.DrainTimeout))
		if s.isMember() {
			s.handOver(bounded)
		}
		s.manager.Drain()
	}
	s.transport.Stop(bounded)
	answers, cut := context.WithTimeout(context.Background(), leastClose) // by HTTP, while the rest ends
	defer cut()
	stopLoop()
	all.group.Wait()
	s.listener.Close()
	if closeErr := s.closeLog(bounded); closeErr != nil && err == nil {
		err = closeErr
	}
	if auditErr := s.access.audit.Close(bounded); auditErr != nil {
		s.cfg.Logger.Warn("the audit may lack its last lines", zap.Error(auditErr))
	}
	s.leave(&readers)
	s.stopWeb(answers)
	if empty { // it has ended as it was told, and the log has the error
		err = nil
	}
	if err == nil {
		s.cfg.Logger.Info("stopped")
	}
	return err
}

// leave waits until files are no longer read, but not for a file system that
// hangs: that reading ends with the process.
func (s *Server) leave(readers *sync.WaitGroup) {
	done := make(chan struct{})
	go func() { readers.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(leastClose):
	}
}

// parts run side by side, each on its own goroutine.
type parts struct {
	group  sync.WaitGroup
	failed chan error // buffered, one: the first error
}

// start runs a part. run returns nil when it was told to end or its work is
// done; an error ends all parts.
func (p *parts) start(run func() error) {
	p.group.Go(func() {
		if err := run(); err != nil {
			select {
			case p.failed <- err:
			default:
			}
		}
	})
}

// announce logs what this server serves and where.
func (s *Server) announce() {
	durability, dir := "every acknowledged change is synced to disk", s.cfg.DataDir
	if s.cfg.InMemory {
		durability, dir = "in memory: a restart forgets everything but the order of tokens", ""
	} else if whole, err := filepath.Abs(dir); err == nil {
		dir = whole
	}
	fields := []zap.Field{zap.Stringer("address", s.Addr()), zap.String("dataDir", dir),
		zap.String("durability", durability), zap.String("version", s.cfg.Version)}
	if s.isMember() {
		fields = append(fields, zap.String("node", s.replica.NodeID()), zap.String("peerAddress", s.cfg.PeerAddress))
	}
	reached := !onLoopback(s.Addr().String())
	if s.http.Listener != nil {
		fields = append(fields, zap.Stringer("http", s.HTTPAddr()))
		reached = reached || !onLoopback(s.HTTPAddr().String())
	}
	if s.scraped.Listener != nil {
		fields = append(fields, zap.Stringer("metrics", s.MetricsAddr()))
	}
	s.cfg.Logger.Info("distlock serves", fields...)
	if s.noHTTP != nil {
		s.cfg.Logger.Warn("nothing is served by HTTP: the usual address is not free; --http-address chooses another, or none", zap.Error(s.noHTTP))
	}
	if s.secure.clients.source() == nil && reached {
		s.cfg.Logger.Warn("everybody who reaches this address can take and break locks: see --tls-cert, or --address 127.0.0.1")
	}
}

// HTTPAddr returns where the API is served by HTTP; nil for nowhere.
func (s *Server) HTTPAddr() net.Addr { return s.http.address() }

// MetricsAddr returns where metrics and health alone are served; nil for nowhere.
func (s *Server) MetricsAddr() net.Addr { return s.scraped.address() }

// Close closes a server that was never run.
func (s *Server) Close() error {
	s.transport.Stop(context.Background()) // nothing is under way
	return errors.Join(s.closeListeners(), s.log.Close(), s.access.audit.Close(context.Background()))
}
