package server

import (
	"fmt"
	"net"
)

// checkPeerListener returns an error if the peer port is on loopback only because this machine resolves
// its own name that way, as Debian does. The error is for a warning, since all members may be local.
func checkPeerListener(cfg *Config, listener net.Addr) error {
	wantsLoopback := cfg.PeerListen != "" || onLoopback(cfg.PeerAddress)
	if wantsLoopback || !onLoopback(listener.String()) {
		return nil
	}
	host, port, _ := net.SplitHostPort(cfg.PeerAddress)
	return fmt.Errorf(`%s resolves to %s on this machine, so members on other machines cannot connect: set peer-listen to "[::]:%s"`,
		host, hostOf(listener.String()), port)
}
