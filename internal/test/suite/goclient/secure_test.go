package goclient

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// certificate simulates the certificate of a client's first connection. Once it has expired,
// all calls on that connection are rejected.
type certificate struct {
	first atomic.Pointer[grpc.ClientConn]
	ended context.Context
}

func (c *certificate) refuses(conn *grpc.ClientConn, err error) error {
	if c.first.CompareAndSwap(nil, conn); c.first.Load() != conn || c.ended.Err() == nil {
		return err
	}
	s, _ := status.New(codes.Unauthenticated, "the certificate has expired").WithDetails(&errdetails.ErrorInfo{Reason: "CERTIFICATE_EXPIRED"})
	return s.Err()
}

func (c *certificate) option() client.Option {
	return client.WithDialOptions(
		grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if err := c.refuses(conn, nil); err != nil {
				return err
			}
			return invoke(ctx, method, req, reply, conn, opts...)
		}),
		grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			if err := c.refuses(conn, nil); err != nil {
				return nil, err
			}
			ctx, cancel := context.WithCancel(ctx)
			context.AfterFunc(c.ended, func() {
				if c.refuses(conn, nil) != nil {
					cancel()
				}
			})
			stream, err := open(ctx, desc, conn, method, opts...)
			return certified{stream, func(err error) error { return c.refuses(conn, err) }}, err
		}))
}

type certified struct {
	grpc.ClientStream
	refuses func(error) error
}

func (s certified) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err != nil {
		err = s.refuses(err)
	}
	return err
}

// TestReconnectAfterCertificateExpires checks that the client reconnects and keeps its locks
// and queue positions.
func TestReconnectAfterCertificateExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, unary := range []bool{false, true} {
			s := clienttest.StartInBubble(t)
			ended, end := context.WithCancel(t.Context())
			defer end()
			c, other := s.Client(t, withUnaryIf(unary, (&certificate{ended: ended}).option())...), s.Client(t)
			held, waited := acquire(t, c, "a", client.TTL(3*time.Second)), acquire(t, other, "b", client.TTL(time.Hour))
			got := make(chan *client.Lock, 1)
			go func() {
				l, err := c.Acquire(t.Context(), "b", client.TTL(3*time.Second))
				if err != nil {
					t.Error(err)
				}
				got <- l
			}()
			waitForWaiters(t, other, "b", 1)
			waiterLease := firstInLine(t, other, "b")
			end()
			s.Advance(7 * time.Second)
			if err := held.Err(); err != nil {
				t.Error(err)
			}
			if err := waited.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			if l := <-got; l != nil && l.LeaseID() != waiterLease {
				t.Errorf("unary %v: granted under lease %d, it waited under %d", unary, l.LeaseID(), waiterLease)
			}
		}
	})
}

// tokenServer is a server that requires bearer tokens.
type tokenServer struct {
	t        *testing.T
	server   *server.Server
	clock    *clockwork.FakeClock
	endpoint string
	tokens   string // the server's token file
	token    string // the client's token file
}

func startTokenServer(t *testing.T) *tokenServer {
	listener, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	g := &tokenServer{t: t, clock: clockwork.NewFakeClock(), endpoint: listener.Addr().String(), tokens: filepath.Join(dir, "tokens"), token: filepath.Join(dir, "token")}
	g.acceptTokens("old")
	g.setClientToken("old")
	if g.server, err = server.New(server.Config{Listener: listener, InMemory: true, Clock: g.clock, Tokens: g.tokens, DrainTimeout: time.Second}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- g.server.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return g
}

func (g *tokenServer) write(file, text string) {
	g.t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		g.t.Fatal(err)
	}
}

// acceptTokens sets the tokens that the server accepts, all for one principal.
func (g *tokenServer) acceptTokens(tokens ...string) {
	g.t.Helper()
	var text string
	for _, token := range tokens {
		text += fmt.Sprintf("ci %x\n", sha256.Sum256([]byte(token)))
	}
	g.write(g.tokens, text)
	if g.server != nil {
		g.server.Reload()
	}
}

// setClientToken sets the token that the clients send.
func (g *tokenServer) setClientToken(token string) {
	g.t.Helper()
	g.write(g.token, token+"\n")
}

func (g *tokenServer) client(opts ...client.Option) *client.Client {
	g.t.Helper()
	c, err := newClient([]string{g.endpoint}, append(opts, client.WithClock(g.clock), client.WithTokenFile(g.token))...)
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { c.Close() })
	return c
}

// TestTokenRotationDuringWait checks that a queued request continues with the new token, and
// fails if the client has no valid one.
func TestTokenRotationDuringWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startTokenServer(t)
		var streams atomic.Int64
		holder, c := g.client(), g.client(client.WithDialOptions(grpc.WithChainStreamInterceptor(
			func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				streams.Add(1)
				return open(ctx, desc, conn, method, opts...)
			})))
		lock := acquire(t, holder, "a", client.TTL(time.Hour))
		ended := make(chan error, 1)
		wait := func() {
			l, err := c.Acquire(t.Context(), "a", client.TTL(time.Minute))
			if err == nil {
				err = l.Release(t.Context())
			}
			ended <- err
		}
		go wait()
		waitForWaiters(t, holder, "a", 1)
		g.acceptTokens("old", "new")
		g.setClientToken("new")
		g.acceptTokens("new")
		g.clock.Advance(20 * time.Second) // the wait is renewed
		eventually(t, "a new stream", func() bool { return streams.Load() == 2 || len(ended) > 0 })
		if err := lock.Release(t.Context()); err != nil {
			t.Error(err)
		}
		if err := <-ended; err != nil {
			t.Fatal(err)
		}

		acquire(t, holder, "a", client.TTL(time.Hour))
		go wait()
		waitForWaiters(t, holder, "a", 1)
		g.acceptTokens("another")
		g.clock.Advance(20 * time.Second)
		if err := <-ended; !errors.Is(err, client.ErrUnauthenticated) {
			t.Error(err)
		}
	})
}

// TestMissingTokenFileKeepsLastToken checks that the client keeps using the token that it last
// read while the file is empty or missing.
func TestMissingTokenFileKeepsLastToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startTokenServer(t)
		c := g.client()
		acquire(t, c, "a")
		for _, away := range []func(){
			func() { g.write(g.token, "") },
			func() { os.Remove(g.token) },
		} {
			away()
			if tokens, _ := lockState(t, c, "a"); len(tokens) != 1 {
				t.Errorf("held with %v", tokens)
			}
		}
		if _, err := client.New(nil, client.WithTokenFile(g.token)); err == nil {
			t.Error("New succeeded without a token file")
		}
		g.acceptTokens("new")
		g.setClientToken("new")
		lockState(t, c, "a")
	})
}
