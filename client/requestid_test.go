package client

import (
	"math"
	"testing"
)

func TestRequestIDsDependOnlyOnTheKernel(t *testing.T) {
	original := kernelRandom
	defer func() { kernelRandom = original }()
	for _, c := range []struct{ random, id, shared uint64 }{{0, 1, 1 << 62}, {40, 20, 1<<62 + 10}, {math.MaxUint64, math.MaxInt64, math.MaxInt64}} {
		kernelRandom = func() uint64 { return c.random }
		if id, shared := requestID(), sharedLeaseRequestID(); id != c.id || shared != c.shared {
			t.Errorf("IDs for the random number %d = %d and %d, want %d and %d", c.random, id, shared, c.id, c.shared)
		}
	}
}
