// Package clientnet makes the Go client's name lookups and TCP dials, and lets tests replace them.
package clientnet

import (
	"context"
	"net"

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
