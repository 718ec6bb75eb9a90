package main

import (
	"testing"
	"time"
)

func TestSummarize(t *testing.T) {
	const ms = time.Millisecond
	// slowUntil returns the latency of an attempt in a fault that delays or fails attempts until the given time.
	slowUntil := func(end, latency time.Duration) func(time.Duration) time.Duration {
		return func(at time.Duration) time.Duration {
			if at < end {
				return latency
			}
			return 2 * ms
		}
	}
	for name, c := range map[string]struct {
		latency func(at time.Duration) time.Duration
		want    outcome
	}{
		"no effect":     {slowUntil(0, 0), outcome{LongestGap: 20 * ms, P50: 2 * ms}},
		"slow at first": {slowUntil(4*time.Second, 400*ms), outcome{LongestGap: 400 * ms, P50: 2 * ms, Recovery: 4 * time.Second}},
		"long outage":   {slowUntil(12*time.Second, never), outcome{LongestGap: 12002 * ms, P50: never, Recovery: 12 * time.Second}},
		"no grants":     {slowUntil(time.Hour, never), outcome{LongestGap: 20 * time.Second, P50: never, Recovery: never}},
	} {
		start := time.Now()
		healthy := []attempt{{start.Add(-time.Second), 2 * ms}}
		all := healthy
		for at := time.Duration(0); at < 20*time.Second; at += grantInterval {
			all = append(all, attempt{start.Add(at), c.latency(at)})
		}
		c.want.HealthyP50 = 2 * ms
		if got := summarize(healthy, all, start, start.Add(20*time.Second)); got != c.want {
			t.Errorf("%s: outcome = %+v, want %+v", name, got, c.want)
		}
	}
}
