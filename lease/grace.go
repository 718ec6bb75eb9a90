package lease

import (
	"time"

	"go.uber.org/zap"

	"github.com/distlock/distlock/lease/machine"
)

// grace counts the grace period after a restore. Like the time left of a lease, it
// goes on after a restart or a change of leader from where the log has it: what is
// left is recorded every second, and less often while much is left.
type grace struct {
	timer // until the next record
	end   time.Duration
}

func (l *loop) armGrace(left time.Duration) {
	now := l.now()
	l.grace = grace{timer: timer{kind: timerGrace}, end: later(now, left)}
	l.m.deadlines.set(graceID, l.grace.end)
	l.m.logger.Warn("no lock is granted yet, because clients of the old cluster may still hold them",
		zap.Duration("left", left.Round(time.Millisecond)), zap.Time("until", l.m.clock.Now().Add(left)))
	l.armGraceRecord()
}

func (l *loop) armGraceRecord() {
	now := l.now()
	l.grace.deadline = min(l.grace.end, now+max(time.Second, (l.grace.end-now)/100))
	l.wheel.arm(&l.grace.timer)
}

// recordGrace records what is left.
func (l *loop) recordGrace() {
	left := max(l.grace.end-l.now(), 0)
	l.enqueue(&call{cmd: &machine.Grace{Left: machine.Duration(left)}})
	if left > 0 {
		l.armGraceRecord()
	} else {
		l.m.logger.Info("granting locks: all leases of the old cluster have expired")
	}
}
