package server_test

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestJoinAtPeerPortWarnsOnce checks that a node that tries to join through a peer address logs one
// helpful warning, although the error text varies between attempts. The errors come from the
// kernel, so the test runs outside a synctest bubble.
func TestJoinAtPeerPortWarnsOnce(t *testing.T) {
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()
	tried := make(chan struct{})
	go func() {
		defer close(tried)
		for i := range 8 {
			conn, err := port.Accept()
			if err != nil {
				return
			}
			conn.Read(make([]byte, 17+i%2*4096)) // unread data turns the close into a reset
			conn.Close()
		}
	}()
	logs, seen := observer.New(zapcore.InfoLevel)
	r := rig.Start(t, rig.Durable(filepath.Join(t.TempDir(), "data")), func(c *server.Config) {
		c.NodeID, c.PeerAddress, c.Join, c.Logger = "n2", memnet.Address(), port.Addr().String(), zap.New(logs)
		c.Dial = nil
	})
	<-tried
	if err := r.Stop(); err != nil {
		t.Fatal(err)
	}
	var reasons []string
	for _, e := range seen.All() {
		if strings.Contains(e.Message, "cannot join the cluster yet") {
			reasons = append(reasons, e.ContextMap()["error"].(string))
		}
	}
	if len(reasons) != 1 || !strings.Contains(reasons[0], "--peer-address") {
		t.Errorf("%d lines: %q", len(reasons), reasons)
	}
}

// fakeCluster responds to successive AddMember calls with the errors in its list.
type fakeCluster struct {
	pb.UnimplementedClusterServiceServer
	answers []error
	asked   chan struct{} // closed with the last response
}

func (c *fakeCluster) AddMember(context.Context, *pb.AddMemberRequest) (*pb.AddMemberResponse, error) {
	err := c.answers[0]
	if c.answers = c.answers[1:]; len(c.answers) == 0 {
		close(c.asked)
	}
	return nil, err
}

// TestJoinRetriesUntilPermanentError checks that a joining node logs a warning and retries while
// the cluster is unreachable or temporarily unable to add it.
func TestJoinRetriesUntilPermanentError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tooFew, err := status.New(codes.FailedPrecondition, "only 1 of 2 voters").WithDetails(&errdetails.ErrorInfo{Metadata: map[string]string{"temporary": "true"}})
		if err != nil {
			t.Fatal(err)
		}
		address := memnet.Address()
		logs, seen := observer.New(zapcore.WarnLevel)
		r := rig.Start(t, rig.Durable(filepath.Join(t.TempDir(), "data")), func(c *server.Config) {
			c.NodeID, c.PeerAddress, c.Join, c.Logger = "n2", memnet.Address(), address, zap.New(logs)
		})
		time.Sleep(time.Minute) // nothing listens there yet
		fake := &fakeCluster{asked: make(chan struct{}), answers: []error{
			status.Error(codes.Unavailable, "no leader"),
			tooFew.Err(),
			status.Error(codes.Unimplemented, "unexpected HTTP status code received from server: 404 (Not Found)"),
			status.Error(codes.Unavailable, "initial http2 frame from server is not a settings frame: *http2.GoAwayFrame"),
			status.Error(codes.Unavailable, "x509: certificate signed by unknown authority"),
			status.Error(codes.Unavailable, "remote error: tls: certificate required"),
			status.Error(codes.Unavailable, "tls: first record does not look like a TLS handshake"),
			status.Error(codes.FailedPrecondition, "it has another directory"),
		}}
		port, err := memnet.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		s := grpc.NewServer()
		pb.RegisterClusterServiceServer(s, fake)
		go s.Serve(port)
		defer s.Stop()
		<-fake.asked
		synctest.Wait()
		if err := r.Stop(); err == nil || !strings.Contains(err.Error(), "cannot join the cluster at "+address+": it has another directory") {
			t.Errorf("after a permanent rejection, Run returned %v", err)
		}
		if n := seen.FilterMessage("cannot join the cluster yet; retrying").Len(); n != 8 {
			t.Errorf("%d warnings for 8 reasons: %v", n, seen.All())
		}
		if n := seen.FilterFieldKey("advice").Len(); n != 4 {
			t.Errorf("%d warnings have advice, want one for each of the 4 TLS failures: %v", n, seen.All())
		}
	})
}
