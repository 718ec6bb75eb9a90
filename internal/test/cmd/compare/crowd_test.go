package main

import (
	"context"
	"strings"
	"testing"
	"time"
)

func TestJoinPeriod(t *testing.T) {
	for n, want := range map[int]time.Duration{0: 0, 1: 3 * time.Second, 1500: 3 * time.Second, 1501: 6 * time.Second} {
		if got := joinPeriod(n, 500, 9*time.Second); got != want {
			t.Errorf("joinPeriod(%d) = %v, want %v", n, got, want)
		}
	}
}

// idleSession is a session that only reports its loss.
type idleSession struct {
	session
	ended chan struct{}
}

func (s idleSession) lost() <-chan struct{} { return s.ended }
func (idleSession) close(context.Context)   {}

func TestRemoveLost(t *testing.T) {
	live, ended := idleSession{}, idleSession{ended: make(chan struct{})}
	close(ended.ended)
	c := crowd{holders: []holder{{ended, "reported"}, {live, "kept"}, {live, "unlisted"}, {ended, "both"}}}
	c.JoinRate = joinsPerSecond
	var lost int
	err := c.RemoveLost(map[string]bool{"kept": true, "reported": true}, &lost)
	if lost != 3 || err != nil {
		t.Errorf("RemoveLost = %d, %v, want 3, nil", lost, err)
	}
	if len(c.holders) != 1 || c.holders[0].lock != "kept" {
		t.Errorf("holders = %v, want only kept", c.holders)
	}
}

func TestCrowdTable(t *testing.T) {
	r := crowdReport{Rows: []crowdRow{{System: "etcd", TLS: true, BytesPerClient: 51200, CPUsPerClient: 40e-6, Rounds: []crowdRound{
		{Lost: 1200, LongestGap: 3 * time.Second, Traffic: Traffic{Dials: 4, Probes: 1, Calls: 2}},
		{LongestGap: time.Second, Traffic: Traffic{Dials: 2, Calls: 1}},
	}}}}
	const want = "| etcd, TLS | 1,200 / 0 | 3.00 s | 3.0 | 2.0 | 50 KiB | 40 µs/s |\n"
	if got := r.table(); !strings.HasSuffix(got, want) {
		t.Errorf("table = %q, want the row %q", got, want)
	}
}
