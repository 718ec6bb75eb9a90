package goclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// statusStub is a server that returns a fixed status, fails, or hangs.
type statusStub struct {
	pb.UnimplementedClusterServiceServer
	*pb.StatusResponse
	hangs bool
}

func (s statusStub) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if s.hangs {
		<-ctx.Done()
	}
	if s.StatusResponse == nil {
		return nil, status.Error(codes.Unavailable, "stopping")
	}
	return s.StatusResponse, nil
}

// TestStatusReturnsNewestResponse checks that Status ignores a member that responds first
// but does not know the new leader, as happens when its disk stalls.
func TestStatusReturnsNewestResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checkStatusIsFromN3(t, []statusStub{
			{StatusResponse: &pb.StatusResponse{NodeId: "n1", Term: 2}}, {}, {StatusResponse: &pb.StatusResponse{NodeId: "n2", Term: 3}},
			{StatusResponse: &pb.StatusResponse{NodeId: "n3", Term: 3, Leader: "n3"}}, {StatusResponse: &pb.StatusResponse{NodeId: "n4", Term: 2, Leader: "n1"}},
		})
	})
}

// TestStatusDoesNotWaitForHungServer checks that Status succeeds when the first server hangs
// for the whole call.
func TestStatusDoesNotWaitForHungServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checkStatusIsFromN3(t, []statusStub{{hangs: true}, {StatusResponse: &pb.StatusResponse{NodeId: "n3", Term: 3, Leader: "n3"}}})
	})
}

// checkStatusIsFromN3 checks that Status returns n3's response.
func checkStatusIsFromN3(t *testing.T, servers []statusStub) {
	t.Helper()
	var endpoints []string
	for _, s := range servers {
		l, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		pb.RegisterClusterServiceServer(server, s)
		go server.Serve(l)
		t.Cleanup(server.Stop)
		endpoints = append(endpoints, l.Addr().String())
	}
	c, err := newClient(endpoints, client.WithCallTimeout(5*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	elapsed.AtMost(t, time.Second, "Status", func() {
		if s, err := c.Admin().Status(t.Context()); err != nil || s.NodeID != "n3" {
			t.Errorf("%+v, %v", s, err)
		}
	})
}

// TestTokenlessBreakIsNotRetried checks that the client does not retry a force-release or
// recall without a token once it may have been executed, because the holder may have changed.
func TestTokenlessBreakIsNotRetried(t *testing.T) {
	for what, ask := range map[string]func(context.Context, *client.Client, fence.Token) error{
		"force": func(ctx context.Context, c *client.Client, token fence.Token) error {
			return c.Admin().Break(ctx, "a", client.BreakRequest{Token: token})
		},
		"recall": func(ctx context.Context, c *client.Client, token fence.Token) error {
			return c.Recall(ctx, "a", client.RecallRequest{Token: token, Within: time.Minute})
		},
	} {
		for _, unary := range []bool{false, true} {
			t.Run(fmt.Sprint(what, " unary ", unary), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := clienttest.StartInBubble(t)
					other := s.Client(t)
					first := acquire(t, other, "a")
					var next *client.Lock
					var lost atomic.Bool
					lose := func() { // the response is lost, and the lock passes to the next holder
						first.Release(t.Context())
						next = acquire(t, other, "a")
						lost.Store(true)
					}
					c := s.Client(t, withUnaryIf(unary,
						onCalls(func(ctx context.Context, method string, call func(context.Context) error) error {
							if err := call(ctx); err != nil || lost.Load() || !unary || strings.HasSuffix(method, "/Status") {
								return err
							}
							lose()
							return status.Error(codes.Unavailable, "connection reset by peer")
						}),
						(&tap{in: func(a *pb.Answer) {
							if !lost.Load() && (a.GetForceRelease() != nil || a.GetRecall() != nil) {
								lose()
								a.Result = failure(codes.Unavailable, "OUTCOME_UNKNOWN").GetResult()
							}
						}}).option())...)
					if err := ask(t.Context(), c, 0); !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), "outcome is unknown") {
						t.Errorf("%v", err)
					}
					if _, recalled := next.Recall(); next.Err() != nil || recalled {
						t.Errorf("the next holder: %v, recalled %v", next.Err(), recalled)
					}
					// With a token, a retry cannot affect another holder.
					lost.Store(false)
					first = next
					if err := ask(t.Context(), c, first.Token()); err != nil && !errors.Is(err, client.ErrNotHeld) {
						t.Errorf("with a token: %v", err)
					}
					if next.Err() != nil {
						t.Errorf("the third holder: %v", next.Err())
					}
				})
			})
		}
	}
}

// TestTokenlessBreakFailsOverIfUnsent checks that a force-release without a token goes to the
// next server if the client could not connect to the first, which cannot have executed it.
func TestTokenlessBreakFailsOverIfUnsent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		there := startCluster(t)
		for _, unary := range []bool{false, true} {
			c, err := newClient([]string{"nobody:1", "somebody:1"}, withUnaryIf(unary, client.WithDialOptions(
				grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
					if to == "nobody:1" {
						return nil, errors.New("no server is listening")
					}
					return memnet.DialContext(ctx, "tcp", there)
				})))...)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if err := c.Admin().Break(t.Context(), "a", client.BreakRequest{}); !errors.Is(err, client.ErrNotHeld) {
				t.Errorf("unary %v: %v", unary, err)
			}
		}
	})
}
