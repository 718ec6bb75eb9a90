//go:build linux || darwin

package supervise

import (
	"syscall"
	"time"
)

// childStatus is a state change of a child: it exited, stopped or continued.
type childStatus struct {
	pid    int
	status syscall.WaitStatus
}

func (c childStatus) exited() bool { return c.status.Exited() || c.status.Signaled() }

// stopSignal returns the signal that stopped the child, or 0. It decodes the status itself, because
// on macOS, WaitStatus reports a child that SIGSTOP has stopped as continued.
func (c childStatus) stopSignal() syscall.Signal {
	if c.status&0xff != 0x7f {
		return 0
	}
	return syscall.Signal(c.status >> 8 & 0xff)
}

// isTracerStop reports whether PTRACE_INTERRUPT has stopped the child.
func (c childStatus) isTracerStop() bool { return c.status>>16 != 0 }

// maxTracerStops limits how many of the tracer's stops one reap collects. The kernel scans the tracees
// for each one, so collecting ten thousand would keep the watchdog from its deadline for seconds.
const maxTracerStops = 100

// reap collects pending state changes of children. none reports that this process has no children
// left. A subreaper then has no descendants either, because it adopts every orphan.
func reap() (ended []childStatus, none bool) {
	for tracerStops := 0; tracerStops < maxTracerStops; {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG|syscall.WUNTRACED|extraWaitFlags, nil)
		switch {
		case err == syscall.EINTR:
		case err != nil:
			return ended, true
		case pid == 0:
			return ended, false
		default:
			change := childStatus{pid, status}
			ended = append(ended, change)
			if change.isTracerStop() {
				tracerStops++
			}
		}
	}
	return ended, false
}

const (
	slowAfter   = time.Second     // report a killed process that is still alive after this long
	giveUpAfter = 5 * time.Second // the minimum wait for a killed process
)

// pauseAfter returns the delay before a sweeper's next pass. The first passes run back to back to
// catch forks. Later ones back off.
func pauseAfter(passes int) time.Duration {
	return min(time.Duration(max(passes-20, 0))*time.Millisecond, 50*time.Millisecond)
}
