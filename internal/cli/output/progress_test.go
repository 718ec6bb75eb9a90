package output

import (
	"testing"
	"time"
)

func TestProgressCountsBytes(t *testing.T) {
	p := StartProgress("restoring")
	defer p.Stop()
	for _, want := range []string{"restoring for 2s", "restoring: 1.5 MiB in 2s", "restoring: 3 MiB in 2s"} {
		if got := p.describe("restoring", 2*time.Second); got != want {
			t.Errorf("status = %q, want %q", got, want)
		}
		p.Write(make([]byte, 3<<19))
	}
}
