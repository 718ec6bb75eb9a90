package client

import (
	"testing"
	"testing/cryptotest"
)

func TestClonedGeneratorYieldsDifferentRequestIDs(t *testing.T) {
	cloneID := func() uint64 {
		cryptotest.SetGlobalRandom(t, 1)
		return requestID()
	}
	if first, second := cloneID(), cloneID(); first == second {
		t.Errorf("both clones have the request ID %d, want different ones", first)
	}
}
