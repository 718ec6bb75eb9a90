package supervise

import (
	"syscall"

	"golang.org/x/sys/unix"
)

type process struct {
	pid     int
	name    string
	stopped bool
}

// groupMembers returns the living members of a process group.
func groupMembers(group int) []process {
	const sstop, zombie = 4, 5 // SSTOP and SZOMB in sys/proc.h
	var found []process
	members, _ := unix.SysctlKinfoProcSlice("kern.proc.pgrp", group)
	for _, m := range members {
		if m.Proc.P_stat != zombie {
			found = append(found, process{int(m.Proc.P_pid), unix.ByteSliceToString(m.Proc.P_comm[:]), m.Proc.P_stat == sstop})
		}
	}
	return found
}

// handles reports whether a process catches or ignores a signal.
func handles(pid int, sig syscall.Signal) bool {
	info, err := unix.SysctlKinfoProc("kern.proc.pid", pid)
	return err == nil && uint64(info.Proc.P_sigcatch|info.Proc.P_sigignore)&bit(sig) != 0
}
