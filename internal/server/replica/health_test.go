package replica

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestLeaderTracksFollowers checks that the leader knows which followers respond and how far
// they lag, without querying them.
func TestLeaderTracksFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		followed := func(id string) (f Followed) {
			for _, f = range l.Followed() {
				if f.ID == id {
					return f
				}
			}
			t.Fatalf("%s is not among %+v", id, l.Followed())
			return f
		}
		ids := c.others(l)
		gone, there := ids[0], ids[1]
		for _, id := range append(ids, l.nodeID) {
			eventually(t, id+" has everything", func() bool { return followed(id) == Followed{ID: id, Answers: true} })
		}
		c.net.set(true, bothDirections(gone, l.nodeID, there)...)
		for i := range 10 {
			acquire(t, l.Replica, i+1)
		}
		eventually(t, gone+" is known to lag", func() bool { f := followed(gone); return !f.Answers && f.Lag >= 10 })
		eventually(t, there+" has everything", func() bool { return followed(there) == Followed{ID: there, Answers: true} })
		if list := c.nodes[there].Followed(); list != nil {
			t.Errorf("a follower knows of %+v", list)
		}
		if l.Term() == 0 || c.nodes[there].Term() != l.Term() {
			t.Errorf("the terms are %d and %d", l.Term(), c.nodes[there].Term())
		}
		c.net.set(false, bothDirections(gone, l.nodeID, there)...)
		eventually(t, gone+" is back", func() bool { return followed(gone) == Followed{ID: gone, Answers: true} })
	})
}

// TestLeaderIsNamedBeforeItServes checks that a client cannot get a lock and then a status without a leader.
func TestLeaderIsNamedBeforeItServes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, err := tryOpen(Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		time.Sleep(time.Minute) // the node is elected, but nobody receives its notification
		if list, name, _ := r.Members(t.Context()); name == "" || !list[0].Leader {
			t.Errorf("leader = %q among %+v, want this node", name, list)
		}
		if r.leader.get().serving {
			t.Error("calls are routed to the node before its manager is notified")
		}
		waitLeader(t, r)
	})
}

func TestDirectorySizes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, Config{Dir: t.TempDir(), SnapshotEntries: 50, SnapshotInterval: 10 * time.Millisecond})
		defer r.Close()
		if s := r.Sizes(); s.Log == 0 || s.Behind == 0 || !s.SnapshotAt.IsZero() || s.Snapshots != 0 {
			t.Errorf("without a snapshot: %+v", s)
		}
		for i := range 60 {
			acquire(t, r, i)
		}
		eventually(t, "there is a snapshot", func() bool { return !r.Sizes().SnapshotAt.IsZero() })
		acquire(t, r, 60)
		eventually(t, "the snapshot is behind", func() bool { return r.Sizes().Behind > 0 }) // raft counts an entry after responding
		if s := r.Sizes(); s.Snapshots == 0 || s.Behind > 60 || time.Since(s.SnapshotAt) > time.Minute {
			t.Errorf("with a snapshot: %+v", s)
		}
	})
}
