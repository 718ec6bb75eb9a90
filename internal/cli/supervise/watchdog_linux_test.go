//go:build !portable

package supervise

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// runWatched runs a shell script under an in-process watchdog and returns the watchdog's output. It calls
// before with the supervisor's end of the pipe once the script has started.
func runWatched(t *testing.T, script string, ttl, left time.Duration, before func(supervisor int)) string {
	t.Helper()
	theirs, ours, err := pipes()
	if err != nil {
		t.Fatal(err)
	}
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	defer signal.Stop(exits)
	w := &watchdog{ttl: ttl, deadline: bootNow() + left, from: pipe(theirs[0]), to: os.NewFile(uintptr(theirs[1]), "")}
	if w.pid, err = syscall.ForkExec("/bin/sh", []string{"sh", "-c", script}, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}}); err != nil {
		t.Fatal(err)
	}
	before(ours[1])
	w.watch(exits)
	w.to.Close()
	output := make([]byte, 100)
	n, err := unix.Read(ours[0], output)
	if err != nil {
		t.Fatal(err)
	}
	return string(output[:n])
}

// TestPausedWatchdogHonorsPendingRenewals checks that a watchdog that was paused for longer than the TTL
// reads the renewals that arrived in the meantime and leaves the command running.
func TestPausedWatchdogHonorsPendingRenewals(t *testing.T) {
	got := runWatched(t, "sleep 0.3; exit 3", time.Hour, -time.Second, func(supervisor int) {
		for i := range 3 {
			unix.Write(supervisor, fmt.Appendf(nil, "deadline %d\n", bootNow()+time.Duration(i)*time.Hour))
		}
	})
	if want := "exit 3 0 false false\n"; got != want {
		t.Errorf("the watchdog sent %q, want %q", got, want)
	}
}

// TestLeftoversDieBeforeTheDeadline checks that leftovers are killed while the lock can still be
// released, however much of their time is left.
func TestLeftoversDieBeforeTheDeadline(t *testing.T) {
	for left, wantSweep := range map[time.Duration]bool{time.Hour / 7: false, time.Hour / 9: true} {
		w := &watchdog{ttl: time.Hour, linger: time.Hour, exited: true, exitedAt: bootNow()}
		w.checkLeftovers(left)
		if sweeps := w.sweeper != nil; sweeps != wantSweep {
			t.Errorf("%v left: sweeping = %t, want %t", left, sweeps, wantSweep)
		}
	}
}
