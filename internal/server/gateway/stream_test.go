package gateway

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server/bound"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// oneEventService is a service whose watches send one event.
type oneEventService struct {
	pb.UnimplementedLockServiceServer
}

func (oneEventService) Watch(_ *pb.WatchRequest, s grpc.ServerStreamingServer[pb.WatchResponse]) error {
	if err := s.Send(&pb.WatchResponse{Revision: 7}); err != nil {
		return err
	}
	<-s.Context().Done()
	return nil
}

// recordingWriter is an http.ResponseWriter that reports each write and each write deadline.
type recordingWriter struct {
	header http.Header
	wrote  chan string
	until  chan time.Time
}

func (p *recordingWriter) Header() http.Header                { return p.header }
func (p *recordingWriter) WriteHeader(int)                    {}
func (p *recordingWriter) Write(b []byte) (int, error)        { p.wrote <- string(b); return len(b), nil }
func (p *recordingWriter) Flush()                             {}
func (p *recordingWriter) SetWriteDeadline(t time.Time) error { p.until <- t; return nil }

// TestIdleStreamStaysOpen checks that an idle stream sends heartbeats and has no deadline between them.
func TestIdleStreamStaysOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := grpc.NewServer()
		pb.RegisterLockServiceServer(server, oneEventService{})
		inside := bound.NewHanded(&net.TCPAddr{})
		go server.Serve(inside)
		defer server.Stop()
		own := &link{port: &Port{dial: func(net.Addr, *tls.ConnectionState) net.Conn {
			ours, theirs := net.Pipe()
			inside.Put(theirs)
			return ours
		}}}
		defer own.close()
		ctx, cancel := context.WithCancel(context.WithValue(t.Context(), linkKey{}, own))
		defer cancel()

		clock := clockwork.NewFakeClock()
		p := &recordingWriter{header: make(http.Header), wrote: make(chan string), until: make(chan time.Time)}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			New(1<<20, clock, func() error { return nil }, nil).ServeHTTP(p, httptest.NewRequest(http.MethodGet, "/v1/locks/watch", nil).WithContext(ctx))
		}()
		part := func(has string) {
			t.Helper()
			if until := <-p.until; until.IsZero() {
				t.Error("the write has no deadline")
			}
			if got := <-p.wrote; !strings.Contains(got, has) {
				t.Errorf("%q, want %q", got, has)
			}
		}
		silent := func() {
			t.Helper()
			if until := <-p.until; !until.IsZero() {
				t.Errorf("the idle stream has a deadline of %v", until)
			}
		}
		part("retry: 1000\nid: 7\ndata: {")
		silent()
		for range 3 {
			clock.Advance(heartbeat)
			part(":\n\n")
			silent()
		}
		cancel()
		part("event: failure\n")
		silent()
		<-p.until
		<-ended
	})
}

// failingService is a service whose watches fail with each of errs in turn, and then send an
// event. A nil error makes the watch stay silent.
type failingService struct {
	pb.UnimplementedLockServiceServer
	errs chan error
}

func (f failingService) Watch(_ *pb.WatchRequest, s grpc.ServerStreamingServer[pb.WatchResponse]) error {
	select {
	case err := <-f.errs:
		if err == nil {
			<-s.Context().Done()
		}
		return err
	default:
		return oneEventService{}.Watch(nil, s)
	}
}

// TestWatchStartupErrors checks that transient errors get status 200, because a browser's
// EventSource reconnects only after that status.
func TestWatchStartupErrors(t *testing.T) {
	fails := func(code codes.Code, reason, leader string) error {
		s, err := status.New(code, "").WithDetails(&errdetails.ErrorInfo{Reason: reason, Metadata: map[string]string{"leader": leader}})
		if err != nil {
			t.Fatal(err)
		}
		return s.Err()
	}
	leaderless := fails(codes.Unavailable, "NOT_LEADER", "")
	for what, try := range map[string]struct {
		errs   []error
		status int
		begins string
	}{
		"no leader yet":            {[]error{leaderless, leaderless}, 200, "retry: 1000\n: no leader yet\n\n: no leader yet\n\nid: 7\n"},
		"no leader, then an error": {[]error{leaderless, fails(codes.OutOfRange, "OUT_OF_RANGE", "")}, 200, "retry: 1000\n: no leader yet\n\nevent: failure\n"},
		"a lagging node":           {[]error{fails(codes.Unavailable, "NOT_LEADER", "there")}, 200, "retry: 1000\nevent: failure\n"},
		"a log that failed":        {[]error{fails(codes.Unavailable, "LOG_FAILED", "")}, 200, "retry: 1000\nevent: failure\n"},
		"silence":                  {[]error{nil}, 200, "retry: 1000\n:\n\n:\n\n"},
		"an invalid token":         {[]error{fails(codes.Unauthenticated, "TOKEN_UNKNOWN", "")}, 401, "{"},
		"an invalid revision":      {[]error{fails(codes.OutOfRange, "OUT_OF_RANGE", "")}, 400, "{"},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				service := failingService{errs: make(chan error, len(try.errs))}
				for _, err := range try.errs {
					service.errs <- err
				}
				server := grpc.NewServer()
				pb.RegisterLockServiceServer(server, service)
				address, _ := startGatewayFor(t, server, memnet.Listen)
				resp, err := (&http.Client{Transport: &http.Transport{DialContext: memnet.DialContext, DisableKeepAlives: true}}).Get("http://" + address + "/v1/locks/watch")
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				begins := make([]byte, len(try.begins))
				if _, err := io.ReadFull(resp.Body, begins); err != nil || resp.StatusCode != try.status || string(begins) != try.begins {
					t.Errorf("%d %q, %v", resp.StatusCode, begins, err)
				}
				if resp.StatusCode == 200 && resp.Header.Get("X-Accel-Buffering") != "no" {
					t.Errorf("nginx would buffer the events: %v", resp.Header)
				}
			})
		})
	}
}
