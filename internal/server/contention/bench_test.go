package contention

import (
	"flag"
	"fmt"
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/internal/server/history"
	"github.com/distlock/distlock/lease/machine"
)

var holds = flag.Int("holds", 100_000, "the number of holds in BenchmarkProfile")

// BenchmarkProfile reads a history of 500 holds per second, each with another owner. extra-MiB is
// the highest growth of the heap, including garbage.
func BenchmarkProfile(b *testing.B) {
	order := func(i int) string { return fmt.Sprintf("orders/%016x", uint64(i)*0x9e3779b97f4a7c15) }
	hot := func(int) []string { return []string{"orders/hot"} }
	devices := numbered("device-%d", 100)
	for _, c := range []struct {
		name   string
		active int // the requests that hold or wait at any time
		locks  func(i int) []string
		slots  func(i int) []string // nil for exclusive requests
	}{
		{"distinct names", 2, func(i int) []string { return []string{order(i / 2)} }, nil},
		{"one lock with 50000 waiters", 50_000, hot, nil},
		{"pool with 100 names", 200, hot, func(int) []string { return devices }},
		{"pool with 100 lists of one name", 200, hot, func(i int) []string { return devices[i%100:][:1] }},
		{"some requests for two locks", 100, func(i int) []string {
			if i%10 == 0 {
				return []string{order(i), "orders/hot"}
			}
			return []string{"orders/hot"}
		}, nil},
	} {
		b.Run(c.name, func(b *testing.B) {
			p := New(record(b, c.active, c.locks, c.slots), clockwork.NewRealClock())
			request := Request{Query: Query{Prefix: "orders/", Until: math.MaxInt64, Limit: 10}}
			defer debug.SetGCPercent(debug.SetGCPercent(100))
			extra := extraHeap(b, p, request)
			for b.Loop() {
				result, err := p.Profile(b.Context(), request)
				if err != nil || result.Profile.Total.Holds != uint64(*holds) || result.Profile.Total.Waited == 0 {
					b.Fatalf("profile = %+v, %v, want %d holds and some waiting", result.Profile, err, *holds)
				}
			}
			b.ReportMetric(float64(extra)/(1<<20), "extra-MiB")
		})
	}
}

func record(b *testing.B, active int, locks, slots func(i int) []string) *history.History {
	const interval = int64(2 * time.Millisecond)
	h, m := startHistory(b, 168*time.Hour), machine.New(0)
	steps := *holds + active
	began := now() - int64(steps)*interval
	for i := range steps {
		batch := machine.Batch{Stamp: began + int64(i)*interval}
		if i >= active {
			batch.Commands = append(batch.Commands, &machine.Abandon{Request: machine.RequestID(i - active + 1)})
		}
		if i < *holds {
			request := &machine.Acquire{
				Request: machine.RequestID(i + 1), Names: locks(i), Mode: machine.Exclusive, Wait: true,
				TTL: machine.Duration(time.Hour), Owner: fmt.Sprintf("pod-%d:1", i),
			}
			if slots != nil {
				request.Mode = machine.Shared
				request.Slots = slots(i)
				request.Limit = uint32(len(request.Slots))
			}
			batch.Commands = append(batch.Commands, request)
		}
		if events := m.Apply(batch).Events; len(events) > 0 {
			h.Applied(events)
		}
		for h.IsBehind() {
			if _, err := h.Scan(b.Context(), history.Query{Until: math.MaxInt64}); err != nil { // waits for the recorder
				b.Fatal(err)
			}
		}
	}
	return h
}

func extraHeap(b *testing.B, p *Profiler, request Request) uint64 {
	c, err := p.start(b.Context(), request, nil)
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&stats)
	before, peak := stats.HeapAlloc, stats.HeapAlloc
	for profile := (*Profile)(nil); profile == nil && err == nil; {
		profile, err = c.advance(b.Context())
		runtime.ReadMemStats(&stats)
		peak = max(peak, stats.HeapAlloc)
	}
	if err != nil {
		b.Fatal(err)
	}
	return peak - before
}
