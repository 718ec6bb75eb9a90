package machine

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"
)

// TestTidyChangesNothing checks that tidying has no visible effect, even while commands are
// applied and a view shares the tables.
func TestTidyChangesNothing(t *testing.T) {
	snapshot := func(v *View) []byte {
		var all bytes.Buffer
		v.Snapshot(func(b []byte) error { all.Write(b); return nil })
		return all.Bytes()
	}
	tidy, plain := New(0), New(0)
	both := func(c Command) {
		tidy.Apply(Batch{Commands: []Command{c}})
		plain.Apply(Batch{Commands: []Command{c}})
	}
	acquire := func(i int) {
		both(&Acquire{Request: RequestID(i + 1), Names: []string{fmt.Sprint("lock/", i)}, Mode: Exclusive, TTL: 1})
	}
	const n = 5 * tidyStepSize
	for i := range n {
		acquire(i)
	}
	view, before := tidy.Copy(), snapshot(plain.Copy())
	var at Tidying
	steps := 1
	for ; tidy.Tidy(&at); steps++ {
		acquire(n + steps)
		both(&RevokeLease{Lease: LeaseID(steps * 100)})
	}
	if steps < 2*n/tidyStepSize {
		t.Errorf("only %d steps for %d leases and locks", steps, n)
	}
	if !bytes.Equal(snapshot(view), before) {
		t.Error("the view has changed")
	}
	if !bytes.Equal(snapshot(tidy.Copy()), snapshot(plain.Copy())) {
		t.Error("the machine has changed")
	}
}

func TestTidySavesMemory(t *testing.T) {
	heap := func() int64 {
		var s runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&s)
		return int64(s.HeapAlloc)
	}
	const n = 20_000
	m := New(0)
	for i := range n {
		m.Apply(Batch{Commands: []Command{&Acquire{Request: RequestID(i + 1), Names: []string{fmt.Sprintf("lock/%06d", i)}, Mode: Exclusive, TTL: 1}}})
	}
	full := heap()
	for at := (Tidying{}); m.Tidy(&at); {
	}
	if saved := (full - heap()) / n; saved < 30 {
		t.Errorf("%d bytes saved for a lease and its lock, want 30 at least", saved)
	}
	runtime.KeepAlive(m)
}
