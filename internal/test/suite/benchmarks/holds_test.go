//go:build linux

package benchmarks

import (
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// BenchmarkHoldsOfOneLease acquires b.N locks with a maximum hold time under one lease, and then
// releases them. It reports the Go client's CPU time per hold, which must not grow with b.N.
func BenchmarkHoldsOfOneLease(b *testing.B) {
	s := process.StartServer(b, "--in-memory", "--run-async")
	lease, err := process.UntimedClient(b, s.Address).Grant(b.Context(), time.Minute)
	if err != nil {
		b.Fatal(err)
	}
	locks := make([]*client.Lock, b.N)
	reportCPU(b, "cpu-µs/acquire", func(i int) (err error) {
		locks[i], err = lease.Acquire(b.Context(), strconv.Itoa(i), client.AtMost(time.Hour))
		return err
	})
	reportCPU(b, "cpu-µs/release", func(i int) error { return locks[i].Release(b.Context()) })
}

// reportCPU calls op b.N times on 100 goroutines, and reports this process's CPU time per call.
func reportCPU(b *testing.B, unit string, op func(i int) error) {
	const workers = 100
	used := func() time.Duration {
		var usage syscall.Rusage
		syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	before := used()
	var group sync.WaitGroup
	for worker := range workers {
		group.Go(func() {
			for i := worker; i < b.N; i += workers {
				if err := op(i); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	if b.Failed() {
		b.FailNow()
	}
	b.ReportMetric(float64((used()-before).Microseconds())/float64(b.N), unit)
}
