package supervise

import "golang.org/x/sys/unix"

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
