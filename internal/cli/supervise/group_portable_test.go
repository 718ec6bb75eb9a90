//go:build darwin || (linux && portable)

package supervise

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"
)

// TestSweeperJudgesKillResults checks when the sweeper stops, including the EPERM that macOS
// returns for a group of zombies.
func TestSweeperJudgesKillResults(t *testing.T) {
	const unused = 1 << 30 // above any PID
	now, group := bootNow(), []string{fmt.Sprint("process group ", unused)}
	recently, longAgo := now+time.Hour, now-time.Hour // a slow test cannot make recently expire
	for name, x := range map[string]struct {
		began, reached time.Duration
		err            error
		lost, done     bool
		left           []string
	}{
		"empty":                    {longAgo, longAgo, syscall.ESRCH, true, true, nil},
		"zombies":                  {recently, recently, syscall.EPERM, true, false, nil},
		"zombies after a slow end": {longAgo, recently, syscall.EPERM, false, false, nil},
		"lasting zombies":          {longAgo, longAgo, syscall.EPERM, false, true, group},
		"stuck, lock held":         {longAgo, longAgo, nil, false, false, nil},
		"stuck, lock lost":         {longAgo, longAgo, nil, true, true, group},
	} {
		c := sweeper{began: x.began, reached: x.reached, passes: 1}
		if done, left, _, _ := c.judge(unused, x.err, x.lost); done != x.done || !slices.Equal(left, x.left) {
			t.Errorf("%s: done %t with %q left, want %t with %q", name, done, left, x.done, x.left)
		}
	}
}
