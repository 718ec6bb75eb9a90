//go:build !portable

package supervise

import (
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// headlessEnv makes the test binary exit its main thread while another thread keeps running.
// /proc shows such a process as a zombie.
const headlessEnv = "DISTLOCK_TEST_HEADLESS"

func init() {
	if os.Getenv(headlessEnv) != "" {
		runtime.LockOSThread() // initialization runs on the main thread
		go unix.Pause()
		syscall.Syscall(syscall.SYS_EXIT, 0, 0, 0)
	}
}

func startChild(t *testing.T, env string, args ...string) (pid int) {
	t.Helper()
	pid, err := syscall.ForkExec(args[0], args, &syscall.ProcAttr{Env: append(os.Environ(), env), Files: []uintptr{0, 1, 2}})
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

// TestSweeperOutlastsForkingProcesses checks that the sweeper does not give up, however often a
// pass finds only processes that have exited or kills one that has already forked.
func TestSweeperOutlastsForkingProcesses(t *testing.T) {
	for name, x := range map[string]struct {
		program string
		lost    bool
	}{
		"exited before it was read": {"exit 0", false},
		"killed after it forked":    {"exec sleep 1000", true},
	} {
		c := sweeper{began: bootNow() - time.Minute, passes: 1}
		for range 10 {
			pid := startChild(t, "", "/bin/sh", "-c", x.program)
			if !x.lost {
				if err := unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil); err != nil {
					t.Fatal(err)
				}
			}
			done, left, _, _ := c.pass(false, x.lost)
			killAndWait(pid)
			if done {
				t.Errorf("%s: the sweeper gave up on %q", name, left)
				break
			}
		}
	}
}

// TestDescendantWithoutMainThread checks that a process counts as alive after its main thread exits.
func TestDescendantWithoutMainThread(t *testing.T) {
	pid := startChild(t, headlessEnv+"=1", "/proc/self/exe")
	defer killAndWait(pid)
	for stat := ""; !strings.Contains(stat, ") Z "); {
		text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
		if err != nil {
			t.Fatal(err)
		}
		stat = string(text)
	}
	if family := descendants(); len(family) != 1 || family[0].pid != pid {
		t.Errorf("the descendants are %v, want process %d", family, pid)
	}
}
