//go:build !portable

package supervise

import (
	"bufio"
	"bytes"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// witnessName is the witness's process name and command line. It differs from the program's name,
// so that `pkill distlock` does not look like a signal to the whole group.
const witnessName = "lock-witness"

func init() {
	if len(os.Args) == 1 && os.Args[0] == witnessName {
		os.Exit(witnessMain())
	}
}

// witnessMain runs the witness process. For each byte on standard input, it writes the signals
// received since its last response, one byte each, followed by a zero byte. It exits when the
// supervisor does.
func witnessMain() int {
	received := make(chan os.Signal, 64)
	signal.Notify(received, catchable()...)
	ignoreStops()
	name := []byte(witnessName + "\x00")
	syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_NAME, uintptr(unsafe.Pointer(&name[0])), 0)
	for response := []byte(ready); ; response = append(response, 0) {
		os.Stdout.Write(response)
		if _, err := os.Stdin.Read(make([]byte, 1)); err != nil {
			return 0
		}
		awaitHandlers()
		awaitDelivery()
		for response = nil; len(received) > 0; {
			response = append(response, byte((<-received).(syscall.Signal)))
		}
	}
}

// awaitHandlers waits, for about a second at most, until the signals sent so far have been caught.
// It must run on the main thread. The kernel usually gives a signal to that thread, but may choose
// another, which then does not sleep before its handler has returned.
func awaitHandlers() {
	mainThread, _ := os.Readlink("/proc/self") // unlike Getpid, this is right in any PID namespace
	threads, _ := os.ReadDir("/proc/self/task")
	pause, pausesLeft := syscall.NsecToTimespec(int64(100*time.Microsecond)), 10_000
	for _, thread := range threads {
		for thread.Name() != mainThread && pausesLeft > 0 && isAwake(thread.Name()) {
			syscall.Nanosleep(&pause, nil) // time.Sleep would wake other threads
			pausesLeft--
		}
	}
}

// isAwake reports whether a thread of this process is runnable or waits for a page.
func isAwake(thread string) bool {
	status, _ := os.ReadFile("/proc/self/task/" + thread + "/status")
	return bytes.Contains(status, []byte("\nState:\tR")) || bytes.Contains(status, []byte("\nState:\tD"))
}

// witness is the supervisor's handle to the witness process. The kernel signals the newest process
// in a group first, so a signal to the group reaches the witness before the supervisor.
type witness struct {
	group int // the supervisor's process group; 0 if it is in another PID namespace

	// The reaper uses these without mu, whose holder may be waiting for a stopped witness.
	pid       atomic.Int64  // 0 if no witness is running
	seen      atomic.Uint64 // signals to the group that groupReceived has not reported yet
	continued atomic.Bool   // the next SIGCONT comes from the supervisor and was not sent to the group

	mu sync.Mutex
	helperPipes
}

// start starts the process. The caller holds mu.
func (w *witness) start() (err error) {
	var pid int
	w.helperPipes, err = startHelper(func(in, out int) (err error) {
		// Make standard error unwritable. Otherwise a SIGQUIT that arrives before the witness has
		// installed its handlers would print a stack trace.
		files := []uintptr{uintptr(in), uintptr(out), uintptr(in)}
		pid, err = startSelf([]string{witnessName}, os.Environ(), files, &syscall.SysProcAttr{Setpgid: w.group == 0})
		return err
	})
	if err == nil {
		w.pid.Store(int64(pid))
	}
	return err
}

// noteStop is called before the supervisor continues a stopped child. Only SIGSTOP stops the witness.
func (w *witness) noteStop(pid int) {
	if w.pid.Load() == int64(pid) {
		w.seen.Or(bit(syscall.SIGSTOP))
		w.continued.Store(true)
	}
}

// replace starts a new witness if the child that has exited was the witness.
func (w *witness) replace(pid int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pid.CompareAndSwap(int64(pid), 0) {
		w.closePipes()
		w.start() // without a witness, every signal is forwarded
	}
}

func (w *witness) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if pid := w.pid.Swap(0); pid != 0 {
		w.closePipes()
		killAndWait(int(pid))
	}
}

// killAndWait kills and reaps a child, so that no zombie is left for another reaper.
func killAndWait(pid int) {
	syscall.Kill(pid, syscall.SIGKILL)
	for {
		if _, err := syscall.Wait4(pid, nil, syscall.WALL, nil); err != syscall.EINTR {
			return
		}
	}
}

// forget discards the signals that the group has received so far.
func (w *witness) forget() {
	w.collect()
	w.seen.Store(0)
}

// groupReceived reports whether a signal that this process received was sent to its whole group.
func (w *witness) groupReceived(sig syscall.Signal) bool {
	w.collect()
	return w.seen.And(^bit(sig))&bit(sig) != 0
}

// collect asks the witness for new signals and adds them to seen.
func (w *witness) collect() {
	w.mu.Lock()
	defer w.mu.Unlock()
	pid := int(w.pid.Load())
	if pid == 0 {
		return
	}
	w.to.Write([]byte{1})
	w.from.SetReadDeadline(time.Now().Add(10 * time.Second))
	response, err := bufio.NewReader(w.from).ReadBytes(0)
	if os.IsTimeout(err) { // a late response would be mistaken for the next one
		syscall.Kill(pid, syscall.SIGKILL)
	}
	for _, b := range response {
		if sig := syscall.Signal(b); sig != 0 && (sig != syscall.SIGCONT || !w.continued.Swap(false)) {
			w.seen.Or(bit(sig))
		}
	}
}
