package main

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/distlock/distlock/internal/cli/bench"
)

// TestBenchTable checks that rows fit in 80 columns for any latency.
func TestBenchTable(t *testing.T) {
	for _, peer := range []string{"", "redis://localhost:6379"} {
		for us := int64(123456789); us > 0; us /= 10 {
			var out bytes.Buffer
			benchTable(&out, []bench.Result{{
				What: "pair of bare echoes, stream", Peer: peer, PerSecond: 1234567, OfEcho: 123.45, OfDistlock: 123.45,
				P50Micros: us, P99Micros: us, MaxMicros: us,
			}})
			for line := range strings.Lines(out.String()) {
				if n := utf8.RuneCountInString(line) - 1; n > 80 {
					t.Errorf("%d columns: %s", n, line)
				}
			}
		}
	}
}
