// Package server assembles a distlock server. The command and every end-to-end test use the
// same assembly. New checks a Config and opens the ports and the log, and Run serves:
//
//	gRPC client ------------------> transport.Server -> lease.Manager -> lease.Log
//	HTTP client -> gateway.Port ----^                                    (memory, or replica.Replica)
//
// The package has no request logic, and leaves limits and authorization to transport. It owns
// startup and shutdown, joining a cluster, health and metrics, and reloading the certificates,
// the policy and the tokens. Without TLS and a policy, anyone who can connect can do everything.
package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"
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

// prepare does the part of New that has no side effects.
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
		Node: s.node, Health: s.healthReport, Logger: s.cfg.Logger,
		MaxConnections: s.maxConnections(), MaxCalls: s.cfg.MaxCalls, Workers: s.cfg.MaxWorkers, MaxMessageBytes: s.cfg.MaxMessageBytes,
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

// isMember reports whether this server belongs to a cluster. A single server leads as soon as
// it has read its log.
func (s *Server) isMember() bool { return s.cfg.PeerAddress != "" }

// Addr returns the address the server listens on.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Tidy compacts the server's tables. Call it when the server is idle.
func (s *Server) Tidy() { s.manager.Tidy() }

// HTTPAddr returns where the API is served by HTTP; nil for nowhere.
func (s *Server) HTTPAddr() net.Addr { return s.http.address() }

// MetricsAddr returns where metrics and health alone are served; nil for nowhere.
func (s *Server) MetricsAddr() net.Addr { return s.scraped.address() }

// Close closes a server that was never run.
func (s *Server) Close() error {
	s.transport.Stop(context.Background()) // nothing is under way
	return errors.Join(s.closeListeners(), s.log.Close(), s.access.audit.Close(context.Background()))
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
