package doctor

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/http/httpproxy"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/cmdline"
	"github.com/distlock/distlock/internal/cli/output"
	"github.com/distlock/distlock/internal/connerr"
	"github.com/distlock/distlock/internal/pki"
	"github.com/distlock/distlock/internal/tlsfiles"
)

// examiner probes servers. Its methods are safe for concurrent use.
type examiner struct {
	cfg Config
	tls *tlsfiles.Material
}

// connections is how many connections query each address for its node ID. This detects a proxy
// that spreads connections over several members.
const connections = 4

// probeServer examines a client address.
func (x *examiner) probeServer(ctx context.Context, address string) *Server {
	s := &Server{Address: address, Proxy: proxyFor(address), Nodes: []string{}}
	var err error
	if s.Hosts, err = resolve(ctx, cmdline.HostOf(address)); err != nil {
		s.Trouble, s.Why = Unresolved, rootCause(err)
		return s
	}
	s.Trouble, s.Why = x.detectProtocol(ctx, address, s)
	if s.Trouble == NotHTTP2 { // retry, because the server may have just stopped or started
		s.Trouble, s.Why = x.detectProtocol(ctx, address, s)
	}
	if s.Trouble != "" {
		return s
	}
	// The port speaks HTTP/2, so query its status.
	var mu sync.Mutex // guards s.Nodes; only the first connection sets the other fields
	var group sync.WaitGroup
	for i := range connections {
		group.Go(func() {
			var keys missingKeys
			c, err := x.cfg.Client(address, client.WithDialOptions(grpc.WithContextDialer(x.dialer(s.Hosts, i)), grpc.WithChainUnaryInterceptor(keys.intercept)))
			var status client.Status
			if err == nil {
				defer c.Close()
				status, err = c.Admin().Status(ctx)
			}
			if err != nil {
				if i == 0 {
					s.Trouble, s.Why = keys.classify(err)
				}
				return
			}
			if i == 0 {
				s.Status = &status
				s.readHealth(ctx, c)
			}
			mu.Lock()
			defer mu.Unlock()
			s.Nodes = append(s.Nodes, status.NodeID)
		})
	}
	group.Wait()
	slices.Sort(s.Nodes)
	s.Nodes = slices.Compact(s.Nodes)
	return s
}

// readHealth records the server's health, response time and clock offset.
func (s *Server) readHealth(ctx context.Context, c *client.Client) {
	sent := time.Now()
	health, err := c.Admin().Health(ctx, 0)
	received := time.Now()
	s.Unseen, s.Took = classifyCallError(err), output.Latency(received.Sub(sent), 2)
	if err == nil {
		s.ahead = clockOffset(health.Time, sent, received)
		s.Health, s.Ahead = &health, s.ahead.String()
	}
}

// clockOffset returns the minimum amount by which a remote clock is ahead of the local one, given
// that it was read between sent and received. The result is negative if it is behind.
func clockOffset(remote, sent, received time.Time) time.Duration {
	return max(remote.Sub(received), 0) + min(remote.Sub(sent), 0)
}

// dialer returns a dial function that tries hosts in order, starting with the nth.
func (x *examiner) dialer(hosts []string, n int) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, address string) (conn net.Conn, err error) {
		_, port, err := net.SplitHostPort(address)
		if len(hosts) == 0 || err != nil {
			return x.cfg.Dial(ctx, "tcp", address)
		}
		for i := range hosts {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			conn, err = x.cfg.Dial(ctx, "tcp", net.JoinHostPort(hosts[(n+i)%len(hosts)], port))
			cancel()
			if err == nil {
				break
			}
		}
		return conn, err
	}
}

// resolve returns the addresses of a host name, or an empty list for an IP address.
func resolve(ctx context.Context, host string) ([]string, error) {
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return []string{}, nil
	}
	list, err := net.DefaultResolver.LookupHost(ctx, host)
	return append([]string{}, list...), err
}

// proxyFor returns the proxy that the environment sets for an address, without its password.
// Standard gRPC clients use that proxy, but distlock's clients do not.
func proxyFor(address string) string {
	env := httpproxy.FromEnvironment()
	env.HTTPSProxy = cmp.Or(os.Getenv("grpc_proxy"), env.HTTPSProxy, os.Getenv("http_proxy")) // grpc-go reads only HTTPS_PROXY
	env.NoProxy = cmp.Or(os.Getenv("no_grpc_proxy"), env.NoProxy)
	if proxy, err := env.ProxyFunc()(&url.URL{Scheme: "https", Host: address}); err == nil && proxy != nil {
		return proxy.Host
	}
	return ""
}

// detectProtocol connects to a client port as a client would, and determines what it speaks.
func (x *examiner) detectProtocol(ctx context.Context, address string, s *Server) (Trouble, string) {
	conn, err := x.connect(ctx, address)
	if err != nil {
		return Unreachable, rootCause(err)
	}
	defer conn.Close()
	if x.cfg.TLS == nil {
		trouble, detail := probeHTTP2(conn)
		if trouble == WantsTLS || trouble == NotHTTP2 {
			if retry, err := x.connect(ctx, address); err == nil {
				if s.Shown, _ = fetchCertificate(ctx, retry, address); s.Shown != nil {
					trouble = WantsTLS
				}
			}
		}
		return trouble, detail
	}
	secure := tls.Client(conn, x.tlsConfig(cmdline.HostOf(address)))
	if err := secure.HandshakeContext(ctx); err != nil {
		var plain tls.RecordHeaderError
		if errors.As(err, &plain) {
			return WithoutTLS, rootCause(err)
		}
		return classifyConnError(err), rootCause(err)
	}
	chain := secure.ConnectionState().PeerCertificates
	s.Shown = describeCertificate(chain[0])
	if trouble, detail := verify(chain, x.tls.Roots, cmdline.HostOf(address)); trouble != "" {
		if secure.ConnectionState().NegotiatedProtocol == "" { // typical of a peer port
			return NotHTTP2, "it speaks TLS but does not offer HTTP/2"
		}
		return trouble, detail
	}
	return probeHTTP2(secure)
}

