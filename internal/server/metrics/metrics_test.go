package metrics

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// TestRecordingDoesNotAllocate checks that the per-operation methods create no garbage.
func TestRecordingDoesNotAllocate(t *testing.T) {
	m := New(Config{Status: func() Status { return Status{} }})
	for what, record := range map[string]func(){
		"Granted":   func() { m.Granted(time.Second) },
		"Expired":   func() { m.Expired(time.Second) },
		"Lost":      func() { m.Lost(true, "expired") },
		"Turned":    func() { m.Turned(time.Millisecond) },
		"Committed": func() { m.Committed(3, time.Millisecond) },
		"Answered":  func() { m.Answered("/a.B/C", time.Millisecond, 3) },
		"Operated":  func() { m.Operated("acquire", 3) },
		"Refused":   func() { m.Refused("LOCK_HELD") },
	} {
		if n := testing.AllocsPerRun(100, record); n != 0 {
			t.Errorf("%s allocates %v times", what, n)
		}
	}
}

// TestLatencyHistogram checks that buckets are cumulative and include their upper bound, and that
// values above the highest bound are counted.
func TestLatencyHistogram(t *testing.T) {
	m := New(Config{Status: func() Status { return Status{} }})
	m.Answered("/a.B/C", 100*time.Microsecond, 2)
	m.Answered("/a.B/C", 101*time.Microsecond, 3)
	m.Answered("/a.B/C", time.Minute, 1)
	w := httptest.NewRecorder()
	m.Handler(false).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	for _, line := range []string{
		`distlock_call_seconds_bucket{method="a.B/C",le="0.0001"} 2`,
		`distlock_call_seconds_bucket{method="a.B/C",le="0.0003"} 5`,
		`distlock_call_seconds_bucket{method="a.B/C",le="3"} 5`,
		`distlock_call_seconds_bucket{method="a.B/C",le="+Inf"} 6`,
		`distlock_call_seconds_sum{method="a.B/C"} 60.000503`,
		`distlock_call_seconds_count{method="a.B/C"} 6`,
	} {
		if !strings.Contains(w.Body.String(), "\n"+line+"\n") {
			t.Errorf("no %s", line)
		}
	}
}

func BenchmarkTurned(b *testing.B) {
	m := New(Config{Status: func() Status { return Status{} }})
	for b.Loop() {
		m.Turned(time.Millisecond)
	}
}

func BenchmarkAnswered(b *testing.B) {
	m := New(Config{Status: func() Status { return Status{} }})
	for b.Loop() {
		m.Answered("/distlock.v1.LockService/Acquire", time.Millisecond, 1)
	}
}
