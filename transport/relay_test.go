package transport

import "testing"

func TestRelayedStreamsShareNoLimits(t *testing.T) {
	for _, isPeer := range []bool{false, true} {
		c := &conn{peer: isPeer}
		firstLimit, firstShare, _ := c.beginStream()
		secondLimit, secondShare, _ := c.beginStream()
		if (firstLimit == secondLimit) != isPeer || (firstShare != secondShare) != isPeer {
			t.Errorf("peer = %v: limits %d and %d, shares %p and %p; want separate ones only for a peer", isPeer, firstLimit, secondLimit, firstShare, secondShare)
		}
	}
}
