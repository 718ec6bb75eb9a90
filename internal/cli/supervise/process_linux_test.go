package supervise

import (
	"bufio"
	"os/exec"
	"syscall"
	"testing"
)

// TestHandles checks each way in which a process can survive a signal.
func TestHandles(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("python3 is not installed")
	}
	const block = "pthread_sigmask(SIG_BLOCK, [SIGUSR1])"
	for script, want := range map[string]bool{
		"signal(SIGUSR2, print)":   false,
		"signal(SIGUSR1, print)":   true,
		"signal(SIGUSR1, SIG_IGN)": true,
		block:                      true, // as for signalfd
		"pthread_sigmask(SIG_BLOCK, valid_signals())": false,
		// The thread reports once the kernel has unblocked the signal for the wait.
		block + `
def report():
    while int(open("/proc/self/status").read().split("SigBlk:")[1].split()[0], 16) or "State:\tS" not in open("/proc/self/status").read(): pass
    print(flush=True)
import threading; threading.Thread(target=report).start(); sigwait([SIGUSR1])`: true,
	} {
		cmd := exec.Command("python3", "-c", "from signal import *\n"+script+"\nprint(flush=True); pause()")
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		isReady := bufio.NewScanner(out).Scan()
		if got := handles(cmd.Process.Pid, syscall.SIGUSR1); !isReady || got != want {
			t.Errorf("after %s: ready = %t, handles = %t, want %t", script, isReady, got, want)
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
}
