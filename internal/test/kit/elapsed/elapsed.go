// Package elapsed asserts how long code takes in a synctest bubble. Waiting costs no real time
// there, so a test that checks only the result also passes if the code first waits for an hour.
package elapsed

import (
	"testing"
	"time"
)

// AtMost calls f, and fails the test if that takes longer than limit. A limit of 0 means that f
// must not wait for any timer. Call it only in a bubble, where the result is exact.
func AtMost(t testing.TB, limit time.Duration, what string, f func()) {
	t.Helper()
	began := time.Now()
	f()
	if took := time.Since(began); took > limit {
		t.Errorf("%s took %v, want at most %v", what, took, limit)
	}
}
