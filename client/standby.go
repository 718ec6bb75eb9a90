package client

import (
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/connectivity"
)

const (
	// Fewer endpoints than this are not the members of a cluster that can fail over.
	minStandbyEndpoints = 3
	// In a cluster of three, one of the standbys is the next leader.
	maxStandbys = 2
	// A renewal that takes twice as long as the fastest, plus busyMargin, shows that the servers are busy.
	busyMargin                       = 50 * time.Millisecond
	minStandbyPause, maxStandbyPause = 2 * time.Second, 5 * time.Minute
)

// standbyLimit spaces out the dials for a standby connection.
type standbyLimit struct {
	next  time.Time
	pause time.Duration
}

// afterRenewal improves the client's connections, one handshake at a time, unless the servers are busy.
// That way thousands of holders reconnect only as fast as the servers can afford. It does not block.
func (cs *connections) afterRenewal(took time.Duration) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.renewed = true
	cs.sawSilence.Store(false)
	if int64(took) < cs.slowProbe.Load() { // the servers have recovered, and quick renewals cause no probe
		cs.slowProbe.Store(int64(took))
	}
	if cs.fastestRenewal == 0 || took < cs.fastestRenewal {
		cs.fastestRenewal = max(took, 1)
	}
	current := cs.conns[cs.current]
	if current == nil || took > 2*cs.fastestRenewal+busyMargin {
		cs.fastestRenewal += cs.fastestRenewal / 8 // the path may have become longer for good
		return
	}
	if d := current.detour.Load(); d != nil {
		if !d.dialLeader() {
			d.startSearch(func() {})
		}
		return
	}
	if len(cs.endpoints) >= minStandbyEndpoints {
		cs.addStandby()
	}
}

// preferStandby switches to a better connection that is already open. If the server has closed the current one,
// it has probably stopped, and if it is back, it is a follower.
func (cs *connections) preferStandby() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	current := cs.conns[cs.current]
	if current == nil {
		return
	}
	if d := current.detour.Load(); d != nil && d.switchToDialed() {
		return
	}
	if !current.isClosing() {
		return
	}
	if standbys := cs.standbys(); len(standbys) > 0 {
		cs.current = standbys[0]
	}
}

// addStandby connects to another member in advance. Otherwise all holders would need a handshake within one
// renewal interval after a failover. A member that was dead is dialed only if there is no standby at all. The
// caller must hold cs.mu.
func (cs *connections) addStandby() {
	have := len(cs.standbys())
	if have > 0 {
		cs.standby = standbyLimit{}
	}
	if have >= maxStandbys || time.Now().Before(cs.standby.next) {
		return
	}
	index, idle := cs.chooseStandby()
	if have > 0 && !idle {
		return
	}
	cs.standby.pause = min(max(2*cs.standby.pause, minStandbyPause), maxStandbyPause)
	cs.standby.next = time.Now().Add(jitter(cs.standby.pause))
	if c, err := cs.connect(index); err == nil {
		c.Connect()
	}
}

// chooseStandby returns a random other endpoint, if possible an idle one: neither connected nor found dead.
// The caller must hold cs.mu.
func (cs *connections) chooseStandby() (index int, idle bool) {
	for _, offset := range rand.Perm(len(cs.conns) - 1) {
		index = (cs.current + 1 + offset) % len(cs.conns)
		if c := cs.conns[index]; c == nil || c.GetState() == connectivity.Idle {
			return index, true
		}
	}
	return index, false
}

// standbys returns the usable endpoints after the current one. The caller must hold cs.mu.
func (cs *connections) standbys() (list []int) {
	for offset := 1; offset < len(cs.conns); offset++ {
		if index := (cs.current + offset) % len(cs.conns); cs.conns[index].isUsable() {
			list = append(list, index)
		}
	}
	return list
}
