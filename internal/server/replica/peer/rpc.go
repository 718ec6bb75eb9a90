package peer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

type clientKey struct {
	to   Endpoint
	kind Kind
	lane int
}

type client struct {
	*grpc.ClientConn
	period context.Context // in which it may be used
}

// Conn returns the gRPC connection for a lane to a member. It creates one on first use, and again if the period
// that was passed then is over. After a partition, an old connection can stay in TCP's backoff for minutes.
func (n *Network) Conn(period context.Context, to Endpoint, kind Kind, lane int) (*grpc.ClientConn, error) {
	if n.cfg.Address == "" {
		return nil, errors.New("this server has no peer address")
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, net.ErrClosed
	}
	key := clientKey{to, kind, lane}
	if old, ok := n.clients[key]; ok {
		if old.period.Err() == nil {
			return old.ClientConn, nil
		}
		delete(n.clients, key)
		n.group.Go(func() { old.Close() })
	}
	c, err := grpc.NewClient("passthrough:///"+to.Address,
		grpc.WithTransportCredentials(insecure.NewCredentials()), // Dial adds TLS, if any
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			conn, err := n.Dial(ctx, to, kind)
			if err != nil {
				return nil, err
			}
			return n.track(conn, to.ID)
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 250 * time.Millisecond},
			MinConnectTimeout: time.Second,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}),
		grpc.WithDisableServiceConfig(),
	)
	if err != nil {
		return nil, err
	}
	n.clients[key] = client{c, period}
	return c, nil
}

// HasConn reports whether there is a gRPC connection to a member.
func (n *Network) HasConn(id raft.ServerID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Keys(n.clients)), func(key clientKey) bool { return key.to.ID == id })
}

// Retain closes the gRPC connections to endpoints that are not in a configuration. gRPC would
// keep reconnecting to them forever.
func (n *Network) Retain(members raft.Configuration) {
	var stale []*grpc.ClientConn
	n.mu.Lock()
	for key, c := range n.clients {
		if !slices.ContainsFunc(members.Servers, func(s raft.Server) bool { return EndpointOf(s) == key.to }) {
			stale = append(stale, c.ClientConn)
			delete(n.clients, key)
		}
	}
	n.mu.Unlock()
	for _, c := range stale { // without the lock, which trackedConn.Close takes
		c.Close()
	}
}

// Call makes one PeerService call to a member, for example with peerpb.PeerServiceClient.Term.
func Call[Request, Response any](n *Network, to Endpoint, timeout time.Duration,
	method func(peerpb.PeerServiceClient, context.Context, *Request, ...grpc.CallOption) (*Response, error), request *Request,
) (*Response, error) {
	response, err := callOnce(n, to, timeout, method, request)
	if status.Code(err) == codes.DeadlineExceeded {
		n.SuspectConnections(to)
	}
	return response, err
}

func callOnce[Request, Response any](n *Network, to Endpoint, timeout time.Duration,
	method func(peerpb.PeerServiceClient, context.Context, *Request, ...grpc.CallOption) (*Response, error), request *Request,
) (*Response, error) {
	ctx, cancel := context.WithTimeout(n.ctx, timeout)
	defer cancel()
	conn, err := n.Conn(context.Background(), to, KindPeer, 0)
	if err != nil {
		return nil, err
	}
	return method(peerpb.NewPeerServiceClient(conn), ctx, request)
}

// About requests a member's state.
func (n *Network) About(member Endpoint, timeout time.Duration) (*peerpb.AboutResponse, error) {
	return n.about(member, timeout, &peerpb.AboutRequest{})
}

// AboutDisk is About with a fresh sync time, which may cost the member a write.
func (n *Network) AboutDisk(member Endpoint, timeout time.Duration) (*peerpb.AboutResponse, error) {
	return n.about(member, timeout, &peerpb.AboutRequest{ProbeDisk: true})
}

// AboutVia requests a member's state through a relay, which shows that the two can reach each other.
// If the relay's build does not pass requests on, it asks the member directly.
func (n *Network) AboutVia(relay, member Endpoint, timeout time.Duration, probeDisk bool) (*peerpb.AboutResponse, error) {
	about, err := Call(n, relay, timeout, peerpb.PeerServiceClient.About, &peerpb.AboutRequest{ProbeDisk: probeDisk, RelayTo: string(member.ID)})
	if err == nil && about.GetNodeId() != string(member.ID) {
		return n.about(member, timeout, &peerpb.AboutRequest{ProbeDisk: probeDisk})
	}
	return about, err
}

func (n *Network) about(member Endpoint, timeout time.Duration, request *peerpb.AboutRequest) (*peerpb.AboutResponse, error) {
	about, err := Call(n, member, timeout, peerpb.PeerServiceClient.About, request)
	if err == nil && about.GetNodeId() != string(member.ID) {
		return nil, fmt.Errorf("unexpected server at %s: %s", member.Address, about.GetNodeId())
	}
	return about, err
}

// Gather calls ask for all nodes in parallel, and returns the successful results.
func Gather[N any, K comparable, V any](nodes []N, ask func(N) (K, V, error)) map[K]V {
	answers := make(map[K]V)
	var mu sync.Mutex
	var group sync.WaitGroup
	for _, node := range nodes {
		group.Go(func() {
			if key, answer, err := ask(node); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[key] = answer
			}
		})
	}
	group.Wait()
	return answers
}
