//go:build unix

package conformance

import (
	"net"
	"sync"
	"time"
)

// traffic measures the load that a client puts on all members, including what they reject.
type traffic struct {
	mu     sync.Mutex
	dead   [maxMembers]bool // by member
	since  time.Time
	counts trafficCounts
}

type trafficCounts struct{ attempts, renewals, dials, deadDials int }

// reset starts a new measurement.
func (t *traffic) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since, t.counts = time.Now(), trafficCounts{}
}

// rates returns the counts per second since reset. Unlike a count, a rate does not grow if a
// slow machine stretches the measurement.
func (t *traffic) rates() answer {
	t.mu.Lock()
	defer t.mu.Unlock()
	rate := func(count int) float64 { return float64(count) / time.Since(t.since).Seconds() }
	c := t.counts
	return answer{"attempts": rate(c.attempts), "renewals": rate(c.renewals), "dials": rate(c.dials), "dead_dials": rate(c.deadDials)}
}

// request counts an operation.
func (t *traffic) request(kind string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch kind {
	case "acquire":
		t.counts.attempts++
	case "keep_alive":
		t.counts.renewals++
	}
}

// kill makes a member close every new connection.
func (t *traffic) kill(member int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dead[member] = true
}

// dial counts a connection, and reports whether the member accepts it.
func (t *traffic) dial(member int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.dials++
	if t.dead[member] {
		t.counts.deadDials++
	}
	return !t.dead[member]
}

// memberListener counts a member's connections. It also sees those that "cut" rejects, because the
// faulty network connects to the member first.
type memberListener struct {
	net.Listener
	member  int
	traffic *traffic
}

// Accept implements net.Listener.
func (l memberListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil || l.traffic.dial(l.member) {
			return conn, err
		}
		conn.Close()
	}
}
