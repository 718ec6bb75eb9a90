//go:build full && upgrade && linux

package faults

import (
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// deviceJob marks its device with an exclusive file in the directory $1. It fails if the device is closed or in use.
const deviceJob = `set -eC
case "$DISTLOCK_SLOT_NAME" in ""|*closed) echo "got the device '$DISTLOCK_SLOT_NAME'"; exit 1; esac
: > "$1/$DISTLOCK_SLOT_NAME"
sleep 0.3
rm "$1/$DISTLOCK_SLOT_NAME"`

// devicePrefixes has the start of each pool's device names. A release hashes the list of the long ones.
var devicePrefixes = map[string]string{"short": "d-", "long": "GPU-" + strings.Repeat("0123456789", 6) + "-"}

// lab runs jobs on the devices of two pools, each of which has a closed device.
type lab struct {
	t         *testing.T
	endpoints []string
	old       string // the release's binary
	dir       string
	jobs      atomic.Int64
	isOver    atomic.Bool
	workers   sync.WaitGroup
}

// startLab starts jobs of the release and of this build. Their lists differ, and move the closed device.
func startLab(t *testing.T, endpoints []string, old string) *lab {
	l := &lab{t: t, endpoints: endpoints, old: old, dir: t.TempDir()}
	t.Cleanup(l.stop)
	for pool, prefix := range devicePrefixes {
		l.run(old, "lock", "close", pool, "--slot", prefix+"closed", "--slots", deviceList(pool, "closed,a,b"), "--for", "1h")
	}
	l.addWorkers(old, "closed,a,b")
	l.addWorkers(old, "a,closed,b")
	l.addWorkers(process.Binary, "closed,a,b")
	l.addWorkers(process.Binary, "c,closed,a")
	l.addWorkers(process.Binary, "b")
	return l
}

func deviceList(pool, names string) string {
	return devicePrefixes[pool] + strings.ReplaceAll(names, ",", ","+devicePrefixes[pool])
}

// addWorkers starts a worker for each pool. It runs at least one job, and pauses so that workers with another list get a turn.
func (l *lab) addWorkers(binary, names string) {
	for pool := range devicePrefixes {
		l.workers.Go(func() {
			for l.run(binary, "run", pool, "--slots", deviceList(pool, names), "--ttl", "1m", "--", "sh", "-c", deviceJob, "job", l.dir) {
				l.jobs.Add(1)
				if l.isOver.Load() {
					return
				}
				time.Sleep(rand.N(time.Second))
			}
		})
	}
}

// run runs a command, and reports whether it succeeded.
func (l *lab) run(binary string, args ...string) bool {
	cmd := exec.CommandContext(l.t.Context(), binary, args...)
	cmd.Env = append(os.Environ(), "DISTLOCK_ENDPOINTS="+strings.Join(l.endpoints, ","), "DISTLOCK_TIMEOUT=1h")
	cmd.WaitDelay = process.WaitLimit()
	out, err := cmd.CombinedOutput()
	if err != nil && l.t.Context().Err() == nil {
		l.t.Errorf("%s %q: %v\n%s", binary, args[:4], err, out)
	}
	return err == nil
}

func (l *lab) stop() {
	l.isOver.Store(true)
	l.workers.Wait()
}

// finish stops the workers. The release then opens the devices that it has closed.
func (l *lab) finish() {
	l.stop()
	for pool, prefix := range devicePrefixes {
		l.run(l.old, "lock", "open", pool, "--slot", prefix+"closed")
	}
}

func (l *lab) workload() workload {
	return workload{name: "jobs on devices", progress: func() int { return int(l.jobs.Load()) }, finish: l.finish}
}
