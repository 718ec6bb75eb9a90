package server

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distlock/distlock/internal/replica"
	"github.com/distlock/distlock/internal/tlsfiles"
)

// secure is the TLS of a server, for its clients and for other members. New
// connections use what its files say.
type secure struct {
	clients, peers secured
	member         *replica.Replica // nil before it is open
	warned         time.Time        // when certificates that end soon were last told
}

// secured is one port with TLS, or without.
type secured struct {
	to    string // whom this node's certificate is shown to
	files tlsfiles.Files
	more  []string                       // other files that make reads
	fits  func(*tlsfiles.Material) error // whether they are for this port
	make  func(*tlsfiles.Material) (*tls.Config, error)
	read  atomic.Pointer[tlsfiles.Material] // nil without TLS
	now   atomic.Pointer[tls.Config]
}

// source returns the configuration for one more connection; nil without TLS.
func (s *secured) source() func() *tls.Config {
	if s.read.Load() == nil {
		return nil
	}
	return s.now.Load
}

// ends returns when this node's certificate does.
func (s *secured) ends() time.Time { return s.read.Load().Pair.Leaf.NotAfter }

// open reads the files for the first time. It returns nil without TLS.
func (s *secured) open(clock clockwork.Clock) (*reloaded, error) {
	if s.files == (tlsfiles.Files{}) {
		return nil, nil
	}
	r := &reloaded{name: "certificates for " + s.to, what: "the certificates for " + s.to, files: append([]string{s.files.Cert, s.files.Key, s.files.CA}, s.more...), read: func() error {
		m, err := s.files.Read()
		if err == nil {
			err = s.fits(m)
		}
		if err == nil && s.read.Load() != nil { // at the start nothing better is there, and the clock may be wrong: see warnOfExpiry
			err = m.InTime(clock.Now())
		}
		if err != nil {
			return err
		}
		made, err := s.make(m)
		if err != nil {
			return err
		}
		s.now.Store(made)
		s.read.Store(m)
		return nil
	}}
	if err := r.load(); err != nil {
		return nil, fmt.Errorf("%s: %w", r.what, err)
	}
	return r, nil
}

// open reads all files for the first time, and returns all that is wrong.
func (s *secure) open(cfg *Config) (list []*reloaded, faults []error) {
	s.clients.to, s.clients.files = "clients", tlsfiles.Files{Cert: cfg.TLSCert, Key: cfg.TLSKey, CA: cfg.TLSClientCA}
	s.clients.fits = func(m *tlsfiles.Material) error {
		if err := checkUsage(m, "a server's: 'distlock cert server' makes one", x509.ExtKeyUsageServerAuth); err != nil {
			return err
		}
		return checkAuthorities(m, "clients")
	}
	s.clients.more = slices.Collect(maps.Values(cfg.TLSTrustDomain))
	s.clients.make = func(m *tlsfiles.Material) (*tls.Config, error) {
		trust, err := readTrust(cfg.TLSTrustDomain, m.Authorities)
		if err != nil {
			return nil, err
		}
		return &tls.Config{
			Certificates: []tls.Certificate{*m.Pair}, ClientCAs: trust.pool(), VerifyConnection: trust.verify, ClientAuth: clientAuths[cfg.TLSClientAuth],
			MinVersion: tls.VersionTLS12, NextProtos: []string{"h2"},
			// What a ticket has proved is proved anew on each connection: the
			// authorities may have changed.
			SessionTicketsDisabled: true,
		}, nil
	}
	s.peers.to, s.peers.files = "members", tlsfiles.Files{Cert: cfg.PeerCert, Key: cfg.PeerKey, CA: cfg.PeerCA}
	s.peers.fits = func(m *tlsfiles.Material) error { return s.fitsMember(m, cfg) }
	s.peers.make = func(m *tlsfiles.Material) (*tls.Config, error) {
		return &tls.Config{Certificates: []tls.Certificate{*m.Pair}, RootCAs: m.Roots, MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true}, nil
	}
	for _, p := range []*secured{&s.clients, &s.peers} {
		r, err := p.open(cfg.Clock)
		if err != nil {
			faults = append(faults, err)
		} else if r != nil {
			list = append(list, r)
		}
	}
	return list, faults
}

// The values of Config.TLSClientAuth.
const (
	clientAuthNone     = "none"
	clientAuthOptional = "optional"
	clientAuthRequire  = "require"
)

var clientAuths = map[string]tls.ClientAuthType{
	clientAuthNone: tls.NoClientCert, clientAuthOptional: tls.VerifyClientCertIfGiven, clientAuthRequire: tls.RequireAndVerifyClientCert,
}

// The values of Config.TLSMode.
const (
	tlsModeRequire  = "require"
	tlsModeOptional = "optional"
)

// A certificate that ends within expirySoon is reported every expiryWarningInterval.
const (
	expirySoon            = 30 * 24 * time.Hour
	expiryWarningInterval = 24 * time.Hour
)

// warnOfExpiry exports when the certificates expire, and warns if that is soon.
func (s *Server) warnOfExpiry() {
	now := s.cfg.Clock.Now()
	again := now.Sub(s.secure.warned) >= expiryWarningInterval
	for _, p := range []*secured{&s.secure.clients, &s.secure.peers} {
		if p.source() == nil {
			continue
		}
		if s.metrics != nil {
			s.metrics.Certificate(p.to, p.ends())
		}
		left := p.ends().Sub(now)
		switch wrong := p.read.Load().InTime(now); {
		case !again:
		case wrong != nil:
			s.secure.warned = now
			s.cfg.Logger.Warn("certificates cannot be used now", zap.String("for", p.to), zap.Error(wrong))
		case left < expirySoon:
			s.secure.warned = now
			s.cfg.Logger.Warn("a certificate ends soon", zap.String("shownTo", p.to), zap.Time("ends", p.ends()), zap.Duration("left", left.Truncate(time.Second)))
		}
	}
}

// asClient is how this node calls another one on its port for clients, which it
// takes to be like its own.
func (s *secure) asClient() credentials.TransportCredentials {
	if s.clients.source() == nil {
		return insecure.NewCredentials()
	}
	return credentials.NewTLS(&tls.Config{RootCAs: s.clients.read.Load().Roots, MinVersion: tls.VersionTLS12})
}

// onLoopback reports whether only this machine reaches an address, HOST:PORT. A
// name other than localhost may mean anything.
func onLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