// tlsConfig returns a configuration for inspecting certificates. Skipping verification is safe,
// because the caller verifies the chain afterward and sends nothing secret.
func (x *examiner) tlsConfig(host string) *tls.Config {
	return &tls.Config{ServerName: host, InsecureSkipVerify: true, MinVersion: tls.VersionTLS12, NextProtos: []string{"h2"},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if x.tls.Pair == nil {
				return &tls.Certificate{}, nil
			}
			return x.tls.Pair, nil
		}}
}

// fetchCertificate returns the certificate that a port presents to a client without one, and
// closes the connection.
func fetchCertificate(ctx context.Context, conn net.Conn, address string) (*Shown, error) {
	defer conn.Close()
	secure := tls.Client(conn, &tls.Config{ServerName: cmdline.HostOf(address), InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	return describeCertificate(secure.ConnectionState().PeerCertificates[0]), nil
}

// connect returns a connection that has the context's deadline.
func (x *examiner) connect(ctx context.Context, address string) (net.Conn, error) {
	conn, err := x.cfg.Dial(ctx, "tcp", address)
	if until, ok := ctx.Deadline(); ok && err == nil {
		conn.SetDeadline(until)
	}
	return conn, err
}

// probeHTTP2 starts HTTP/2 on a connection. If that fails, it reports what responded instead.
func probeHTTP2(conn net.Conn) (Trouble, string) {
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		return classifyConnError(err), rootCause(err)
	}
	framer := http2.NewFramer(conn, nil)
	if err := framer.WriteSettings(); err != nil {
		return classifyConnError(err), rootCause(err)
	}
	from := bufio.NewReader(io.LimitReader(conn, 1<<16))
	first, err := from.Peek(5)
	const alert = 21 // the TLS record type (RFC 8446, 5.1)
	switch {
	case err != nil:
		return classifyConnError(err), rootCause(err)
	case bytes.Equal(first, []byte("HTTP/")):
		line, _ := from.ReadString('\n')
		return HTTP1, fmt.Sprintf("%.60s", strings.TrimSpace(line))
	case first[0] == alert:
		return WantsTLS, ""
	}
	responses := http2.NewFramer(nil, from)
	responses.SetMaxReadFrameSize(1 << 14) // HTTP/2's initial limit; other protocols parse as larger frames
	frame, err := responses.ReadFrame()
	if err != nil {
		return classifyConnError(err), rootCause(err)
	}
	if away, ok := frame.(*http2.GoAwayFrame); ok {
		if away.ErrCode == http2.ErrCodeInadequateSecurity {
			return WantsTLS, string(away.DebugData())
		}
		return Failed, string(away.DebugData())
	}
	return "", ""
}

// verify reports why a client would reject a server's certificate, if it would.
func verify(chain []*x509.Certificate, roots *x509.CertPool, host string) (Trouble, string) {
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, DNSName: host, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	var misnamed x509.HostnameError
	var invalid x509.CertificateInvalidError
	switch {
	case err == nil:
		return "", ""
	case errors.As(err, &misnamed):
		return Misnamed, rootCause(err)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return OutOfDate, rootCause(err)
	}
	return Untrusted, rootCause(err)
}

func describeCertificate(c *x509.Certificate) *Shown {
	return &Shown{Names: pki.Names(c), Issuer: c.Issuer.CommonName, From: c.NotBefore.UTC(), Ends: c.NotAfter.UTC(), leaf: c}
}

// classifyConnError classifies the failure of an established connection. NotHTTP2 means that the
// server is not a distlock server.
func classifyConnError(err error) Trouble {
	var timeout interface{ Timeout() bool }
	var alert *net.OpError
	switch {
	case errors.As(err, &timeout) && timeout.Timeout():
		return Silent
	case errors.As(err, &alert) && alert.Op == "remote error" && strings.Contains(alert.Err.Error(), "certificate"): // TLS alerts have no exported type
		return Unknown
	}
	return NotHTTP2
}

// classifyCallError classifies the error of an API call.
func classifyCallError(err error) Trouble {
	var e *client.Error
	switch {
	case err == nil:
		return ""
	case errors.Is(err, client.ErrDenied):
		return Denied
	case errors.Is(err, client.ErrUnauthenticated):
		return Unknown
	case errors.As(err, &e) && e.Code == codes.Unimplemented:
		return OlderVersion
	case errors.Is(err, context.DeadlineExceeded):
		return Silent
	}
	return Failed
}

// rootCause returns a short description of the innermost cause of err.
func rootCause(err error) string {
	var op *net.OpError
	var name *net.DNSError
	var number syscall.Errno
	switch {
	case errors.As(err, &name):
		return name.Err
	case errors.As(err, &number):
		return number.Error()
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return "timed out"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "the connection was closed"
	case errors.As(err, &op):
		return op.Err.Error()
	}
	return connerr.NameFlags(err.Error())
}
