//go:build !linux

package porttest

import (
	"fmt"
	"net"
	"strconv"
)

// Reserve returns a loopback port that is free at the moment. It reserves nothing, because only
// Linux lets a server bind the address of another socket.
func Reserve() (port string, release func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, fmt.Errorf("reserve a port: %w", err)
	}
	defer l.Close()
	return strconv.Itoa(l.Addr().(*net.TCPAddr).Port), func() {}, nil
}
