// Package clientnet makes the Go client's name lookups and TCP dials, and lets tests replace them.
package clientnet

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc"
)

// Network is an option for client.WithDialOptions. Unlike a gRPC dialer, which gets host names
// unresolved, it leaves the client's own handling of names in place.
type Network struct {
	grpc.EmptyDialOption
	Lookup func(ctx context.Context, host string) ([]net.IPAddr, error)
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
}

// From returns the Network among options, or else the system's.
func From(options []grpc.DialOption) Network {
	for _, option := range options {
		if network, ok := option.(Network); ok {
			return network
		}
	}
	return Network{Lookup: net.DefaultResolver.LookupIPAddr, Dial: new(net.Dialer).DialContext}
}

// Address is an IP:PORT of a host name. If the name has both IPv6 and IPv4 addresses, it includes one of the other family.
type Address struct{ Primary, Fallback string }

// Addresses pairs the results of a lookup, so that each of them occurs at least once. The first has the preferred family.
func Addresses(found []net.IPAddr, port string) (list []Address) {
	byFamily := make(map[bool][]string) // true for the preferred one
	for _, ip := range found {
		isPreferred := (ip.IP.To4() == nil) == (found[0].IP.To4() == nil)
		byFamily[isPreferred] = append(byFamily[isPreferred], net.JoinHostPort(ip.String(), port))
	}
	primary, fallback := byFamily[true], byFamily[false]
	for i := range max(len(primary), len(fallback)) {
		list = append(list, Address{Primary: primary[i%len(primary)]})
		if len(fallback) > 0 {
			list[i].Fallback = fallback[i%len(fallback)]
		}
	}
	return list
}

// DialAddress also dials the fallback once the primary has failed or taken 300 ms, like net.Dialer, which cannot be
// given the addresses. If both fail, it returns the primary's error.
func (n Network) DialAddress(ctx context.Context, address Address) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	headStart, endHeadStart := context.WithTimeout(ctx, 300*time.Millisecond)
	fallback := make(chan net.Conn, 1)
	go func() {
		defer close(fallback)
		<-headStart.Done()
		if address.Fallback == "" || ctx.Err() != nil {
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
	endHeadStart()
	other := <-fallback
	if other == nil {
		return conn, err
	}
	if err == nil {
		conn.Close()
	}
	return other, nil
}
