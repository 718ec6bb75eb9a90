package bound

import (
	"net"
	"testing"
)

// connFrom is a connection from a given address.
type connFrom struct {
	net.Conn
	host string
}

func (f connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(f.host), Port: 4711} }

func TestListenerEvictsBusiestAddress(t *testing.T) {
	s := NewVisits(4)
	var flood []*Visit
	for range 3 {
		v, out := s.Enter(connFrom{host: "10.0.0.9"})
		if out != nil {
			t.Fatal("evicted a connection below the limit")
		}
		flood = append(flood, v)
	}
	member, _ := s.Enter(connFrom{host: "10.0.0.1"})
	for range 10 {
		v, out := s.Enter(connFrom{host: "10.0.0.9"})
		if out != flood[0] {
			t.Fatalf("closed %v, not the oldest connection of the address with the most", out)
		}
		flood = append(flood[1:], v)
	}
	if _, out := s.Enter(connFrom{host: "10.0.0.2"}); out != flood[0] {
		t.Fatalf("closed %v", out)
	}
	member.Leave()
	member.Leave()
	flood[0].Leave() // it was closed already
	if s.count != 3 {
		t.Errorf("%d connections are counted", s.count)
	}
	if _, out := s.Enter(connFrom{host: "10.0.0.3"}); out != nil || s.count != 4 {
		t.Errorf("closed %v, %d connections are counted", out, s.count)
	}
}

// TestBusyConnectionIsKept checks that a busy connection is not evicted if its address has an idle
// one, or if the new connection's address has as many connections.
func TestBusyConnectionIsKept(t *testing.T) {
	s := NewVisits(4)
	enter := func(host string) (in, out *Visit) { return s.Enter(connFrom{host: host}) }
	var greedy []*Visit
	for range 4 {
		v, _ := enter("10.0.0.9")
		v.Busy(true)
		greedy = append(greedy, v)
	}
	if n := s.CountBusy(); n != 4 {
		t.Errorf("%d are busy", n)
	}
	if in, out := enter("10.0.0.9"); in != nil || out != nil {
		t.Errorf("%v evicted %v from the same address", in, out)
	}
	greedy[2].Busy(false)
	greedy[1].Busy(false)
	if in, out := enter("10.0.0.9"); in == nil || out != greedy[2] {
		t.Errorf("%v evicted %v, want the longest-idle connection", in, out)
	} else {
		in.Busy(true)
	}
	greedy[1].Used(func() bool { return true })
	if in, out := enter("10.0.0.9"); in != nil || out != nil {
		t.Errorf("%v evicted %v, which is in use", in, out)
	}
	greedy[1].Busy(true)
	greedy[2].Busy(true) // it has left
	first, out := enter("10.0.0.1")
	if first == nil || out != greedy[0] {
		t.Fatalf("%v evicted %v, want the busiest address's oldest connection", first, out)
	}
	first.Busy(true)
	second, out := enter("10.0.0.1")
	if second == nil || out != greedy[3] {
		t.Fatalf("%v evicted %v", second, out)
	}
	second.Busy(true)
	if in, out := enter("10.0.0.1"); in != nil || out != nil {
		t.Errorf("%v evicted %v, although both addresses have equally many", in, out)
	}
}

// TestPrefixOf checks which clients count as one address.
func TestPrefixOf(t *testing.T) {
	for ip, want := range map[string]string{
		"192.0.2.1": "192.0.2.1/32", "::ffff:192.0.2.1": "192.0.2.1/32", "2001:db8::1:2:3:4": "2001:db8::/64",
	} {
		if got := PrefixOf(&net.TCPAddr{IP: net.ParseIP(ip), Port: 1, Zone: ""}); got.String() != want {
			t.Errorf("%s: %v, not %s", ip, got, want)
		}
	}
	if got := PrefixOf(&net.UnixAddr{}); got.IsValid() {
		t.Errorf("%v", got)
	}
}

func TestIdleConnectionOfAnyAddressIsEvicted(t *testing.T) {
	s := NewVisits(3)
	for range 2 {
		v, _ := s.Enter(connFrom{host: "10.0.0.1"})
		v.Busy(true)
	}
	idle, _ := s.Enter(connFrom{host: "10.0.0.2"})
	if in, out := s.Enter(connFrom{host: "10.0.0.1"}); in == nil || out != idle {
		t.Errorf("%v evicted %v, want the idle connection", in, out)
	}
}

// TestWaitsAreSharedFairly checks that a connection's waits count once, and that one address cannot
// keep the others from waiting.
func TestWaitsAreSharedFairly(t *testing.T) {
	all, waiting := NewVisits(4), NewVisits(2)
	accept := func(host string) *visitConn {
		pipe, _ := net.Pipe()
		conn := connFrom{pipe, host}
		return &visitConn{Conn: conn, visit: all.admit(conn, true), waiting: waiting}
	}
	first := accept("10.0.0.9")
	for i, try := range []struct {
		conn     *visitConn
		admitted bool
	}{{first, true}, {accept("10.0.0.9"), true}, {first, true}, {accept("10.0.0.9"), false}, {accept("10.0.0.1"), true}} {
		if end, _ := try.conn.BeginWait(); (end != nil) != try.admitted {
			t.Errorf("wait %d admitted = %v, want %v", i, end != nil, try.admitted)
		}
	}
	if first.visit.elem != nil {
		t.Error("the busiest address's oldest connection is still open")
	}
}
