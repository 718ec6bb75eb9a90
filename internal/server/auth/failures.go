package auth

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// CertificateRejected is the reason of a Failure in the TLS handshake, where the certificate was missing or invalid.
const CertificateRejected = "CERTIFICATE_REJECTED"

const (
	// failureGap is the pause that ends a series of failures. It covers an hourly job.
	failureGap = time.Hour + 5*time.Minute
	// A series is sustained once it reaches either threshold. One mistyped command stays below both, although it makes several calls.
	sustainedCount   = 20
	sustainedMinutes = 5
)

// Failure is a failed attempt to authenticate.
type Failure struct {
	At     time.Time
	Reason string // that of an AuthError, or CertificateRejected
	From   string // the client's address
}

// FailureSeries counts failures that have the same reason.
type FailureSeries struct {
	Count   uint64
	Since   time.Time
	Last    Failure
	minutes int // how many different minutes had a failure
}

// Failures detects sustained failures to authenticate. It counts by reason alone, because a rejected token has no principal,
// and a job may have a new address on each run. The zero value is ready, and safe for concurrent use.
type Failures struct {
	mu       sync.Mutex
	byReason map[string]FailureSeries
}

// Add counts a failure.
func (t *Failures) Add(f Failure) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byReason == nil {
		t.byReason = make(map[string]FailureSeries)
	}
	s := t.byReason[f.Reason]
	if s.hasEnded(f.At) {
		s = FailureSeries{Since: f.At}
	}
	if f.At.Truncate(time.Minute).After(s.Last.At) {
		s.minutes++
	}
	s.Count++
	s.Last = f
	t.byReason[f.Reason] = s
}

// Sustained returns the series that are sustained and have not ended, sorted by reason.
func (t *Failures) Sustained(now time.Time) (list []FailureSeries) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, reason := range slices.Sorted(maps.Keys(t.byReason)) {
		s := t.byReason[reason]
		isSustained := s.Count >= sustainedCount || s.minutes >= sustainedMinutes
		if isSustained && !s.hasEnded(now) {
			list = append(list, s)
		}
	}
	return list
}

func (s FailureSeries) hasEnded(now time.Time) bool { return now.Sub(s.Last.At) > failureGap }
