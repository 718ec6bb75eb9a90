package replica

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReturningMemberIsNoLongerUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		id := c.others(l)[0]
		cfg := c.stop(c.nodes[id])
		eventually(t, "a test fails", func() bool { return len(l.Unreachable()) > 0 })
		time.Sleep(8 * reachInterval) // ends just after a test
		if got := l.Unreachable(); len(got) != 1 || got[id] < 8*reachInterval {
			t.Fatalf("unreachable = %v, want %s for at least %s", got, id, 8*reachInterval)
		}
		c.start(cfg)
		acquire(t, l.Replica, 1)
		c.waitConverged(l)
		if got := l.Unreachable(); len(got) != 0 {
			t.Errorf("unreachable = %v after the member has caught up, want none", got)
		}
	})
}
