package main

import (
	"testing"
	"time"

	"github.com/spf13/pflag"
)

// TestWaitLeavesTimeToFindServer checks that leaving a silent server, which takes up to 1.25 s, shortens no wait.
func TestWaitLeavesTimeToFindServer(t *testing.T) {
	var f acquireFlags
	flags := pflag.NewFlagSet("acquire", pflag.ContinueOnError)
	flags.DurationVar(&f.wait, "wait", 0, "")
	if err := flags.Set("wait", "5s"); err != nil {
		t.Fatal(err)
	}
	if got := f.acquireTimeout(flags, 10*time.Second); got != 7*time.Second {
		t.Errorf("acquireTimeout = %v, want 7s", got)
	}
}
