package auth

import (
	"crypto/sha256"
	"fmt"
	"slices"
)

// DigestSet returns a hash of items that ignores their order and any repetition, or nil if there are
// none. Members of different builds compare such digests, so neither the encoding nor the items may change.
func DigestSet(items []string) []byte {
	if len(items) == 0 {
		return nil
	}
	sum := sha256.New()
	for _, item := range slices.Compact(slices.Sorted(slices.Values(items))) {
		fmt.Fprintf(sum, "%d:%s", len(item), item)
	}
	return sum.Sum(nil)
}
