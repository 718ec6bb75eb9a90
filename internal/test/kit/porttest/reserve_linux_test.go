package porttest

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

// TestReservationOutlastsItsServer checks that a server can use a reserved port repeatedly, and that
// in between, the port refuses connections and stays taken.
func TestReservationOutlastsItsServer(t *testing.T) {
	port, release, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	address, err := net.ResolveTCPAddr("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		server, err := net.ListenTCP("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		server.Close()
		if _, err := net.DialTCP("tcp", nil, address); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("connecting to the port: got %v, want a refusal", err)
		}
		if _, err := net.DialTCP("tcp", address, address); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("connecting from the port: got %v, want it to be in use", err)
		}
	}
}
