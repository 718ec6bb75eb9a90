//go:build linux && (amd64 || arm64)

package replica

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock/internal/test/kit/slowdisk"
	"github.com/distlock/distlock/internal/test/kit/tune"
)

// faultyDisk makes chosen system calls on a directory fail with errNoSpace. It intercepts them with a seccomp
// filter, so it also covers the calls of raft, raft-wal and bbolt. It needs Linux 5.19, but no privileges.
type faultyDisk struct {
	memory int // the descriptor of /proc/self/mem

	mu     sync.Mutex
	dir    string // empty while the disk works
	fault  fault
	calls  []fileCall // since arm
	counts map[fileCall]int
	struck bool
}

// errNoSpace is the less common error of a full disk, because the server must not depend on which one it gets.
const errNoSpace = unix.EDQUOT

// fileCall is the nth call of a kind on a file, whose name has no numbers.
type fileCall struct {
	kind, file string
	nth        int
}

type fault struct {
	at      fileCall
	partial bool // the call has half of its effect
	lasting bool // all later calls that need space fail too
}

func (c fileCall) String() string { return fmt.Sprintf("%s %s %d", c.kind, c.file, c.nth) }

func (c fileCall) canBePartial() bool {
	return c.kind == "write" || c.kind == "pwrite" || c.kind == "fallocate"
}

func (c fileCall) needsSpace() bool {
	return c.canBePartial() || c.kind == "create" || c.kind == "mkdir" || c.kind == "rename" || c.kind == "sync" || c.kind == "ftruncate"
}

// callKinds lists the intercepted calls. A path is the second argument, and is relative to the first.
var callKinds = map[uint32]struct {
	name    string
	hasPath bool
}{
	unix.SYS_OPENAT: {"open", true}, unix.SYS_MKDIRAT: {"mkdir", true}, unix.SYS_RENAMEAT: {"rename", true}, unix.SYS_UNLINKAT: {"unlink", true},
	unix.SYS_NEWFSTATAT: {"stat", true}, unix.SYS_FSTAT: {"fstat", false}, unix.SYS_GETDENTS64: {"list", false},
	unix.SYS_READ: {"read", false}, unix.SYS_PREAD64: {"pread", false}, unix.SYS_WRITE: {"write", false}, unix.SYS_PWRITE64: {"pwrite", false},
	unix.SYS_FSYNC: {"sync", false}, unix.SYS_FDATASYNC: {"sync", false}, unix.SYS_FALLOCATE: {"fallocate", false}, unix.SYS_FTRUNCATE: {"ftruncate", false},
}

// withFaultyDisk runs a top-level test in a subprocess, because a process cannot remove its filter.
func withFaultyDisk(t *testing.T, test func(*faultyDisk)) {
	const env = "DISTLOCK_REPLICA_FAULTY_DISK"
	if os.Getenv(env) == "" {
		slowdisk.SkipIfUnsupported(t)
		_, subtests, _ := strings.Cut(flag.Lookup("test.run").Value.String(), "/")
		cmd := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$/"+subtests, "-test.timeout="+flag.Lookup("test.timeout").Value.String(),
			"-explore="+flag.Lookup("explore").Value.String())
		cmd.Env = append(os.Environ(), env+"=1", "TMPDIR="+t.TempDir(), "GOMAXPROCS=8") // suspended calls must not keep serve from running
		var out bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &out
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Parallel() // the subprocess mostly waits for its own calls, so the package's other tests run meanwhile
		err := cmd.Wait()
		t.Logf("%s", regexp.MustCompile(`(?m)^\s*(=== RUN|--- PASS).*\n`).ReplaceAll(out.Bytes(), nil))
		if err != nil {
			t.Error(err)
		}
		return
	}
	memory, err := unix.Open("/proc/self/mem", unix.O_RDONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := interceptFileCalls()
	if err != nil {
		t.Fatalf("cannot intercept system calls; use Linux 5.19 or later, with seccomp user notification: %v", err)
	}
	tune.RealSyncs(t) // so that they can fail
	disk := &faultyDisk{memory: memory}
	go disk.serve(listener)
	test(disk)
	if !t.Failed() {
		os.Exit(0) // goleak would report serve
	}
}

