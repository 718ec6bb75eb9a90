package server

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"syscall"

	"go.uber.org/zap"
)

// listenOn opens a port for clients. Where a host name leads to this machine alone, as
// localhost does, it listens on the IPv4 and the IPv6 loopback address: many clients
// try only the first that the name has for them.
func (s *Server) listenOn(address string) (net.Listener, error) {
	first, err := s.cfg.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	at, ok := first.Addr().(*net.TCPAddr)
	if _, notIP := netip.ParseAddr(hostOf(address)); notIP == nil || !ok || !at.IP.IsLoopback() {
		return first, nil
	}
	other := net.JoinHostPort("::1", strconv.Itoa(at.Port))
	if at.IP.To4() == nil {
		other = net.JoinHostPort("127.0.0.1", strconv.Itoa(at.Port))
	}
	second, err := s.cfg.Listen("tcp", other)
	if errors.Is(err, syscall.EADDRINUSE) {
		s.cfg.Logger.Warn("another program listens on one address of this host name: clients may reach it instead", zap.String("name", address), zap.String("taken", other))
	}
	if err != nil { // most often, this machine has no such address
		return first, nil
	}
	return &pair{Listener: first, second: second, accepted: make(chan accepted), closed: make(chan struct{})}, nil
}

// pair is two listeners as one, with the address of the first.
type pair struct {
	net.Listener
	second   net.Listener
	accepted chan accepted
	closed   chan struct{}

	begin, end sync.Once
}

// accepted is what a listener's Accept has returned.
type accepted struct {
	conn net.Conn
	err  error
}

// Accept implements net.Listener.
func (p *pair) Accept() (net.Conn, error) {
	p.begin.Do(func() {
		go p.accept(p.Listener)
		go p.accept(p.second)
	})
	select {
	case a := <-p.accepted:
		return a.conn, a.err
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// accept passes on what one listener accepts, until the pair is closed.
func (p *pair) accept(l net.Listener) {
	for {
		conn, err := l.Accept()
		select {
		case p.accepted <- accepted{conn, err}:
		case <-p.closed:
			if err == nil {
				conn.Close()
			}
			return
		}
	}
}

// Close implements net.Listener.
func (p *pair) Close() error {
	p.end.Do(func() { close(p.closed) })
	return errors.Join(p.Listener.Close(), p.second.Close())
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
