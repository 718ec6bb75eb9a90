package proctest

import (
	"log"
	"os"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// ReapOrphans runs the test binary again under a parent that reaps orphans immediately, as launchd
// does on macOS. A container's init may reap them late or never, and until then a killed process
// group is not empty. It returns only in the child, or if the binary is acting as another program.
func ReapOrphans() {
	const marker = "DISTLOCK_TEST_REAPER"
	if os.Getenv(marker) != "" || !strings.HasSuffix(os.Args[0], ".test") {
		return
	}
	runtime.LockOSThread() // the parent-death signal is tied to this thread
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		log.Fatal(err)
	}
	tests, err := syscall.ForkExec(os.Args[0], os.Args, &syscall.ProcAttr{
		Env: append(os.Environ(), marker+"=1"), Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL},
	})
	if err != nil {
		log.Fatal(err)
	}
	for {
		var status syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &status, 0, nil); {
		case pid == tests:
			os.Exit(status.ExitStatus())
		case err != nil && err != syscall.EINTR:
			log.Fatal(err)
		}
	}
}
