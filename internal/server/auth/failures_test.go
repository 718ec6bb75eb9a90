package auth

import (
	"testing"
	"time"
)

func TestOnlySustainedFailuresAreReported(t *testing.T) {
	for name, c := range map[string]struct {
		runs, calls  int
		every, quiet time.Duration
		want         uint64
	}{
		"a typo":                 {runs: 1, calls: 6},
		"a typo, repeated twice": {runs: 3, calls: 6, every: time.Minute},
		"a typo every day":       {runs: 30, calls: 6, every: 24 * time.Hour},
		"a busy service":         {runs: 20, calls: 1, every: time.Second, want: 20},
		"an hourly job":          {runs: 5, calls: 1, every: time.Hour, quiet: time.Hour, want: 5},
		"a corrected service":    {runs: 900, calls: 1, every: time.Second, quiet: failureGap + 1},
	} {
		var failures Failures
		now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
		for range c.runs {
			now = now.Add(c.every)
			for range c.calls {
				failures.Add(Failure{At: now, Reason: TokenUnknown})
			}
		}
		var got uint64
		for _, s := range failures.Sustained(now.Add(c.quiet)) {
			got += s.Count
		}
		if got != c.want {
			t.Errorf("%s: reported failures = %d, want %d", name, got, c.want)
		}
	}
}
