package bench

import (
	"context"
	"os"
	"testing"
)

// echoEnv makes the test binary serve the echo instead of running tests.
const echoEnv = "DISTLOCK_BENCH_ECHO"

// TestEchoExitsWhenStdinCloses checks that the echo process exits with its parent, without
// needing a signal.
func TestEchoExitsWhenStdinCloses(t *testing.T) {
	t.Setenv(echoEnv, "1")
	b := &bench{Config: Config{Echo: []string{os.Args[0]}}}
	address, metrics, end, err := b.startEcho(context.WithoutCancel(t.Context()))
	if err != nil || address == "" {
		t.Fatal(address, err)
	}
	if b.Metrics = metrics; !b.serverUsage(t.Context()).known {
		t.Errorf("the echo reports no usage metrics at %s", metrics)
	}
	end() // closes the process's stdin and waits for it to exit
}
