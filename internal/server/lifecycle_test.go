package server_test

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestStopKeepsEverything checks that shutdown drains promptly, that waiters get UNAVAILABLE, and
// that they keep their queue positions across the restart.
func TestStopKeepsEverything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := rig.Start(t, rig.Durable(dir))
		g := r.Acquire("a", time.Minute)
		first := &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute), Owner: "first", WaitForever: true, RequestId: 1}
		second := &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute), Owner: "second", WaitForever: true, RequestId: 2}
		waiting := []<-chan rig.AcquireResult{r.Queue(rig.Soon(t), r.Locks(), first), r.Queue(rig.Soon(t), r.Locks(), second)}
		watching, err := r.Locks().Watch(rig.Soon(t), &pb.WatchRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := watching.Recv(); err != nil {
			t.Fatal(err)
		}
		health, err := healthpb.NewHealthClient(r.Conn).Watch(rig.Soon(t), &healthpb.HealthCheckRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if resp, err := health.Recv(); err != nil || resp.GetStatus() != healthpb.HealthCheckResponse_SERVING {
			t.Fatal(resp, err)
		}

		elapsed.AtMost(t, 0, "stopping with waiters and watchers", func() {
			if err := r.Stop(); err != nil {
				t.Fatal(err)
			}
		})
		for _, done := range waiting {
			rig.CheckError(t, (<-done).Err, codes.Unavailable, "STOPPING")
		}
		_, err = watching.Recv()
		rig.CheckError(t, err, codes.Unavailable, "STOPPING")
		for { // perhaps NOT_SERVING first
			resp, err := health.Recv()
			if status.Code(err) == codes.Unavailable {
				break
			}
			if resp.GetStatus() != healthpb.HealthCheckResponse_NOT_SERVING {
				t.Fatal(resp, err)
			}
		}

		r = rig.Start(t, rig.Durable(dir))
		if !r.Live("a", g.GetToken()) {
			t.Fatal("the grant is gone")
		}
		// The waiters reconnect in reverse order, but are served in their original order.
		again := map[string]<-chan rig.AcquireResult{}
		for _, req := range []*pb.AcquireRequest{second, first} {
			done := make(chan rig.AcquireResult, 1)
			go func() {
				resp, err := r.Locks().Acquire(rig.Soon(t), req)
				done <- rig.AcquireResult{Grant: resp.GetHold(), Err: err}
			}()
			again[req.GetOwner()] = done
		}
		for _, owner := range []string{"first", "second"} {
			if _, err := r.Locks().Release(rig.Soon(t), &pb.ReleaseRequest{Name: "a", Token: g.GetToken()}); err != nil {
				t.Fatal(err)
			}
			a := <-again[owner]
			if a.Err != nil || a.Grant.GetToken() <= g.GetToken() {
				t.Fatalf("%s after the restart: %v", owner, a)
			}
			g = a.Grant
		}
	})
}

// TestLeaseTTLAfterRestart checks that a lease gets its full TTL after a restart, or only its
// remaining time if it had not been renewed for a long time, and then expires.
func TestLeaseTTLAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := rig.Start(t, rig.Durable(dir)).AwaitNewestLevel()
		old := r.Acquire("old", 10*time.Second)
		r.Clock.Advance(9 * time.Second)
		fresh := r.Acquire("fresh", 10*time.Second)
		if err := r.Stop(); err != nil {
			t.Fatal(err)
		}
		r = rig.Start(t, rig.Durable(dir))
		ends := func(name string, token uint64, after time.Duration) {
			t.Helper()
			w := r.Watch(name, 0)
			r.Clock.Advance(after - time.Millisecond)
			if !r.Live(name, token) {
				t.Fatalf("%s ended early", name)
			}
			r.Clock.Advance(11 * time.Millisecond)
			if e := w.Expect(pb.Event_KIND_ENDED); e.GetCause() != pb.EndCause_END_CAUSE_EXPIRED {
				t.Errorf("%s ended as %v", name, e)
			}
		}
		ends("old", old.GetToken(), time.Second)
		ends("fresh", fresh.GetToken(), 9*time.Second-10*time.Millisecond)
	})
}

