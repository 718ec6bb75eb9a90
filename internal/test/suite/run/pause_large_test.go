//go:build full && linux && large && !portable

package run

import (
	"os"
	"os/exec"
	"runtime"
	"sync"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// threadsEnv makes the test binary start 2,000 idle threads, and then run its arguments.
const threadsEnv = "DISTLOCK_TEST_THREADS"

func init() {
	if os.Getenv(threadsEnv) == "" {
		return
	}
	var started sync.WaitGroup
	for range 2000 {
		started.Add(1)
		go func() {
			runtime.LockOSThread()
			started.Done()
			select {}
		}()
	}
	started.Wait()
	os.Exit(process.ExitCode(exec.Command(os.Args[1], os.Args[2:]...).Run()))
}

// TestRunPausesLargeJobs uses the default TTL, and fails if the machine is too busy to pause a job in a twelfth of it.
func TestRunPausesLargeJobs(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	threads := []string{"env", threadsEnv + "=1", self}
	for name, wrapper := range map[string][]string{
		"processes":      {"sh", "-c", `for i in $(seq 2000); do sleep 1000 & done; "$@"`, "sh"},
		"threads":        threads,
		"traced-threads": append([]string{"strace", "-f", "-o", os.DevNull}, threads...),
	} {
		t.Run(name, func(t *testing.T) {
			s := process.StartServer(t, "--data-dir", t.TempDir())
			j := startPausableWithTTL(s, t, name, "30s", "1h", wrapper...)
			s.Kill()
			j.await("paused the command")
			j.allowFinish()
			s.Start()
			j.expectExit("resumed the command", 0)
		})
	}
}
