package peer

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

type termService struct {
	peerpb.UnimplementedPeerServiceServer
}

func (termService) Term(context.Context, *peerpb.TermRequest) (*peerpb.TermResponse, error) {
	return &peerpb.TermResponse{}, nil
}

// startOnHost starts a Network with a PeerService, and counts the connections that it dials.
func startOnHost(t *testing.T, hosts *memnet.Network, name string, dials *atomic.Int32) (*Network, Endpoint) {
	starts, err := OpenStarts(t.TempDir(), datadir.WriteFile)
	if err != nil {
		t.Fatal(err)
	}
	self, ready, sockets := Endpoint{ID(name, RandomID()), hosts.Address(name).String()}, make(chan struct{}), hosts.Start(name)
	close(ready)
	start, _ := NextStart(0, "")
	n := New(Config{
		Node: fakeNode{}, Self: self.ID, Address: self.Address, Start: start, Starts: starts, Ready: ready, MaxStrangers: 8, Logger: zap.NewNop(),
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			dials.Add(1)
			return sockets.DialContext(ctx, network, address)
		},
	})
	if err := n.Listen(sockets.Listen, self.Address); err != nil {
		t.Fatal(err)
	}
	n.Accept()
	n.Serve(termService{})
	t.Cleanup(n.Close)
	return n, self
}

func TestOnlyDeadConnectionsAreReplaced(t *testing.T) {
	setLinks := func(hosts *memnet.Network, state memnet.Link) {
		hosts.SetLinks(func(_, _ string) memnet.Link { return state })
	}
	for name, row := range map[string]struct {
		fault     func(*memnet.Network)
		wantDials int32 // with the probe
	}{
		"forgotten": {func(hosts *memnet.Network) { hosts.Forget("n1") }, 3},
		"paused": {func(hosts *memnet.Network) {
			setLinks(hosts, memnet.Stalled)
			time.AfterFunc(900*time.Millisecond, func() { setLinks(hosts, memnet.Up) })
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := memnet.NewNetwork(time.Millisecond)
				var dials atomic.Int32
				caller, _ := startOnHost(t, hosts, "n1", &dials)
				_, callee := startOnHost(t, hosts, "n2", &dials)
				call := func() error {
					_, err := Call(caller, callee, 250*time.Millisecond, peerpb.PeerServiceClient.Term, &peerpb.TermRequest{})
					return err
				}
				if err := call(); err != nil {
					t.Fatal(err)
				}
				row.fault(hosts)
				if call() == nil {
					t.Fatal("a call succeeded during the fault")
				}
				time.Sleep(time.Second)
				if err := call(); err != nil || dials.Load() != row.wantDials {
					t.Errorf("call = %v after %d dials, want success after %d", err, dials.Load(), row.wantDials)
				}
			})
		})
	}
}