// TestTokensIncreaseAcrossRestarts covers both durable and in-memory servers.
func TestTokensIncreaseAcrossRestarts(t *testing.T) {
	dir := t.TempDir()
	for name, set := range map[string]func(*server.Config){
		"durable":   rig.Durable(dir),
		"in memory": func(c *server.Config) { c.Clock = clockwork.NewRealClock() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var last uint64
				for range 3 {
					r := rig.Start(t, set)
					for range 5 {
						g := r.Acquire("a", time.Minute)
						if g.GetToken() <= last || g.GetToken() >= 1<<53 {
							t.Fatalf("token %d after %d", g.GetToken(), last)
						}
						last = g.GetToken()
						if _, err := r.Locks().Release(rig.Soon(t), &pb.ReleaseRequest{Name: "a", Token: last}); err != nil {
							t.Fatal(err)
						}
					}
					if err := r.Stop(); err != nil {
						t.Fatal(err)
					}
					time.Sleep(time.Millisecond) // a real restart takes longer than this
				}
			})
		})
	}
}

func TestStatusAndStartLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, logged := observer.New(zapcore.InfoLevel)
		dir := t.TempDir()
		r := rig.Start(t, rig.Durable(dir), func(c *server.Config) { c.Logger = zap.New(core) }).AwaitNewestLevel() // after this it has a cluster ID
		r.Acquire("a", time.Minute)
		s, err := r.Cluster().Status(rig.Soon(t), &pb.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		m := s.GetMembers()
		if s.GetVersion() != "test" || s.GetNodeId() != "n1" || s.GetLeader() != "n1" || s.GetClusterId() == "" || s.GetInMemory() ||
			s.GetLeases() != 1 || s.GetLocks() != 1 || s.GetLastToken() != 1 || len(m) != 1 || !m[0].GetLeader() || !m[0].GetHealthy() ||
			m[0].GetRole() != "voter" || m[0].GetClientAddress() != r.Addr().String() || m[0].GetAppliedIndex() == 0 {
			t.Errorf("status %v", s)
		}
		lines := logged.FilterMessage("distlock serves").All()
		if len(lines) != 1 {
			t.Fatalf("%d start lines", len(lines))
		}
		f := lines[0].ContextMap()
		if f["address"] != r.Addr().String() || f["dataDir"] != dir || f["version"] != "test" || f["durability"] == "" {
			t.Errorf("start line %v", f)
		}
	})
}

