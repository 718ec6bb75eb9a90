package clientnet

import (
	"context"
	"net"
	"time"
)

// Address is an IP:PORT of a host name. If the name has both IPv6 and IPv4 addresses, it includes one of the other family.
type Address struct{ Primary, Fallback string }

// Addresses pairs the results of a lookup, so that each of them occurs at least once. The first has the preferred family.
func Addresses(found []net.IPAddr, port string) (list []Address) {
	var primary, fallback []string
	for _, ip := range found {
		address := net.JoinHostPort(ip.String(), port)
		if (ip.IP.To4() == nil) == (found[0].IP.To4() == nil) {
			primary = append(primary, address)
		} else {
			fallback = append(fallback, address)
		}
	}
	for i := range max(len(primary), len(fallback)) {
		list = append(list, Address{Primary: primary[i%len(primary)]})
		if len(fallback) > 0 {
			list[i].Fallback = fallback[i%len(fallback)]
		}
	}
	return list
}

// fallbackDelay is that of net.Dialer, which cannot be given the addresses.
const fallbackDelay = 300 * time.Millisecond

// DialAddress also dials the fallback once the primary has failed or is slow (RFC 6555). If both fail, it returns the primary's error.
func (n Network) DialAddress(ctx context.Context, address Address) (net.Conn, error) {
	if address.Fallback == "" {
		return n.Dial(ctx, "tcp", address.Primary)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	primaryEnded, fallback := make(chan struct{}), make(chan net.Conn, 1)
	go func() {
		defer close(fallback)
		select {
		case <-primaryEnded:
		case <-time.After(fallbackDelay):
		}
		if ctx.Err() != nil {
			return
		}
		if conn, err := n.Dial(ctx, "tcp", address.Fallback); err == nil {
			fallback <- conn
			cancel()
		}
	}()
	conn, err := n.Dial(ctx, "tcp", address.Primary)
	if err == nil {
		cancel()
	}
	close(primaryEnded)
	other := <-fallback
	switch {
	case err != nil && other != nil:
		return other, nil
	case other != nil:
		other.Close()
	}
	return conn, err
}
