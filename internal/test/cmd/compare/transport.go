package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/internal/pki"
)

// transport configures the connections between clients and servers. The zero value is plaintext.
type transport struct {
	certFile, keyFile string      // for the servers
	tls               *tls.Config // for the clients
	dialOptions       []grpc.DialOption
}

// newTLSTransport creates a CA and an ECDSA server certificate in dir.
func newTLSTransport(dir string) (transport, error) {
	ca, err := pki.Init(dir, pki.Options{})
	if err != nil {
		return transport{}, err
	}
	authority, err := pki.Open(dir, pki.Options{})
	if err != nil {
		return transport{}, err
	}
	server, err := authority.Server([]string{"127.0.0.1"})
	if err != nil {
		return transport{}, err
	}
	pem, err := os.ReadFile(ca.Cert)
	if err != nil {
		return transport{}, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return transport{certFile: server.Cert, keyFile: server.Key, tls: &tls.Config{RootCAs: roots}}, nil
}

// traffic is what a client sent, on average. Every retry counts.
type traffic struct {
	Dials    float64 `json:"dials"`
	Probes   float64 `json:"probes"`   // health checks
	Calls    float64 `json:"calls"`    // other calls, and streams opened
	Messages float64 `json:"messages"` // sent on streams
}

// trafficCounter counts the traffic of the clients that use its dial options.
type trafficCounter struct {
	dials, probes, calls, messages atomic.Int64
	// abort is called if this process runs out of files or ports, which invalidates the measurement.
	abort func(error)
}

// reset returns the traffic per client since the last reset.
func (t *trafficCounter) reset(clients int) traffic {
	average := func(n *atomic.Int64) float64 { return float64(n.Swap(0)) / float64(clients) }
	return traffic{average(&t.dials), average(&t.probes), average(&t.calls), average(&t.messages)}
}

func (t *trafficCounter) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithContextDialer(t.dial), grpc.WithChainUnaryInterceptor(t.call), grpc.WithChainStreamInterceptor(t.stream)}
}

func (t *trafficCounter) dial(ctx context.Context, address string) (net.Conn, error) {
	t.dials.Add(1)
	dialer := net.Dialer{KeepAlive: -1} // gRPC's own dialer also disables Go's TCP keepalive of 15 s
	conn, err := dialer.DialContext(ctx, "tcp", address)
	switch {
	case errors.Is(err, syscall.EMFILE):
		t.abort(fmt.Errorf("%w; raise the hard open file limit (ulimit -Hn) or lower -holders", err))
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		t.abort(fmt.Errorf("%w; widen net.ipv4.ip_local_port_range or lower -holders", err))
	}
	return conn, err
}

func (t *trafficCounter) call(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	t.countCall(method)
	return next(ctx, method, req, reply, cc, opts...)
}

func (t *trafficCounter) stream(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	t.countCall(method)
	s, err := next(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, err
	}
	return countedStream{s, &t.messages}, nil
}

func (t *trafficCounter) countCall(method string) {
	if strings.HasPrefix(method, "/grpc.health.") {
		t.probes.Add(1)
	} else {
		t.calls.Add(1)
	}
}

type countedStream struct {
	grpc.ClientStream
	sent *atomic.Int64
}

func (s countedStream) SendMsg(m any) error {
	s.sent.Add(1)
	return s.ClientStream.SendMsg(m)
}
