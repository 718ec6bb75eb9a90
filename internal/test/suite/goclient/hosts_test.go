package goclient

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/clientnet"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// The addresses of a fakeDNS. Only the first leads to its server.
const (
	liveIP, refusingIP, silentIP, unroutableIP, webIP = "192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::1", "192.0.2.4"

	silentIPv6 = "2001:db8::2"

	namedEndpoint = "locks.test:1"
)

// fakeDNS resolves every name to the same addresses.
type fakeDNS struct {
	server *clienttest.Server

	mu      sync.Mutex
	ips     []string
	err     error
	delay   time.Duration
	lookups int
	conns   []net.Conn
}

// set changes the next lookups, and closes the open connections.
func (d *fakeDNS) set(delay time.Duration, err error, ips ...string) {
	d.mu.Lock()
	d.delay, d.err, d.ips = delay, err, ips
	for _, conn := range d.conns {
		conn.Close()
	}
	d.mu.Unlock()
	synctest.Wait()
}

func (d *fakeDNS) lookup(ctx context.Context, _ string) (found []net.IPAddr, err error) {
	d.mu.Lock()
	d.lookups++
	for _, ip := range d.ips {
		found = append(found, net.IPAddr{IP: net.ParseIP(ip)})
	}
	delay, err := d.delay, d.err
	d.mu.Unlock()
	select {
	case <-time.After(delay):
		return found, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (d *fakeDNS) dial(ctx context.Context, _, address string) (net.Conn, error) {
	switch ip, _, _ := net.SplitHostPort(address); ip {
	case refusingIP:
		return nil, syscall.ECONNREFUSED
	case unroutableIP:
		return nil, syscall.EADDRNOTAVAIL
	case silentIP, silentIPv6:
		<-ctx.Done()
		return nil, ctx.Err()
	case webIP:
		return nil, errors.New("tls: first record does not look like a TLS handshake")
	}
	conn, err := memnet.Dial(ctx, d.server.Endpoint)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.conns = append(d.conns, conn)
	}
	return conn, err
}

func startFakeDNS(t *testing.T, opts ...client.Option) (*fakeDNS, *client.Client) {
	d := &fakeDNS{server: clienttest.StartInBubble(t)}
	opts = append(opts, client.WithOnWarning(func(client.Warning) {}), client.WithDialOptions(clientnet.Network{Lookup: d.lookup, Dial: d.dial}))
	c, err := client.New([]string{namedEndpoint}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return d, c
}

func wantGetWithin(t *testing.T, c *client.Client, limit time.Duration) {
	t.Helper()
	elapsed.AtMost(t, limit, "Get", func() {
		if _, err := c.Get(t.Context(), "a"); err != nil {
			t.Error(err)
		}
	})
}

func wantGetError(t *testing.T, c *client.Client, want string) {
	t.Helper()
	if _, err := c.Get(t.Context(), "a"); !errors.Is(err, client.ErrUnavailable) || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("Get = %v, want %q", err, want)
	}
}

func TestEveryAddressIsAnEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, c := startFakeDNS(t, client.WithNoServerTimeout(time.Nanosecond))
		d.set(time.Millisecond, nil, unroutableIP, refusingIP, silentIP, liveIP)
		wantGetWithin(t, c, 1300*time.Millisecond)
	})
}

func TestOtherFamilyIsDialedSoon(t *testing.T) {
	for first, limit := range map[string]time.Duration{silentIPv6: 300 * time.Millisecond, unroutableIP: 0} {
		synctest.Test(t, func(t *testing.T) {
			d, c := startFakeDNS(t)
			d.set(0, nil, first, liveIP)
			wantGetWithin(t, c, limit)
		})
	}
}

func TestSlowLookupIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, c := startFakeDNS(t)
		d.set(5*time.Second, nil, liveIP)
		wantGetWithin(t, c, 5100*time.Millisecond)
		if d.lookups != 1 {
			t.Errorf("%d lookups, want 1", d.lookups)
		}
	})
}

func TestLastAddressesOutlastNameServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, c := startFakeDNS(t)
		d.set(0, nil, liveIP)
		wantGetWithin(t, c, 0)
		d.set(0, &net.DNSError{Err: "server misbehaving"})
		wantGetWithin(t, c, 0)
		d.set(5*time.Second, nil, liveIP)
		wantGetWithin(t, c, 100*time.Millisecond)
	})
}

// TestFormerAddressIsNotDialed matters because that address may belong to another cluster by now.
func TestFormerAddressIsNotDialed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, c := startFakeDNS(t)
		d.set(0, nil, liveIP)
		wantGetWithin(t, c, 0)
		d.set(10*time.Millisecond, nil, refusingIP)
		wantGetError(t, c, "no server answered in time: locks.test:1: connection refused")
		d.set(0, nil, liveIP)
		wantGetWithin(t, c, time.Second)
		d.set(0, &net.DNSError{Err: "no such host", Name: "locks.test", IsNotFound: true})
		wantGetError(t, c, "no server answered in time: locks.test:1: no such host")
	})
}

func TestErrorsOfNamedEndpoint(t *testing.T) {
	for want, row := range map[string]struct {
		delay time.Duration
		err   error
		ips   []string
	}{
		"no server answered in time: locks.test:1: no response to the DNS lookup":      {delay: time.Hour},
		"no server answered in time: locks.test:1: the DNS lookup failed: i/o timeout": {err: &net.DNSError{Err: "i/o timeout", Name: "locks.test"}},
		"no server at locks.test:1: connection refused":                                {ips: []string{refusingIP, unroutableIP}},
		"cannot connect: locks.test:1: the server does not use TLS":                    {ips: []string{refusingIP, webIP}},
	} {
		synctest.Test(t, func(t *testing.T) {
			d, c := startFakeDNS(t, client.WithNoServerTimeout(time.Second))
			d.set(row.delay, row.err, row.ips...)
			wantGetError(t, c, want)
		})
	}
}

// TestDialerGetsTheName checks that a proxy's dialer can still resolve names itself.
func TestDialerGetsTheName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d *fakeDNS
		d, c := startFakeDNS(t, client.WithDialOptions(grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			if address != namedEndpoint {
				t.Errorf("the dialer got %q, want %q", address, namedEndpoint)
			}
			return memnet.Dial(ctx, d.server.Endpoint)
		})))
		wantGetWithin(t, c, 0)
		if d.lookups != 0 {
			t.Errorf("%d lookups, want none", d.lookups)
		}
	})
}
