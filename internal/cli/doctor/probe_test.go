package doctor

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// TestMain ignores the goroutine that package cmdline starts for standard error.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m, goleak.IgnoreCurrent()) }

// listen starts a fake, non-distlock server that handles each connection with serve.
func listen(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	var conns []net.Conn
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			conns = append(conns, conn)
			serve(conn)
		}
	}()
	t.Cleanup(func() {
		l.Close()
		<-done
		for _, c := range conns {
			c.Close()
		}
	})
	return l.Addr().String()
}

// TestProbeClassifiesEndpoints checks that each kind of endpoint gets the right Trouble, and that
// none delays the examination beyond its time limit.
func TestProbeClassifiesEndpoints(t *testing.T) {
	synctest.Test(t, testProbeClassifiesEndpoints)
}

func testProbeClassifiesEndpoints(t *testing.T) {
	unstarted := func() *httptest.Server {
		l, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return &httptest.Server{Listener: l, Config: &http.Server{Handler: http.NotFoundHandler()}}
	}
	web := unstarted()
	web.Start()
	defer web.Close()
	secure := unstarted()
	secure.EnableHTTP2, secure.Config.ErrorLog = true, log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	gone := listen(t, func(net.Conn) {})
	members := listen(t, func(c net.Conn) { // like a peer port: TLS without HTTP/2
		if tls.Server(c, &tls.Config{Certificates: secure.TLS.Certificates}).Handshake() != nil {
			c.Close()
		}
	})
	closes := listen(t, func(c net.Conn) { c.Close() })
	talks := listen(t, func(c net.Conn) { io.WriteString(c, "220 mail.example ESMTP ready\r\n") })
	plain, byTLS := map[string]Trouble{
		strings.TrimPrefix(web.URL, "http://"):     HTTP1,
		strings.TrimPrefix(secure.URL, "https://"): WantsTLS,
		gone: Silent, memnet.Address(): Unreachable, closes: NotHTTP2, talks: NotHTTP2, members: WantsTLS,
	}, map[string]Trouble{
		strings.TrimPrefix(web.URL, "http://"):     WithoutTLS,
		strings.TrimPrefix(secure.URL, "https://"): Untrusted,
		gone: Silent, memnet.Address(): Unreachable, closes: NotHTTP2, members: NotHTTP2,
	}
	for files, all := range map[*client.TLSFiles]map[string]Trouble{nil: plain, {}: byTLS} {
		var endpoints []string
		for address := range all {
			endpoints = append(endpoints, address)
		}
		const within = 2 * time.Second
		began := time.Now()
		r, err := Examine(context.Background(), Config{
			Endpoints: endpoints, TLS: files, Within: within, Dial: memnet.DialContext,
			Client: func(address string, opts ...client.Option) (*client.Client, error) {
				return client.New([]string{address}, opts...)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > within {
			t.Errorf("the examination took %v, want at most %v", took, within)
		}
		for _, s := range r.Servers {
			if s.Trouble != all[s.Address] {
				t.Errorf("%s, TLS %v: %q (%s), want %q", s.Address, files != nil, s.Trouble, s.Why, all[s.Address])
			}
		}
		if r.Worst() != Wrong || r.Leader != "" {
			t.Errorf("%+v", r.Findings)
		}
	}
}

// TestUnresolvableName runs outside a synctest bubble, because the resolver is process-wide.
func TestUnresolvableName(t *testing.T) {
	r, err := Examine(t.Context(), Config{Endpoints: []string{"no name:1"}, Within: time.Hour})
	if err != nil || r.Servers[0].Trouble != Unresolved {
		t.Errorf("%+v, %v", r, err)
	}
}

// TestProxyFor checks that the proxy is reported without its password.
func TestProxyFor(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://user:secret@proxy.example:3128")
	t.Setenv("NO_PROXY", "near.example")
	for address, want := range map[string]string{"db.example:50051": "proxy.example:3128", "near.example:50051": "", "127.0.0.1:50051": ""} {
		if got := proxyFor(address); got != want {
			t.Errorf("%s: %q, want %q", address, got, want)
		}
	}
}

// TestClockOffset checks that only a difference that the round trip cannot explain is reported.
func TestClockOffset(t *testing.T) {
	received := now.Add(time.Second)
	for read, want := range map[time.Duration]time.Duration{0: 0, time.Second / 2: 0, time.Second: 0, 5 * time.Second: 4 * time.Second, -3 * time.Second: -3 * time.Second} {
		if got := clockOffset(now.Add(read), now, received); got != want {
			t.Errorf("read %v after the request: %v, want %v", read, got, want)
		}
	}
}
