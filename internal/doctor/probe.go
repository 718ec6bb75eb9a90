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
	"github.com/distlock/distlock/internal/pki"
	"github.com/distlock/distlock/internal/tlsfiles"
)

// examiner asks servers. Its methods may be called from several goroutines.
type examiner struct {
	cfg Config
	tls *tlsfiles.Material
}

// connections is how many times a server is asked who it is: a proxy before several
// members sends some of them elsewhere.
const connections = 4

// server examines an address of the port for clients.
func (x *examiner) server(ctx context.Context, address string) *Server {
	s := &Server{Address: address, Proxy: proxyFor(address), Nodes: []string{}}
	var err error
	if s.Hosts, err = resolve(ctx, hostOf(address)); err != nil {
		s.Trouble, s.Why = Unresolved, why(err)
		return s
	}
	s.Trouble, s.Why = x.begins(ctx, address, s)
	if s.Trouble == NotHTTP2 { // or one that has just ended, or begun
		s.Trouble, s.Why = x.begins(ctx, address, s)
	}
	if s.Trouble != "" {
		return s
	}
	// The port speaks HTTP/2: what does it say?
	var mu sync.Mutex // guards s.Nodes; only the first connection sets the other fields
	var group sync.WaitGroup
	for i := range connections {
		group.Go(func() {
			c, err := x.cfg.Client(address, client.WithDialOptions(grpc.WithContextDialer(x.dialer(s.Hosts, i))))
			var status client.Status
			if err == nil {
				defer c.Close()
				status, err = c.Admin().Status(ctx)
			}
			if err != nil {
				if i == 0 {
					s.Trouble, s.Why = troubleOf(err), why(err)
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
	asked := time.Now()
	health, err := c.Admin().Health(ctx, 0)
	answered := time.Now()
	s.Unseen, s.Took = troubleOf(err), brief(answered.Sub(asked))
	if err == nil {
		s.ahead = aheadOf(health.Time, asked, answered)
		s.Health, s.Ahead = &health, s.ahead.String()
	}
}

// aheadOf returns by how much a clock is ahead at least, that was read between two
// times of this one; below 0 it is behind.
func aheadOf(read, asked, answered time.Time) time.Duration {
	return max(read.Sub(answered), 0) + min(read.Sub(asked), 0)
}

// dialer connects to one of a name's addresses, the nth, or else to the next.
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

// resolve returns the addresses of a name, and none for what is an address.
func resolve(ctx context.Context, host string) ([]string, error) {
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return []string{}, nil
	}
	list, err := net.DefaultResolver.LookupHost(ctx, host)
	return append([]string{}, list...), err
}

// proxyFor returns the proxy, without its password, that the environment names for
// an address: gRPC's own clients use it, ours do not.
func proxyFor(address string) string {
	env := httpproxy.FromEnvironment()
	env.HTTPSProxy = cmp.Or(os.Getenv("grpc_proxy"), env.HTTPSProxy, os.Getenv("http_proxy")) // Go's takes the second only
	env.NoProxy = cmp.Or(os.Getenv("no_grpc_proxy"), env.NoProxy)
	if of, err := env.ProxyFunc()(&url.URL{Scheme: "https", Host: address}); err == nil && of != nil {
		return of.Host
	}
	return ""
}

// begins connects to a port for clients as they do, and finds out what it speaks.
func (x *examiner) begins(ctx context.Context, address string, s *Server) (Trouble, string) {
	conn, err := x.connect(ctx, address)
	if err != nil {
		return Unreachable, why(err)
	}
	defer conn.Close()
	if x.cfg.TLS == nil {
		trouble, said := speaks(conn)
		if trouble == WantsTLS || trouble == NotHTTP2 {
			if again, err := x.connect(ctx, address); err == nil {
				if s.Shown, _ = shownOn(ctx, again, address); s.Shown != nil {
					trouble = WantsTLS
				}
			}
		}
		return trouble, said
	}
	secure := tls.Client(conn, x.config(hostOf(address)))
	if err := secure.HandshakeContext(ctx); err != nil {
		var plain tls.RecordHeaderError
		if errors.As(err, &plain) {
			return WithoutTLS, why(err)
		}
		return troubleWith(err), why(err)
	}
	chain := secure.ConnectionState().PeerCertificates
	s.Shown = describe(chain[0])
	if trouble, said := verify(chain, x.tls.Roots, hostOf(address)); trouble != "" {
		if secure.ConnectionState().NegotiatedProtocol == "" { // as a member's port for the others
			return NotHTTP2, "it speaks TLS, and offers no HTTP/2"
		}
		return trouble, said
	}
	return speaks(secure)
}

// config is for looking at certificates: they are verified afterwards, and nothing
// secret is sent.
func (x *examiner) config(host string) *tls.Config {
	return &tls.Config{ServerName: host, InsecureSkipVerify: true, MinVersion: tls.VersionTLS12, NextProtos: []string{"h2"},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if x.tls.Pair == nil {
				return &tls.Certificate{}, nil
			}
			return x.tls.Pair, nil
		}}
}

// shownOn returns the certificate that a port shows to a client without any, and
// closes the connection.
func shownOn(ctx context.Context, conn net.Conn, address string) (*Shown, error) {
	defer conn.Close()
	secure := tls.Client(conn, &tls.Config{ServerName: hostOf(address), InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	return describe(secure.ConnectionState().PeerCertificates[0]), nil
}

// connect returns a connection that has the context's deadline.
func (x *examiner) connect(ctx context.Context, address string) (net.Conn, error) {
	conn, err := x.cfg.Dial(ctx, "tcp", address)
	if until, ok := ctx.Deadline(); ok && err == nil {
		conn.SetDeadline(until)
	}
	return conn, err
}

// speaks begins HTTP/2 on a connection, and says what answers if that does not.
func speaks(conn net.Conn) (Trouble, string) {
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		return troubleWith(err), why(err)
	}
	framer := http2.NewFramer(conn, nil)
	if err := framer.WriteSettings(); err != nil {
		return troubleWith(err), why(err)
	}
	from := bufio.NewReader(io.LimitReader(conn, 1<<16))
	first, err := from.Peek(5)
	const alert = 21 // of TLS (RFC 8446, 5.1)
	switch {
	case err != nil:
		return troubleWith(err), why(err)
	case bytes.Equal(first, []byte("HTTP/")):
		line, _ := from.ReadString('\n')
		return HTTP1, fmt.Sprintf("%.60s", strings.TrimSpace(line))
	case first[0] == alert:
		return WantsTLS, ""
	}
	answers := http2.NewFramer(nil, from)
	answers.SetMaxReadFrameSize(1 << 14) // what HTTP/2 allows at the beginning; other protocols seem to say more
	frame, err := answers.ReadFrame()
	if err != nil {
		return troubleWith(err), why(err)
	}
	if away, ok := frame.(*http2.GoAwayFrame); ok {
		if away.ErrCode == http2.ErrCodeInadequateSecurity {
			return WantsTLS, string(away.DebugData())
		}
		return Failed, string(away.DebugData())
	}
	return "", ""
}

// verify says what a client would have against a server's certificate.
func verify(chain []*x509.Certificate, roots *x509.CertPool, host string) (Trouble, string) {
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, DNSName: host, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	var misnamed x509.HostnameError
	var invalid x509.CertificateInvalidError
	switch {
	case err == nil:
		return "", ""
	case errors.As(err, &misnamed):
		return Misnamed, why(err)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return OutOfDate, why(err)
	}
	return Untrusted, why(err)
}

func describe(c *x509.Certificate) *Shown {
	return &Shown{Names: pki.Names(c), Issuer: c.Issuer.CommonName, From: c.NotBefore.UTC(), Ends: c.NotAfter.UTC()}
}

// peer examines a member's port for other members. It says nothing there but the
// beginning of TLS, which the port takes for a stranger's mistake and forgets.
func (x *examiner) peer(ctx context.Context, node, address string) *Peer {
	p := &Peer{Node: node, Address: address}
	var err error
	if p.Hosts, err = resolve(ctx, hostOf(address)); err != nil {
		p.Trouble, p.Why = Unresolved, why(err)
		return p
	}
	conn, err := x.connect(ctx, address)
	if err != nil {
		p.Trouble, p.Why = Unreachable, why(err)
		return p
	}
	if p.Shown, err = shownOn(ctx, conn, address); err != nil && troubleWith(err) == Silent {
		p.Trouble, p.Why = Silent, why(err)
	}
	return p // without TLS the port closes the connection
}

// troubleWith tells why a connection has failed that had begun: NotHTTP2 where the
// server is none of distlock's.
func troubleWith(err error) Trouble {
	var timeout interface{ Timeout() bool }
	var alert *net.OpError
	switch {
	case errors.As(err, &timeout) && timeout.Timeout():
		return Silent
	case errors.As(err, &alert) && alert.Op == "remote error" && strings.Contains(alert.Err.Error(), "certificate"): // an alert of TLS, which has no type
		return Unknown
	}
	return NotHTTP2
}

// troubleOf sorts the errors of calls.
func troubleOf(err error) Trouble {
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

// why is the innermost reason of an error, in few words.
func why(err error) string {
	var op *net.OpError
	var name *net.DNSError
	var number syscall.Errno
	switch {
	case errors.As(err, &name):
		return name.Err
	case errors.As(err, &number):
		return number.Error()
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return "no answer in time"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "the connection was closed"
	case errors.As(err, &op):
		return op.Err.Error()
	}
	return err.Error()
}
