package lease

import (
	"cmp"
	"sync"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// deadlines are times that one goroutine changes and many read.
type deadlines struct {
	mu sync.Mutex
	at map[uint64]time.Duration
}

func (d *deadlines) set(id uint64, at time.Duration) {
	d.mu.Lock()
	d.at[id] = at
	d.mu.Unlock()
}

func (d *deadlines) remove(id uint64) {
	d.mu.Lock()
	delete(d.at, id)
	d.mu.Unlock()
}

func (d *deadlines) reset() {
	d.mu.Lock()
	d.at = make(map[uint64]time.Duration)
	d.mu.Unlock()
}

// remaining is the time left of the longest of some lock-delays, as last recorded if
// this node does not lead.
func (m *Manager) remaining(list []machine.Delay) time.Duration {
	if len(list) == 0 {
		return 0
	}
	now := m.now()
	m.delays.mu.Lock()
	defer m.delays.mu.Unlock()
	var longest time.Duration
	for _, d := range list {
		left := time.Duration(cmp.Or(d.Left, d.Duration))
		if at, ok := m.delays.at[d.ID]; ok {
			left = at - now
		}
		longest = max(longest, left)
	}
	return longest
}

// explain adds the remaining lock-delays to the obstacles of a request.
func (m *Manager) explain(list []machine.Obstacle) (e Explanation) {
	for _, o := range list {
		e.Obstacles = append(e.Obstacles, Obstacle{DelayRemaining: m.blockedFor(o.Delays, &o.Grace), Obstacle: o, RecallRemaining: m.recallsLeft(o.Holders)})
	}
	return e
}

// graceID is the id of the grace period among the deadlines; no revision is 0.
const graceID = 0

// graceLeft is how much is left of the grace period, given what the log has.
func (m *Manager) graceLeft(recorded machine.Duration) time.Duration {
	if recorded == 0 {
		return 0
	}
	m.delays.mu.Lock()
	defer m.delays.mu.Unlock()
	if end, ok := m.delays.at[graceID]; ok { // this node leads
		return max(end-m.now(), 1)
	}
	return time.Duration(recorded)
}

// blockedFor is how long a lock is not granted although nobody holds it. Where a lock-delay
// lasts longer than the grace period, that one is not the reason, and becomes 0.
func (m *Manager) blockedFor(by []machine.Delay, grace *machine.Duration) time.Duration {
	delay, left := m.remaining(by), m.graceLeft(*grace)
	if delay > left {
		*grace = 0
	}
	return max(delay, left)
}

// recallsLeft is the time left of the recalled ones of some holders, by token, as last
// recorded if this node does not lead.
func (m *Manager) recallsLeft(list []machine.Holder) (left map[fence.Token]time.Duration) {
	for i := range list {
		r := list[i].Recall
		if r == nil {
			continue
		}
		m.delays.mu.Lock()
		at, ok := m.delays.at[r.ID]
		m.delays.mu.Unlock()
		if left == nil {
			left = make(map[fence.Token]time.Duration)
		}
		left[list[i].Token] = time.Duration(cmp.Or(r.Left, r.Within))
		if ok {
			left[list[i].Token] = max(at-m.now(), 0)
		}
	}
	return left
}

// withTimes adds the remaining times to a lock. A node that does not lead has them as they
// were last recorded, which is too long, but never 0 while the lock is delayed.
func (m *Manager) withTimes(k machine.Lock) LockInfo {
	return LockInfo{DelayRemaining: m.blockedFor(k.Delays, &k.Grace), Lock: k, RecallRemaining: m.recallsLeft(k.Holders)}
}
