package client

import (
	"slices"
	"testing"
)

func TestRank(t *testing.T) {
	type known struct {
		state    state
		failedAt uint64
	}
	for name, row := range map[string]struct {
		endpoints []known
		want      int
	}{
		"a standby before a dial":                {[]known{{silent, 1}, {idle, 0}, {ready, 0}}, 2},
		"a handshake before a new dial":          {[]known{{down, 1}, {idle, 0}, {dialing, 0}}, 2},
		"an untried dial before a second turn":   {[]known{{ready, 2}, {idle, 0}, {ready, 1}}, 1},
		"connected ones alternate":               {[]known{{ready, 3}, {dialing, 1}, {ready, 2}}, 2},
		"a second turn before a silent standby":  {[]known{{ready, 1}, {silent, 0}, {down, 0}}, 0},
		"without a connection, the longest wait": {[]known{{down, 3}, {down, 2}, {silent, 1}}, 2},
	} {
		got := slices.MinFunc(row.endpoints, func(a, b known) int { return slices.Compare(rank(a.state, a.failedAt), rank(b.state, b.failedAt)) })
		if got != row.endpoints[row.want] {
			t.Errorf("%s: the lowest rank is that of %+v, want endpoint %d", name, got, row.want)
		}
	}
}
