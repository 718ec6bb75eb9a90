package main

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// minGarbage is how much garbage a server may make between two collections. With Go's
// default, a small heap is collected dozens of times a second under load.
const minGarbage = 64 << 20

// setGCPercent sets the GC percentage for the current live heap, now and after every
// collection. No fixed percentage suits both small and large heaps. GOMEMLIMIT still applies.
func setGCPercent() {
	runtime.AddCleanup(new([32]byte), func(struct{}) { setGCPercent() }, struct{}{}) // tiny objects may never be cleaned up
	debug.SetGCPercent(gcPercent(liveHeap()))
}

func gcPercent(live uint64) int { return max(100, int(minGarbage*100/live)) }

// liveHeap is never less than Go's minimum heap size, which also scales with the percentage.
func liveHeap() uint64 { return max(readMetric("/gc/heap/live:bytes"), 4<<20) }

func readMetric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// releaseIdleMemory calls tidy and returns unused memory to the system when the server has
// become idle. Go alone would keep minGarbage resident. It never returns.
func releaseIdleMemory(tidy func()) {
	var atRelease, atTick uint64 // total allocations at the last of each
	for range time.Tick(10 * time.Second) {
		total := readMetric("/gc/heap/allocs:bytes")
		if worthReleasing(liveHeap(), total-atRelease, total-atTick) {
			tidy()
			debug.FreeOSMemory()
			atRelease = total
		}
		atTick = total
	}
}

// worthReleasing reports, from the bytes allocated since the last release and the last tick,
// whether there may be much garbage whose memory will not be needed again soon.
func worthReleasing(live, sinceRelease, sinceTick uint64) bool {
	garbage := min(sinceRelease, max(minGarbage, live)) // at most
	return garbage >= live/4 && garbage >= 4<<20 && sinceTick < garbage/3
}