// TestStartupErrors checks that New returns actionable one-line errors. It runs outside a synctest
// bubble, because the address errors come from the kernel.
func TestStartupErrors(t *testing.T) {
	dir := t.TempDir()
	r := rig.Start(t, rig.OverTCP, rig.Durable(dir))
	_, taken, _ := net.SplitHostPort(r.Addr().String())
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	broken := t.TempDir()
	if err := os.WriteFile(filepath.Join(broken, "identity.json"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	port := r.Addr().(*net.TCPAddr).Port
	for _, c := range []struct {
		what string
		cfg  server.Config
		says []string
	}{
		{"port in use", server.Config{Address: "127.0.0.1", Port: port, InMemory: true}, []string{"127.0.0.1:" + taken, "in use", "--port"}},
		{"bad address", server.Config{Address: "256.0.0.1", InMemory: true}, []string{"cannot listen on 256.0.0.1:0"}},
		{"directory in use", server.Config{Address: "127.0.0.1", DataDir: dir}, []string{dir, "another distlock server is using it"}},
		{"directory is a file", server.Config{Address: "127.0.0.1", DataDir: file}, []string{file, "not a directory"}},
		{"directory under a file", server.Config{Address: "127.0.0.1", DataDir: filepath.Join(file, "data")}, []string{file, "not a directory"}},
		{"damaged directory", server.Config{Address: "127.0.0.1", DataDir: broken}, []string{"identity.json is damaged"}},
	} {
		t.Run(c.what, func(t *testing.T) {
			s, err := server.New(c.cfg)
			if err == nil {
				s.Close()
				t.Fatal("no error")
			}
			if strings.Contains(err.Error(), "\n") {
				t.Errorf("more than one line: %v", err)
			}
			for _, text := range c.says {
				if !strings.Contains(err.Error(), text) {
					t.Errorf("%q does not say %q", err, text)
				}
			}
		})
	}
	everywhere, err := server.New(server.Config{InMemory: true})
	if err != nil {
		t.Fatal(err)
	}
	if a := everywhere.Addr().(*net.TCPAddr); !a.IP.IsUnspecified() {
		t.Errorf("by default it listens on %v", a)
	}
	if err := everywhere.Close(); err != nil {
		t.Error(err)
	}
	// A failed start leaves no port or directory in use.
	again, err := server.New(server.Config{Address: "127.0.0.1", DataDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	if err := again.Close(); err != nil {
		t.Error(err)
	}
}

// TestBadConnectionsDoNotAffectClients covers garbage, HTTP/1, and connections that send nothing
// or stall partway.
func TestBadConnectionsDoNotAffectClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		address := r.Addr().String()
		var idle []net.Conn
		defer func() {
			for _, c := range idle {
				c.Close()
			}
		}()
		for n := range 300 {
			conn, err := r.Config.Dial(t.Context(), "tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			idle = append(idle, conn)
			switch n % 3 {
			case 1:
				io.WriteString(conn, http2.ClientPreface[:10])
			case 2: // the preface, and half a frame
				io.WriteString(conn, http2.ClientPreface)
				http2.NewFramer(conn, conn).WriteSettings()
				conn.Write([]byte{0, 0x40, 0})
			}
		}
		useLock := func() {
			elapsed.AtMost(t, 0, "a client's calls", func() {
				for range 50 {
					g := r.Acquire("a", time.Minute)
					if _, err := r.Locks().Release(rig.Soon(t), &pb.ReleaseRequest{Name: "a", Token: g.GetToken()}); err != nil {
						t.Fatal(err)
					}
				}
			})
		}
		useLock() // before the stalled connections time out
		for _, garbage := range []string{
			"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
			http2.ClientPreface + strings.Repeat("\xff", 4096),
			strings.Repeat("\x00", 1<<16),
			"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", // TLS
		} {
			conn, err := r.Config.Dial(t.Context(), "tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			io.WriteString(conn, garbage)
			conn.SetReadDeadline(time.Now().Add(time.Hour))
			if garbage[0] == 'G' {
				// The server need not respond to HTTP/1, but must close the connection.
				if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil {
					resp.Body.Close()
				}
			}
			if _, err := io.Copy(io.Discard, conn); os.IsTimeout(err) {
				t.Errorf("%.20q was not disconnected", garbage)
			}
			conn.Close()
		}
		useLock()
	})
}

// TestServerStaysUpAfterDataDirRemoval checks that a standalone server whose data directory was
// removed rejects all lock calls but keeps running until it is stopped. If it were restarted, it
// would be empty and would grant the same locks with the same tokens.
func TestServerStaysUpAfterDataDirRemoval(t *testing.T) {
	for name, set := range map[string]func(*server.Config){
		"alone":                      func(*server.Config) {},
		"alone, with a peer address": func(c *server.Config) { c.PeerAddress = memnet.Address() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := filepath.Join(t.TempDir(), "data")
				r := rig.Start(t, rig.Durable(dir), set).AwaitNewestLevel()
				r.Acquire("a", time.Minute)
				watch, err := r.Locks().Watch(rig.Soon(t), &pb.WatchRequest{})
				if err == nil {
					_, err = watch.Recv()
				}
				if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
					t.Fatal(err)
				}
				says := func(err error) bool {
					return err != nil && strings.Contains(err.Error(), "was removed, moved or replaced")
				}
				for until := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
					_, err := r.Locks().Get(rig.Soon(t), &pb.GetRequest{Name: "a"})
					if says(err) {
						break
					}
					if time.Now().After(until) {
						t.Fatalf("Get was not rejected: %v", err)
					}
				}
				if _, err := watch.Recv(); !says(err) {
					t.Errorf("the watch ended with %v", err)
				}
				if err := r.Ready(rig.Soon(t)); !says(err) {
					t.Errorf("ready returned %v", err)
				}
				if err := r.Ping(rig.Soon(t)); err != nil {
					t.Errorf("a watchdog would restart the server: %v", err)
				}
				if s, err := r.Cluster().Status(rig.Soon(t), &pb.StatusRequest{}); err != nil || s.GetLeader() != "" {
					t.Errorf("%q leads, %v", s.GetLeader(), err)
				}
				saved, err := r.Cluster().Backup(rig.Soon(t), &pb.BackupRequest{})
				if err == nil {
					_, err = saved.Recv()
				}
				if err != nil {
					t.Errorf("failed to back up the only copy: %v", err)
				}
				if err := r.Stop(); err != nil {
					t.Errorf("Run returned %v", err)
				}
			})
		})
	}
}

// TestRunFailsWhenLogCloses checks that Run returns an error instead of hanging.
func TestRunFailsWhenLogCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := server.New(rig.InMemory())
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- s.Run(context.Background()) }()
		<-s.Manager().Ready()
		if err := s.Log().Close(); err != nil {
			t.Fatal(err)
		}
		if err := <-ended; err == nil {
			t.Error("Run returned nil though the log was closed under it")
		}
	})
}
