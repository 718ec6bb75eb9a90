package bound

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/turntest"
)

func connect(t *testing.T) (server, client net.Conn) {
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	defer l.Close()
	if client, err = memnet.Dial(t.Context(), l.Addr().String()); err != nil {
		panic(err)
	}
	if server, err = l.Accept(); err != nil {
		panic(err)
	}
	t.Cleanup(func() { server.Close() })
	return server, client
}

// handshake is one TLS connection whose server takes turns.
type handshake struct {
	server, client net.Conn // below TLS
	secured        *tls.Conn
	result         chan error
	signatures     atomic.Int64
	signedInTurn   atomic.Bool
	verified       atomic.Bool
}

type countingSigner struct {
	crypto.Signer
	h *handshake
}

func (s countingSigner) Sign(random io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	s.h.signatures.Add(1)
	s.h.signedInTurn.Store(s.h.secured.NetConn().(*queuedConn).turn.Load() != nil)
	return s.Signer.Sign(random, digest, opts)
}

// accept starts the server's side.
func accept(t *testing.T, q *Turns, cfg *tls.Config) *handshake {
	h := &handshake{result: make(chan error, 1)}
	h.server, h.client = connect(t)
	cert := turntest.Certificate(t)
	cert.PrivateKey = countingSigner{cert.PrivateKey.(crypto.Signer), h}
	cfg.Certificates = []tls.Certificate{cert}
	cfg.SessionTicketsDisabled = true
	cfg.VerifyConnection = func(tls.ConnectionState) error {
		h.verified.Store(true)
		return nil
	}
	h.secured = q.TLSServer(h.server, func(*tls.ClientHelloInfo) *tls.Config { return cfg })
	go func() { h.result <- h.secured.Handshake() }()
	return h
}

// slowReader reads only once ready is closed.
type slowReader struct {
	net.Conn
	ready <-chan struct{}
}

func (c slowReader) Read(p []byte) (int, error) {
	<-c.ready
	return c.Conn.Read(p)
}

// dial sends a client's hello. The client goes no further until proceed is called, and then sends "ping".
func (h *handshake) dial(t *testing.T, cfg *tls.Config) (proceed func()) {
	ready := make(chan struct{})
	cfg.InsecureSkipVerify = true
	go tls.Client(slowReader{h.client, ready}, cfg).Write([]byte("ping"))
	synctest.Wait()
	return func() {
		close(ready)
		synctest.Wait()
	}
}

func (h *handshake) wantPing(t *testing.T) {
	t.Helper()
	if err := <-h.result; err != nil {
		t.Fatalf("the handshake failed: %v", err)
	}
	got := make([]byte, 4)
	if _, err := io.ReadFull(h.secured, got); err != nil || string(got) != "ping" {
		t.Errorf("read %q, %v; want ping", got, err)
	}
}

func endAll(ends []func()) {
	for _, end := range ends {
		end()
	}
	synctest.Wait()
}

func TestEveryStepOfAHandshakeWaitsForATurn(t *testing.T) {
	for name, c := range map[string]struct {
		server, client *tls.Config
		signsLater     bool
	}{
		"TLS 1.3":             {server: &tls.Config{ClientAuth: tls.RequireAnyClientCert}, client: &tls.Config{}},
		"TLS 1.2":             {server: &tls.Config{ClientAuth: tls.RequireAnyClientCert}, client: &tls.Config{MaxVersion: tls.VersionTLS12}},
		"with a second hello": {server: &tls.Config{CurvePreferences: []tls.CurveID{tls.CurveP521}}, client: &tls.Config{}, signsLater: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var q Turns
				c.client.Certificates = []tls.Certificate{turntest.Certificate(t)}
				ends := turntest.Occupy(t, &q)
				h := accept(t, &q, c.server)
				proceed := h.dial(t, c.client)
				if h.signatures.Load() != 0 || q.Waiting() != 1 {
					t.Fatalf("before the first turn: %d signatures, and %d waiting", h.signatures.Load(), q.Waiting())
				}
				endAll(ends)
				wantIdle(t, &q) // while the client is slow

				ends = turntest.Occupy(t, &q)
				proceed()
				hasSigned := h.signatures.Load() > 0
				if hasSigned == c.signsLater || h.verified.Load() || q.further.Len() != 1 {
					t.Fatalf("before the second turn: signed %v, verified %v, and %d waiting", hasSigned, h.verified.Load(), q.further.Len())
				}
				endAll(ends)
				wantIdle(t, &q)

				turntest.Occupy(t, &q) // an established connection needs no turn
				h.wantPing(t)
			})
		})
	}
}

