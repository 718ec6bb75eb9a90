package proctree

import (
	"bytes"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

func adoptOrphans() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// killOrphans kills one generation after another: the children of a killed orphan are adopted too.
func killOrphans() {
	for {
		killed := 0
		for _, pid := range children() {
			if syscall.Kill(pid, syscall.SIGKILL) == nil {
				killed++
			}
		}
		if killed == 0 {
			return
		}
		syscall.Wait4(-1, nil, 0, nil)
	}
}

func children() (pids []int) {
	parentLine := []byte("\nPPid:\t" + strconv.Itoa(os.Getpid()) + "\n")
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		status, _ := os.ReadFile("/proc/" + entry.Name() + "/status") // the process may have exited
		if bytes.Contains(status, parentLine) {
			pids = append(pids, pid)
		}
	}
	return pids
}
