//go:build linux || darwin

package supervise

import (
	"testing"
	"time"
)

func TestDecide(t *testing.T) {
	const (
		ttl     = 60 * time.Second
		early   = 16 * time.Second
		due     = 15 * time.Second
		late    = 10 * time.Second
		tooLate = 3 * time.Second
	)
	for name, row := range map[string]struct {
		situation
		want action
	}{
		"renewed in time":                  {situation{left: early, mayPause: true}, doNothing},
		"due":                              {situation{left: due}, doTerminate},
		"cleaning up":                      {situation{left: late, sentTerm: true}, doNothing},
		"still cleaning up":                {situation{left: tooLate, sentTerm: true}, doKill},
		"late watchdog":                    {situation{left: tooLate}, doKill},
		"due, with MaxPause":               {situation{left: due, mayPause: true}, doPause},
		"late watchdog, with MaxPause":     {situation{left: -time.Hour, mayPause: true}, doPause},
		"cleaning up, with MaxPause":       {situation{left: late, mayPause: true, sentTerm: true}, doNothing},
		"still cleaning up, with MaxPause": {situation{left: tooLate, mayPause: true, sentTerm: true}, doKill},
		"enclosing run pauses":             {situation{left: early, isEnclosed: true}, doPause},
		"stopping":                         {situation{left: due, pause: stopping}, doNothing},
		"too slow":                         {situation{left: due, pause: outOfTime}, doGiveUpPause},
		"too slow, without time":           {situation{left: tooLate, pause: outOfTime}, doKillIncomplete},
		"paused":                           {situation{left: -time.Hour, pause: paused}, doNothing},
		"confirmed":                        {situation{left: early, pause: paused}, doResume},
		"confirmed before the pause ends":  {situation{left: early, pause: denied}, doResume},
		"confirmed, but enclosed":          {situation{left: early, pause: paused, isEnclosed: true}, doNothing},
		"confirmed after MaxPause":         {situation{left: early, pause: paused, isOverdue: true}, doKillTimedOut},
		"continued":                        {situation{left: early, pause: continued}, doKillContinued},
		"denied":                           {situation{left: due, pause: denied}, doGiveUpPause},
		"denied, without time to clean up": {situation{left: tooLate, pause: denied}, doKillIncomplete},
		"denied, for an enclosing run":     {situation{left: early, pause: denied, isEnclosed: true}, doNothing},
		"escaping":                         {situation{left: due, pause: escaping}, doNothing},
		"still escaping":                   {situation{left: late, pause: escaping}, doGiveUpPause},
		"escaping, without time":           {situation{left: tooLate, pause: escaping}, doKillIncomplete},
	} {
		row.ttl = ttl
		if got := decide(row.situation); got != row.want {
			t.Errorf("%s: decide = %q, want %q", name, got, row.want)
		}
	}
}
