package porttest

import (
	"fmt"
	"strconv"
	"sync"
	"syscall"
)

// Reserve returns a loopback port for a server that starts late or restarts. Until release is called,
// the kernel gives the port to no other process, and it refuses connections while the server is down.
// The server must set SO_REUSEADDR, as nearly all do.
func Reserve() (port string, release func(), err error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return "", nil, fmt.Errorf("reserve a port: %w", err)
	}
	bound, err := bindShared(fd)
	if err != nil {
		syscall.Close(fd)
		return "", nil, fmt.Errorf("reserve a port: %w", err)
	}
	return strconv.Itoa(bound), sync.OnceFunc(func() { syscall.Close(fd) }), nil
}

// bindShared binds a socket to a free loopback port, which a listener can still use, and returns the port.
func bindShared(fd int) (int, error) {
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return 0, err
	}
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		return 0, err
	}
	address, err := syscall.Getsockname(fd)
	if err != nil {
		return 0, err
	}
	return address.(*syscall.SockaddrInet4).Port, nil
}
