package explore

import (
	"flag"
	"strconv"
	"testing"

	"pgregory.net/rapid"
)

// Check runs rapid.Check for each seed from Seeds, or only once if -rapid.seed is set.
func Check(t *testing.T, smallest int, property func(*rapid.T)) {
	t.Helper()
	if flag.Lookup("rapid.seed").Value.String() != "0" {
		rapid.Check(t, property)
		return
	}
	defer flag.Set("rapid.seed", "0")
	for seed := range Seeds(t, smallest) {
		flag.Set("rapid.seed", strconv.FormatUint(seed, 10))
		rapid.Check(t, property)
	}
}
