package cmdline

import (
	"net"
	"net/netip"
)

// HostOf returns the host of a HOST:PORT address, or "" if the address is malformed.
func HostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

// IsLoopback reports whether a host is localhost or a loopback address. It does not resolve names.
func IsLoopback(host string) bool {
	ip, _ := netip.ParseAddr(host)
	return host == "localhost" || ip.IsLoopback()
}
