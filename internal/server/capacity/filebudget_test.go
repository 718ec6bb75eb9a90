package capacity

import (
	"testing"
)

func TestSplitFileLimit(t *testing.T) {
	for limit, want := range map[int]FileBudget{
		64:      {8, 8, 4, 0},
		128:     {72, 12, 4, 0},
		1024:    {683, 102, 32, 0},
		4096:    {3072, 256, 64, 0},
		1 << 20: {1<<20 - 1024, 256, 64, 0},
	} {
		got := splitFileLimit(limit)
		if got != want {
			t.Errorf("limit %d: %+v, want %+v", limit, got, want)
		}
		if reserved := limit - got.Connections - got.Handshakes - got.Metrics - 16; reserved < 20 {
			t.Errorf("limit %d: only %d are left for files and members", limit, reserved)
		}
	}
}

func TestHTTPGetsWhatGRPCDoesNotNeed(t *testing.T) {
	for maxConnections, want := range map[int][2]int{0: {2688, 384}, 100: {2972, 100}, 1536: {1536, 1536}, 2000: {2000, 1072}, 3000: {2688, 384}} {
		if got := NewFileBudget(4096, true, maxConnections); [2]int{got.Connections, got.HTTP} != want {
			t.Errorf("at most %d connections: %+v, want %v for gRPC and HTTP", maxConnections, got, want)
		}
	}
}
