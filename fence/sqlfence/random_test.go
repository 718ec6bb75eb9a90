package sqlfence

import (
	"testing"
	"testing/cryptotest"
)

// TestNumbersDependOnlyOnTheOperatingSystem replaces the system's generator with one that repeats itself.
func TestNumbersDependOnlyOnTheOperatingSystem(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	first := randomNumber()
	cryptotest.SetGlobalRandom(t, 1)
	if second := randomNumber(); second != first {
		t.Errorf("second number = %d, want %d", second, first)
	}
}
