package lease

import (
	"cmp"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// delayTimer ends a lock-delay, a minimum hold time or a closure.
type delayTimer struct {
	timer
	id   uint64
	name string
	end  time.Duration

	// The timer of a minimum hold time also fires for each mark.
	since  time.Duration // when this leader armed it
	length time.Duration
}

// armDelay starts the timer of a delay, with the time that its mark has left it.
func (l *loop) armDelay(name string, d machine.Delay, now time.Duration) {
	length, left := time.Duration(d.Duration), time.Duration(cmp.Or(d.Left, d.Duration))
	t := &delayTimer{id: d.ID, name: name, end: saturatingAdd(now, min(length, left)), since: now, length: length}
	l.delays[d.ID] = t
	l.m.deadlines.set(d.ID, t.end)
	if d.Closes() {
		t.timer = timer{owner: t, isLong: true}
		l.armClosed(t, now)
		return
	}
	t.timer = timer{owner: t, span: length, deadline: t.end}
	if d.Left > 0 {
		t.shorten(left, now)
	}
	l.wheel.arm(&t.timer)
}

func (d *delayTimer) due(l *loop) {
	if d.end > l.now() {
		l.markClosed(d)
		return
	}
	l.endDelay(d.id)
	l.issue(&machine.EndDelay{Name: d.name, Delay: d.id})
}

func (d *delayTimer) addMark(l *loop, cmd *machine.Mark, now time.Duration) {
	isDue := d.end > now
	if !d.isLong {
		isDue = l.needsMark(&d.timer, now)
	}
	if isDue {
		cmd.Delays = append(cmd.Delays, machine.DelayMark{Name: d.name, Delay: d.id, Left: machine.Duration(d.end - now)})
	}
}

func (l *loop) endDelay(id uint64) {
	if t := l.delays[id]; t != nil {
		l.wheel.stop(&t.timer)
		delete(l.delays, id)
		l.m.deadlines.remove(id)
	}
}
