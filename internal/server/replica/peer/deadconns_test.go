package peer

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/datadir"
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

// wantDialsAfter makes a call during a fault, and another a second later, which must succeed.
func wantDialsAfter(t *testing.T, fault func(*memnet.Network), want int32) {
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
	fault(hosts)
	if call() == nil {
		t.Fatal("a call succeeded during the fault")
	}
	time.Sleep(time.Second)
	if err := call(); err != nil || dials.Load() != want {
		t.Errorf("call = %v after %d dials, want success after %d, with the probe", err, dials.Load(), want)
	}
}

func TestForgottenConnectionIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wantDialsAfter(t, func(hosts *memnet.Network) { hosts.Forget("n1") }, 3)
	})
}

func TestPausedMemberKeepsItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wantDialsAfter(t, func(hosts *memnet.Network) {
			hosts.SetLinks(func(_, _ string) memnet.Link { return memnet.Stalled })
			time.AfterFunc(900*time.Millisecond, func() { hosts.SetLinks(func(_, _ string) memnet.Link { return memnet.Up }) })
		}, 2)
	})
}
