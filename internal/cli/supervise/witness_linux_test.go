//go:build full && !portable

package supervise

import (
	"os"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// TestWitnessReportsDuringSignalStorm checks that a signal to the group is reported even if other
// signals interrupt the query to the witness, and one keeps the witness's main thread busy.
func TestWitnessReportsDuringSignalStorm(t *testing.T) {
	var w witness
	w.mu.Lock()
	err := w.start()
	w.mu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	defer w.close()

	end := make(chan struct{})
	var storm sync.WaitGroup
	defer storm.Wait()
	defer close(end)
	storm.Go(func() {
		for {
			threads, _ := os.ReadDir("/proc/self/task")
			for range 100 {
				for _, thread := range threads {
					id, _ := strconv.Atoi(thread.Name())
					unix.Tgkill(os.Getpid(), id, syscall.SIGURG)
				}
			}
			select {
			case <-end:
				return
			default:
			}
		}
	})
	pid := int(w.pid.Load())
	for i := range 500 {
		unix.Tgkill(pid, pid, syscall.SIGURG)
		syscall.Kill(-pid, syscall.SIGWINCH)
		if !w.groupReceived(syscall.SIGWINCH) {
			t.Fatalf("signal %d was not seen", i)
		}
	}
}
