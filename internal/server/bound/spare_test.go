package bound

import (
	"net"
	"testing"
)

// closeRecorder is a connection that records whether it was closed.
type closeRecorder struct {
	connFrom
	isClosed bool
}

func (c *closeRecorder) Close() error {
	c.isClosed = true
	return nil
}

// endlessListener always has another connection.
type endlessListener struct{ net.Listener }

func (endlessListener) Accept() (net.Conn, error) { return &closeRecorder{}, nil }

func TestSpareLendsOnlyWhatItsOwnerDoesNotNeed(t *testing.T) {
	s := NewSpare(4, 3)
	owner := s.Owner(endlessListener{})
	borrow := func(host string) *closeRecorder {
		conn := &closeRecorder{connFrom: connFrom{host: host}}
		if s.Borrow(conn) == nil {
			return nil
		}
		return conn
	}
	light, heavy, _ := borrow("10.0.0.1"), borrow("10.0.0.9"), borrow("10.0.0.9")
	if borrow("10.0.0.9") != nil {
		t.Error("lent a fourth descriptor, want at most 3")
	}
	first, _ := owner.Accept()
	if light.isClosed || heavy.isClosed {
		t.Error("closed a borrower while a descriptor was free")
	}
	owner.Accept()
	if light.isClosed || !heavy.isClosed {
		t.Errorf("closed: light = %v, heavy = %v; want only the oldest of the busiest address", light.isClosed, heavy.isClosed)
	}
	owner.Accept()
	owner.Accept()
	if lent := s.borrowers.CountBusy(); lent != 0 || borrow("10.0.0.2") != nil {
		t.Errorf("%d descriptors are lent, or a new borrower was admitted, although the owner uses all", lent)
	}
	first.Close()
	first.Close()
	if borrow("10.0.0.2") == nil || borrow("10.0.0.2") != nil {
		t.Error("want exactly one descriptor to lend after the owner has closed one")
	}
}
