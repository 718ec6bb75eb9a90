//go:build portable

package supervise

import "slices"

// groupMembers returns the living members of a process group.
func groupMembers(group int) []process {
	return slices.DeleteFunc(allProcesses(), func(p process) bool { return p.group != group || p.zombie })
}
