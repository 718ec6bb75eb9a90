package supervise

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// process holds the relevant fields of /proc/PID/stat.
type process struct {
	pid, parent     int
	group, session  int
	name            string
	zombie, stopped bool // zombie means that all threads have exited
	hasOneThread    bool
}

// readProcFile is os.ReadFile with half the system calls, because a large command needs thousands of reads in each pass.
func readProcFile(path string) (text []byte, err error) {
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer syscall.Close(fd)
	return io.ReadAll(pipe(fd))
}

// readProcess reads a process from /proc. ok is false if the process does not exist or is hidden
// from this user.
func readProcess(pid int) (p process, ok bool) {
	p = process{pid: pid, name: "hidden from this user"}
	text, err := readProcFile("/proc/" + strconv.Itoa(pid) + "/stat")
	from, to := bytes.IndexByte(text, '('), bytes.LastIndexByte(text, ')')
	if err != nil || from < 0 || to < from {
		return p, false
	}
	fields := strings.Fields(string(text[to+1:]))
	if len(fields) < 18 {
		return p, false
	}
	p.name = string(text[from+1 : to])
	p.parent, _ = strconv.Atoi(fields[1])
	p.group, _ = strconv.Atoi(fields[2])
	p.session, _ = strconv.Atoi(fields[3])
	state := fields[0] // state of the main thread
	threads, _ := strconv.Atoi(fields[17])
	p.zombie, p.stopped = state == "X" || state == "Z" && threads < 2, state == "T"
	p.hasOneThread = threads == 1
	return p, true
}

// handles reports whether a process catches or ignores a signal, or accepts it with signalfd or sigwait.
// Both need the signal blocked, but the kernel unblocks it during sigwait.
func handles(pid int, sig syscall.Signal) bool {
	dir := "/proc/" + strconv.Itoa(pid)
	status, _ := readProcFile(dir + "/status")
	_, masks, _ := strings.Cut(string(status), "\nSigBlk:")
	var blocked, ignored, caught uint64
	_, _ = fmt.Sscanf(masks, "%x\nSigIgn:%x\nSigCgt:%x", &blocked, &ignored, &caught) // a process that has exited has none
	if blocked&bit(syscall.SIGSEGV) != 0 {                                            // it blocks everything for a moment, as a shell does while it forks
		blocked = 0
	}
	if (blocked|ignored|caught)&bit(sig) != 0 {
		return true
	}
	waitsIn, _ := readProcFile(dir + "/wchan")
	return bytes.Contains(waitsIn, []byte("sigtimedwait"))
}

// allProcesses returns the processes that this user can see.
func allProcesses() []process {
	var found []process
	names, _ := os.ReadDir("/proc")
	for _, name := range names {
		if pid, err := strconv.Atoi(name.Name()); err == nil {
			if p, ok := readProcess(pid); ok {
				found = append(found, p)
			}
		}
	}
	return found
}
