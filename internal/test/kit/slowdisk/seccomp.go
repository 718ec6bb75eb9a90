//go:build linux

package slowdisk

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notification is the kernel's struct seccomp_notif.
type notification struct {
	id uint64
	_  [72]byte // the caller and its arguments
}

// response is the kernel's struct seccomp_notif_resp.
type response struct {
	id    uint64
	_     [12]byte // the result and errno of an emulated call
	flags uint32
}

// filterSyncs installs the filter on the calling thread, and returns the file that receives its notifications.
func filterSyncs() (*os.File, error) {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return nil, os.NewSyscallError("prctl", err)
	}
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // load the system call number
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// WAIT_KILLABLE_RECV keeps signals from restarting a sync, and its delay with it. SPEC_ALLOW keeps the
	// kernel from enabling CPU mitigations that would slow the whole process.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return nil, os.NewSyscallError("seccomp", errno)
	}
	if err := unix.SetNonblock(int(fd), true); err != nil { // so that the runtime polls it
		unix.Close(int(fd))
		return nil, os.NewSyscallError("fcntl", err)
	}
	return os.NewFile(fd, "seccomp"), nil
}

// nextSync returns the ID of a newly suspended sync, if there is one. It polls first, because receiving
// ignores O_NONBLOCK.
func nextSync(fd uintptr) (id uint64, ok bool) {
	for {
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		_, err := unix.Poll(polled, 0)
		if err == unix.EINTR || polled[0].Revents == unix.POLLERR { // both mean that a signal arrived
			continue
		}
		if polled[0].Revents&unix.POLLIN == 0 {
			return 0, false
		}
		var n notification
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&n)))
		if errno == 0 { // otherwise this thread or the caller received a signal
			return n.id, true
		}
	}
}

// resumeSync lets the kernel perform a suspended sync. It does nothing if the caller has been killed.
func resumeSync(fd uintptr, id uint64) {
	r := response{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	for {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&r)))
		if errno != unix.EINTR {
			return
		}
	}
}
