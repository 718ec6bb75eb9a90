package client

import "testing"

func TestChoose(t *testing.T) {
	for name, row := range map[string]struct {
		candidates    []candidate
		current, want int
	}{
		"a standby before a dial":                {[]candidate{{silent, 1}, {idle, 0}, {ready, 0}}, 0, 2},
		"a handshake before a new dial":          {[]candidate{{down, 1}, {idle, 0}, {dialing, 0}}, 0, 2},
		"ties in order after the current one":    {[]candidate{{idle, 0}, {down, 1}, {idle, 0}}, 1, 2},
		"an untried dial before a second turn":   {[]candidate{{ready, 1}, {ready, 2}, {idle, 0}}, 1, 2},
		"connected ones alternate":               {[]candidate{{ready, 3}, {dialing, 1}, {ready, 2}}, 0, 2},
		"a second turn before a silent standby":  {[]candidate{{ready, 1}, {silent, 0}, {down, 0}}, 0, 0},
		"without a connection, the longest wait": {[]candidate{{down, 3}, {down, 2}, {silent, 1}}, 0, 2},
	} {
		if got := choose(row.candidates, row.current); got != row.want {
			t.Errorf("%s: choose = %d, want %d", name, got, row.want)
		}
	}
}
