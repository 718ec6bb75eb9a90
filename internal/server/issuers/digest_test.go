package issuers

import (
	"bytes"
	"testing"
)

func TestDigestCoversWhatIsAccepted(t *testing.T) {
	digest := func(audience string, o origin, keys byte) []byte {
		source, s := &keySource{origin: o}, New(Config{})
		source.keys.Store(&keySet{hash: [32]byte{keys}})
		s.current.Store(&trusted{issuers: []*issuer{{name: "k8s", audience: audience, source: source}}})
		return s.Digest()
	}
	discovery, file := origin{url: "https://a"}, origin{url: "https://a", keysFile: "keys.json"}
	for name, c := range map[string]struct {
		a, b  []byte
		equal bool
	}{
		"other discovered keys": {digest("x", discovery, 1), digest("x", discovery, 2), true},
		"another path":          {digest("x", file, 1), digest("x", origin{url: "https://a", keysFile: "other.json"}, 1), true},
		"other keys in a file":  {digest("x", file, 1), digest("x", file, 2), false},
		"another audience":      {digest("x", discovery, 1), digest("y", discovery, 1), false},
	} {
		if got := bytes.Equal(c.a, c.b); got != c.equal {
			t.Errorf("%s: digests are equal = %t, want %t", name, got, c.equal)
		}
	}
}
