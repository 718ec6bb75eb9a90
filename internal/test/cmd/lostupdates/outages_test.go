package main

import (
	"testing"
	"time"
)

func TestCheckCountsUpdatesDuringFaults(t *testing.T) {
	const start, end = 10 * time.Second, 10*time.Second + 3*leaseTTL
	written := func(at time.Duration) hold { return hold{Client: 3, Acquired: at, Finished: at + workTime, Added: "a"} }
	rejected := func(client int, at time.Duration) hold {
		return hold{Client: client, Acquired: at, Finished: at + workTime, Rejected: true}
	}
	type counts struct{ duringOutage, afterTTL, rejectedIsolated int }
	for _, c := range []struct {
		name   string
		kind   faultKind
		update hold
		want   counts
	}{
		{"begun before the outage", killServers, written(start - 1), counts{}},
		{"begun with the outage", killServers, written(start), counts{duringOutage: 1}},
		{"begun within the TTL", killServers, written(start + leaseTTL - 1), counts{duringOutage: 1}},
		{"begun after the TTL", killServers, written(start + leaseTTL), counts{duringOutage: 1, afterTTL: 1}},
		{"finished after the restart", killServers, written(end - 1), counts{}},
		{"rejected during an outage", killServers, rejected(3, start+leaseTTL), counts{}},
		{"written while isolated", isolateHolder, written(start + leaseTTL), counts{}},
		{"rejected while isolated", isolateHolder, rejected(3, start+leaseTTL), counts{rejectedIsolated: 1}},
		{"rejected while another client is isolated", isolateHolder, rejected(4, start+leaseTTL), counts{}},
		{"rejected after the isolation", isolateHolder, rejected(3, end), counts{}},
	} {
		r := check([]hold{c.update}, []injection{{c.kind, start, end, []int{3}}}, []string{"a"})
		got := counts{r.DuringOutage, r.AfterTTL, r.RejectedIsolated}
		if got != c.want {
			t.Errorf("%s: counts = %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestOutageViolation(t *testing.T) {
	for _, c := range []struct {
		result result
		want   bool
	}{
		{result{System: "distlock", Workload: pastDeadline, DuringOutage: 2, AfterTTL: 1, RejectedIsolated: 1}, false},
		{result{System: "distlock", Workload: pastDeadline, DuringOutage: 2, AfterTTL: 1, RejectedIsolated: 1, Lost: 1}, true},
		{result{System: "distlock", Workload: pastDeadline, DuringOutage: 2, AfterTTL: 1, Rejected: 1}, true},
		{result{System: "distlock", Workload: pastDeadline, DuringOutage: 2, RejectedIsolated: 1}, true},
		{result{System: "distlock", Workload: untilDeadline, DuringOutage: 2}, false},
		{result{System: "distlock", Workload: untilDeadline, DuringOutage: 2, AfterTTL: 1}, true},
		{result{System: "etcd", Workload: untilDeadline, DuringOutage: 2, AfterTTL: 1}, false},
		{result{System: "etcd", Workload: untilDeadline}, true},
	} {
		err := c.result.outageViolation()
		if (err != nil) != c.want {
			t.Errorf("outageViolation of %+v = %v, want an error: %t", c.result, err, c.want)
		}
	}
}
