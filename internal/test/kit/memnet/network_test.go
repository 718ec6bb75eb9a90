package memnet_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// hosts is a client and a server on a Network.
type hosts struct {
	*memnet.Network
	client, server *memnet.Process
	listener       net.Listener
}

func newHosts(t *testing.T) hosts {
	n := memnet.NewNetwork(time.Millisecond)
	h := hosts{Network: n, client: n.Start("client"), server: n.Start("server")}
	var err error
	if h.listener, err = h.server.Listen("tcp", n.Address("server").String()); err != nil {
		t.Fatal(err)
	}
	return h
}

func dial(h hosts) (near, far net.Conn, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if near, err = h.client.DialContext(ctx, "tcp", h.listener.Addr().String()); err == nil {
		far, err = h.listener.Accept()
	}
	return near, far, err
}

func (h hosts) setLinkToServer(state memnet.Link) {
	h.SetLinks(func(_, to string) memnet.Link {
		if to == "server" {
			return state
		}
		return memnet.Up
	})
}

func receive(c net.Conn) error {
	c.SetReadDeadline(time.Now().Add(time.Second))
	_, err := c.Read(make([]byte, 1))
	return err
}

func TestNetworkFaults(t *testing.T) {
	silent := os.ErrDeadlineExceeded
	for name, row := range map[string]struct {
		fault                          func(hosts)
		toServer, toClient, dial, late error // late is toServer once all links are up
	}{
		"none":      {func(hosts) {}, nil, nil, nil, silent},
		"stalled":   {func(h hosts) { h.setLinkToServer(memnet.Stalled) }, silent, nil, nil, nil},
		"down":      {func(h hosts) { h.setLinkToServer(memnet.Down) }, silent, nil, context.DeadlineExceeded, nil},
		"forgotten": {func(h hosts) { h.Forget("client") }, silent, silent, nil, silent},
		"killed":    {func(h hosts) { h.server.Kill() }, net.ErrClosed, io.EOF, syscall.ECONNREFUSED, net.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				check := func(what string, got, want error) {
					if !errors.Is(got, want) {
						t.Errorf("%s = %v, want %v", what, got, want)
					}
				}
				h := newHosts(t)
				near, far, err := dial(h)
				if err != nil {
					t.Fatal(err)
				}
				row.fault(h)
				near.Write([]byte{1})
				far.Write([]byte{1})
				check("the server's read", receive(far), row.toServer)
				check("the client's read", receive(near), row.toClient)
				_, _, err = dial(h)
				check("a new dial", err, row.dial)
				h.setLinkToServer(memnet.Up)
				check("the server's read after the repair", receive(far), row.late)
			})
		})
	}
}