// interceptFileCalls installs the filter on all threads, and returns the descriptor that receives its notifications.
func interceptFileCalls() (uintptr, error) {
	// The filter ignores the descriptors that exist now, because the runtime uses its own where it must not block.
	if _, err := os.ReadFile(os.DevNull); err != nil { // starts the runtime's poller
		return 0, err
	}
	const reserved = 32
	for fd := 0; fd < reserved; {
		var err error
		if fd, err = unix.Dup(0); err != nil {
			return 0, err
		}
	}
	const load, ifEqual, ifAbove, result = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_JMP | unix.BPF_JGT, unix.BPF_RET
	filter := []unix.SockFilter{{Code: load}} // the call's number
	for number := range callKinds {
		filter = append(filter, unix.SockFilter{Code: ifEqual, K: number, Jt: uint8(len(callKinds) + 1 - len(filter))})
	}
	filter = append(filter, []unix.SockFilter{
		{Code: result, K: unix.SECCOMP_RET_ALLOW},
		{Code: load, K: 16}, // its first argument
		{Code: ifAbove, K: reserved, Jt: 1},
		{Code: result, K: unix.SECCOMP_RET_ALLOW},
		{Code: result, K: unix.SECCOMP_RET_USER_NOTIF},
	}...)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH |
		unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, errno
	}
	// Wake serve on the caller's CPU, which is cheaper. Linux before 6.6 rejects the flag.
	_ = unix.IoctlSetInt(int(listener), unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
	return listener, nil
}

// suspendedCall is the kernel's struct seccomp_notif.
type suspendedCall struct {
	id     uint64
	_      [8]byte
	number uint32
	_      [12]byte
	args   [6]uintptr
}

// serve resumes or fails each suspended call. It must make no intercepted call itself.
func (d *faultyDisk) serve(listener uintptr) {
	for {
		var call suspendedCall
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call))); errno != 0 {
			continue // a signal arrived
		}
		response := struct { // struct seccomp_notif_resp
			id, _ uint64
			errno int32
			flags uint32
		}{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		if d.fails(&call) {
			response.errno, response.flags = -int32(errNoSpace), 0
		} else if callKinds[call.number].name == "sync" {
			response.flags = 0 // succeeds without waiting for the disk
		}
		for errno := unix.EINTR; errno == unix.EINTR; {
			_, _, errno = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)))
		}
	}
}

var numbersInName = regexp.MustCompile(`[0-9][-0-9a-f]*`)

func (d *faultyDisk) fails(s *suspendedCall) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dir == "" {
		return false
	}
	file, isInside := strings.CutPrefix(d.path(s), d.dir)
	if !isInside {
		return false
	}
	call := fileCall{kind: callKinds[s.number].name, file: "." + numbersInName.ReplaceAllString(file, "N")}
	if call.kind == "open" && s.args[2]&unix.O_CREAT != 0 {
		call.kind = "create"
	}
	d.counts[call]++
	call.nth = d.counts[call]
	d.calls = append(d.calls, call)
	if call != d.fault.at {
		return d.struck && d.fault.lasting && call.needsSpace()
	}
	d.struck = true
	if d.fault.partial {
		d.performHalf(s)
	}
	return true
}

func (d *faultyDisk) path(s *suspendedCall) string {
	name := ""
	if callKinds[s.number].hasPath {
		name = "/" + unix.ByteSliceToString(d.buffer(s, unix.PathMax))
	}
	if int32(s.args[0]) == unix.AT_FDCWD {
		return name[1:]
	}
	target := make([]byte, unix.PathMax)
	n, _ := unix.Readlink(fmt.Sprint("/proc/self/fd/", int32(s.args[0])), target)
	return string(target[:max(n, 0)]) + name
}

// buffer copies what the call's second argument points to. The race detector would report a direct read.
func (d *faultyDisk) buffer(s *suspendedCall, size uintptr) []byte {
	b := make([]byte, size)
	unix.Preadv(d.memory, [][]byte{b}, int64(s.args[1]))
	return b
}

func (d *faultyDisk) performHalf(s *suspendedCall) {
	switch fd := int(s.args[0]); s.number {
	case unix.SYS_WRITE:
		unix.Writev(fd, [][]byte{d.buffer(s, s.args[2]/2)})
	case unix.SYS_PWRITE64:
		unix.Pwritev(fd, [][]byte{d.buffer(s, s.args[2]/2)}, int64(s.args[3]))
	case unix.SYS_FALLOCATE:
		unix.Pwritev(fd, [][]byte{{0}}, int64(s.args[3]/2))
	}
}

// arm begins to count the calls in a directory, and to inject a fault.
func (d *faultyDisk) arm(dir string, f fault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dir, d.fault, d.calls, d.counts, d.struck = dir, f, nil, make(map[fileCall]int), false
}

// repair ends the fault. It returns the calls since arm, and whether the faulty one was among them.
func (d *faultyDisk) repair() (calls []fileCall, struck bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dir = ""
	return d.calls, d.struck
}
