package server

import (
	"net"
	"net/netip"
	"strings"
	"testing"
)

func TestPeerNameOnLoopbackIsReported(t *testing.T) {
	for _, c := range []struct{ address, listen, listener, want string }{
		{"lock1.example.com:7000", "", "127.0.1.1:7000", `lock1.example.com resolves to 127.0.1.1 on this machine`},
		{"lock1.example.com:7000", "", "[::1]:7000", `set peer-listen to "[::]:7000"`},
		{"lock1.example.com:7000", "", "192.0.2.1:7000", ""},
		{"lock1.example.com:7000", "[::]:7000", "[::]:7000", ""},
		{"lock1.example.com:7000", "127.0.0.1:7001", "127.0.0.1:7001", ""},
		{"localhost:7000", "", "127.0.0.1:7000", ""},
		{"127.0.0.2:7000", "", "127.0.0.2:7000", ""},
	} {
		err := checkPeerListener(&Config{PeerAddress: c.address, PeerListen: c.listen}, net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.listener)))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("peer-address %s, peer-listen %q, listening on %s: got %v, want %q", c.address, c.listen, c.listener, err, c.want)
		}
	}
}
