package supervise

import (
	"os"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// TestWitnessAmongSignals: what the group got is known, whatever other signals
// come while the witness is asked for it.
func TestWitnessAmongSignals(t *testing.T) {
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
	for i := range 2000 {
		syscall.Kill(-int(w.pid.Load()), syscall.SIGWINCH)
		if !w.groupGot(syscall.SIGWINCH) {
			t.Fatalf("signal %d was not seen", i)
		}
	}
}