// recorder keeps what is written to a connection.
type recorder struct {
	net.Conn
	written *bytes.Buffer
}

func (r recorder) Write(p []byte) (int, error) {
	r.written.Write(p)
	return r.Conn.Write(p)
}

func TestSecondHelloNeedsATurnEvenIfItArrivesWithTheFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Turns
		var flights bytes.Buffer
		original := accept(t, &q, &tls.Config{CurvePreferences: []tls.CurveID{tls.CurveP521}})
		original.client = recorder{original.client, &flights}
		original.dial(t, &tls.Config{CurvePreferences: []tls.CurveID{tls.CurveP384, tls.CurveP521}})() // its hellos are small enough for one read

		replay := accept(t, &q, &tls.Config{CurvePreferences: []tls.CurveID{tls.CurveP521}})
		replay.client.Write(flights.Bytes())
		<-replay.result
		if replay.signatures.Load() != 1 || !replay.signedInTurn.Load() {
			t.Errorf("%d signatures, in a turn: %v; want one in a turn", replay.signatures.Load(), replay.signedInTurn.Load())
		}
		wantIdle(t, &q)
	})
}

func TestWaitingHandshakeEndsWithItsConnection(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(*handshake)
		want error
	}{
		"the client hangs up": {func(h *handshake) { h.client.Close() }, io.EOF},
		"the client sends an alert and hangs up": {func(h *handshake) {
			h.client.Write([]byte{21, 3, 3, 0, 2, 1, 0})
			synctest.Wait()
			h.client.Close()
		}, io.EOF},
		"the client floods":    {func(h *handshake) { h.client.Write(make([]byte, 2*maxReadAhead)) }, errUnwatched},
		"the server evicts it": {func(h *handshake) { h.server.Close() }, net.ErrClosed},
		"it times out":         {func(h *handshake) { h.server.SetDeadline(time.Now().Add(20 * time.Second)) }, os.ErrDeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var q Turns
				ends := turntest.Occupy(t, &q)
				h := accept(t, &q, &tls.Config{})
				defer h.dial(t, &tls.Config{})()
				c.end(h)
				if err := <-h.result; !errors.Is(err, c.want) {
					t.Errorf("the handshake's error is %v, want %v", err, c.want)
				}
				endAll(ends)
				wantIdle(t, &q)
				if n := h.signatures.Load(); n != 0 {
					t.Errorf("the server made %d signatures, want none", n)
				}
			})
		})
	}
}

func TestFailedHandshakeEndsItsTurn(t *testing.T) {
	for name, server := range map[string]*tls.Config{
		"in the first turn": {MaxVersion: tls.VersionTLS12},
		"in a further turn": {ClientAuth: tls.RequireAnyClientCert},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var q Turns
				h := accept(t, &q, server)
				h.dial(t, &tls.Config{MinVersion: tls.VersionTLS13})()
				if err := <-h.result; err == nil {
					t.Error("the handshake succeeded")
				}
				wantIdle(t, &q)
			})
		})
	}
}

func TestSilentClientsDelayNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Turns
		for range 2 * runtime.GOMAXPROCS(0) {
			accept(t, &q, &tls.Config{})
			accept(t, &q, &tls.Config{}).client.Write([]byte{22, 3, 1, 1, 0, 1}) // the start of a hello
			defer accept(t, &q, &tls.Config{}).dial(t, &tls.Config{})()
		}
		wantIdle(t, &q)
		h := accept(t, &q, &tls.Config{})
		h.dial(t, &tls.Config{})()
		h.wantPing(t)
	})
}

func TestAdmitKeepsWhatTheClientSentMeanwhile(t *testing.T) {
	for _, size := range []int{0, 100, 3 * maxReadAhead} {
		synctest.Test(t, func(t *testing.T) {
			var q Turns
			ends := turntest.Occupy(t, &q)
			server, client := connect(t)
			var got []byte
			var err error
			go func() {
				if server, err = q.Admit(server); err == nil {
					got, err = io.ReadAll(server)
				}
			}()
			early := bytes.Repeat([]byte("0123456789"), size)[:size]
			client.Write(early)
			synctest.Wait()
			if q.Waiting() != 1 {
				t.Fatal("the connection is not waiting")
			}
			endAll(ends)
			client.Write([]byte("late"))
			client.Close()
			wantIdle(t, &q)
			if want := string(early) + "late"; err != nil || string(got) != want {
				t.Errorf("read %d bytes, %v; want the %d that were sent", len(got), err, len(want))
			}
		})
	}
}
