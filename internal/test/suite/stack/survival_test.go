package stack

import (
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

// incident is a simulated fault. Its faults begin together. Its TTLs include no margin, unlike the measured ones in docs/concepts.md.
type incident struct {
	name             string
	members          int
	leader, follower kind          // "" for none
	forgets          bool          // the clients' connections
	oneName          bool          // the clients know all members by one name
	unary            bool          // the clients do not use the stream
	syncTime         time.Duration // of all disks; 0 for fast ones
	ttl, runTTL      float64       // the shortest that survive, in seconds, in a program and under distlock run
}

var incidents = []incident{
	{name: "leader killed", members: 3, leader: killed, ttl: 3, runTTL: 3},
	{name: "leader frozen", members: 3, leader: paused, ttl: 3, runTTL: 5},
	{name: "leader cut off from the members", members: 3, leader: partition, ttl: 3, runTTL: 5},
	{name: "leader and follower cut off", members: 5, follower: partition, leader: partition, ttl: 5, runTTL: 10},
	{name: "leader and follower cut off, unary calls", members: 5, follower: partition, leader: partition, unary: true, ttl: 5, runTTL: 10},
	{name: "follower frozen, leader killed", members: 5, follower: paused, leader: killed, ttl: 3, runTTL: 3},
	{name: "follower and leader frozen", members: 5, follower: paused, leader: paused, ttl: 3, runTTL: 5},
	{name: "connections forgotten", members: 3, forgets: true, ttl: 3, runTTL: 3},
	{name: "follower frozen, connections forgotten", members: 3, follower: paused, forgets: true, ttl: 3, runTTL: 3},
	{name: "rolling restart", members: 3, leader: stopped, ttl: 3, runTTL: 3},
	{name: "one name, leader loses power", members: 3, leader: powerCut, oneName: true, ttl: 3, runTTL: 5},
	{name: "slow disks, leader loses power", members: 3, leader: powerCut, syncTime: slowSync, ttl: 10, runTTL: 30},
}

// fail begins a fault that does not end.
func (w *world) fail(k kind, hosts ...string) {
	for _, host := range hosts {
		w.begin(fault{kind: k, host: host, until: hangs})
	}
}

// cut separates two groups of hosts for good.
func (w *world) cut(these, those []string) {
	f := fault{kind: partition, until: hangs}
	for _, a := range these {
		for _, b := range those {
			f.cuts = append(f.cuts, link{a, b}, link{b, a})
		}
	}
	w.begin(f)
}

func (w *world) strike(row incident) {
	leader, followers := w.current().leader, w.followers()
	minority := []string{leader}
	if row.follower == partition { // it stays with the leader
		minority, followers = append(minority, followers[0]), followers[1:]
	} else if row.follower != "" {
		w.fail(row.follower, followers[0])
	}
	for _, m := range w.members {
		w.begin(fault{kind: slowDisk, until: hangs, syncs: map[string]time.Duration{m.name: row.syncTime}})
	}
	w.reconcile()
	if row.forgets {
		w.fail(forgotten, w.clientHosts...)
	}
	switch row.leader {
	case "":
	case partition:
		w.cut(minority, followers)
	case stopped:
		for _, member := range append([]string{leader}, followers...) {
			w.begin(fault{kind: stopped, host: member, until: w.now() + time.Second})
			w.advance(3 * time.Second)
		}
	default:
		w.fail(row.leader, leader)
	}
}

var survivalTTLs = []time.Duration{3 * time.Second, 5 * time.Second, 10 * time.Second, 30 * time.Second}

// gaps records, by TTL, the longest time from the sending of an acknowledged renewal to the next acknowledgment.
type gaps struct {
	mu      sync.Mutex
	longest map[time.Duration]time.Duration
}

func (g *gaps) record(ttl, gap time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.longest[ttl] = max(g.longest[ttl], gap)
}

func (g *gaps) get(ttl time.Duration) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.longest[ttl]
}

// holdFrom acquires a lock at the given time, and records its gaps until the workload ends.
func (w *world) holdFrom(start time.Duration, u user, ttl time.Duration, g *gaps) {
	sleep(w.ctx, start-w.now())
	sent := w.now()
	lock, err := u.Acquire(w.ctx, u.host, client.TTL(ttl), client.OnRenew(func(deadline time.Time) {
		g.record(ttl, w.now()-sent)
		sent = deadline.Sub(w.began) - ttl*5/6
	}))
	if err == nil {
		select {
		case <-lock.Done():
		case <-w.ctx.Done():
			return
		}
	}
	g.record(ttl, hangs)
}

func (w *world) newHolder(host string, oneName bool) user {
	w.clientHosts = append(w.clientHosts, host)
	if oneName {
		return w.connectTo(host, clusterName)
	}
	return w.connect(host, pick(w.rand, w.members...))
}

func (w *world) followers() (names []string) {
	for _, m := range w.members {
		if m.name != w.current().leader {
			names = append(names, m.name)
		}
	}
	return names
}

// TestFrozenLeaderExpiresNoLease shows the leader's lease manager a freeze, after which it still leads.
func TestFrozenLeaderExpiresNoLease(t *testing.T) {
	playScript(t, 3, func(w *world, leader string, _ []string) {
		w.wantRenewalsOnTime(w.connectInOrder(leader), func() { w.member(leader).process.clock.frozenFor.Store(int64(time.Minute)) })
	})
}
