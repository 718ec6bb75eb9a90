//go:build linux || darwin

package supervise

import (
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
)

// TestLaunchIncludesTheDeadline checks that the watchdog needs no further line to start a command. The
// supervisor drops such lines while the pipe is full, which a long command line can cause.
func TestLaunchIncludesTheDeadline(t *testing.T) {
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	want := launch{group: 7, ttl: time.Minute, deadline: time.Hour, words: []string{"/bin/true", "true", strings.Repeat("f", 64<<10)}}
	go func() {
		defer to.Close()
		_, _ = to.Write(want.encode()) // readLaunch reports a short write
	}()
	got, err := readLaunch(pipe(from.Fd()))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("launch = %.20v (%v), want %.20v", got, err, want)
	}
}
