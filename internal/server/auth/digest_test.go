package auth

import (
	"encoding/hex"
	"strings"
	"testing"
)

// TestTokenDigestIsStable pins the digest, because members of different builds compare it.
func TestTokenDigestIsStable(t *testing.T) {
	list, err := ParseTokens([]byte("# a comment\nci " + strings.Repeat("00", 32) + " expires 2027-01-31T13:00:00+01:00\n"))
	const want = "b3b7ccee08bf10f47635768602f4031fa9bed7160c50dff5eff6861a291185f6"
	if got := hex.EncodeToString(digestTokens(list)); got != want || err != nil {
		t.Errorf("digest = %s, %v, want %s", got, err, want)
	}
}
