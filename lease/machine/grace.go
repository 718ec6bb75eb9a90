package machine

import "github.com/tidwall/btree"

// After a restore, clients of the old cluster may still hold locks that this
// history does not know. So it begins with a grace period in which it grants
// nothing: as long as the longest TTL that the old history is known to have
// granted. The manager counts the time, and records by Grace what is left.

// DefaultGrace is the grace period when no TTL is known: the clients' default TTL.
const DefaultGrace Duration = 30e9

// grace is the state of the grace period, and what its length will be after the
// next restore.
type grace struct {
	left  Duration                     // 0: it is over
	freed *btree.Map[string, struct{}] // locks that may be granted all the same

	// The longest TTL granted lately: since the last rotation, and between the two
	// before it. A lease may outlive both, so the live ones count too.
	recent, earlier Duration
	forgets         uint64 // since the last rotation
}

// forgetsKept is after how many Forgets the longest TTL granted before is
// forgotten: the manager proposes one every 30 s at most, so after a day or more.
const forgetsKept = 24 * 60 * 2

// Grace returns how much is left of the grace period, as last recorded; 0 when it
// is over.
func (m *state) Grace() Duration { return m.grace.left }

// graceOf returns for how long, as last recorded, the grace period keeps a lock from
// being granted; 0 when it does not.
func (m *state) graceOf(name string) Duration {
	if m.grace.left == 0 {
		return 0
	}
	if _, freed := m.grace.freed.Get(name); freed {
		return 0
	}
	return m.grace.left
}

// LongestTTL returns the longest TTL of the live leases and of those granted
// lately; 0 when there were none.
func (m *state) LongestTTL() Duration {
	longest := max(m.grace.recent, m.grace.earlier)
	for _, l := range m.eachLease {
		longest = max(longest, l.ttl())
	}
	return longest
}

// HeldFor returns a lock that is held by a lease of its own with a TTL; "" for none.
func (m *state) HeldFor(ttl Duration) (lock string) {
	for _, l := range m.eachLease {
		if l.ttl() == ttl && l.own() && l.acq.token != 0 {
			return l.acq.names()[0]
		}
	}
	return ""
}

// noteTTL notes the TTL of a new lease.
func (m *Machine) noteTTL(ttl Duration) {
	if m.level.recordsTTLs() {
		m.grace.recent = max(m.grace.recent, ttl)
	}
}

// rotateTTLs is called at each Forget.
func (m *Machine) rotateTTLs() {
	if !m.level.recordsTTLs() {
		return
	}
	if m.grace.forgets++; m.grace.forgets == forgetsKept {
		m.grace.earlier, m.grace.recent, m.grace.forgets = m.grace.recent, 0, 0
	}
}

// BeginGrace begins a grace period, and raises the machine to the newest level:
// older builds would ignore it. With 0 there is none. Only the owning goroutine
// may call it, before NewHistory.
func (m *Machine) BeginGrace(d Duration) {
	m.grace.left, m.grace.freed = d, &btree.Map[string, struct{}]{}
	if d > 0 {
		m.Raise(NewestLevel)
		m.grace.recent = max(m.grace.recent, d) // for another restore meanwhile
	}
}

// passGrace records how much is left of the grace period. It only becomes shorter,
// so it does not matter which leader counted.
func (m *Machine) passGrace(c *Grace) Result {
	if m.grace.left <= c.Left {
		return Result{}
	}
	if m.grace.left = max(c.Left, 0); m.grace.left > 0 {
		return Result{}
	}
	m.grace.freed = &btree.Map[string, struct{}]{}
	m.queues.Scan(func(p place) bool {
		if n := len(m.dirty); n == 0 || m.dirty[n-1] != p.key {
			m.dirty = append(m.dirty, p.key)
		}
		return true
	})
	m.settle()
	return Result{}
}

// free lets a lock that nobody holds be granted before the grace period is over.
func (m *Machine) free(name string) Result {
	m.broke = true // perhaps a hold of the old history
	m.grace.freed.Set(name, struct{}{})
	m.dirty = append(m.dirty, name)
	m.settle()
	return Result{}
}
