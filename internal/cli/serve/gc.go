package serve

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// minGarbage is how much a server may allocate between two collections, however small its heap.
// With Go's default, a small heap is collected dozens of times a second under load.
const minGarbage = 64 << 20

// setGCPercent sets the GC percentage for the current live heap, now and after every
// collection. No fixed percentage suits both small and large heaps. The memory limit still applies.
func setGCPercent() {
	runtime.AddCleanup(new([32]byte), func(struct{}) { setGCPercent() }, struct{}{}) // tiny objects may never be cleaned up
	debug.SetGCPercent(gcPercent(liveHeap()))
}

func gcPercent(live uint64) int { return max(100, int(minGarbage*100/live)) }

// liveHeap returns the live heap size, but at least Go's minimum heap size, which also scales with
// the percentage.
func liveHeap() uint64 { return max(readMetric("/gc/heap/live:bytes"), 4<<20) }

func readMetric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// releaseIdleMemory calls tidy and returns unused memory to the OS whenever the server becomes
// idle. Otherwise Go would keep minGarbage resident. It never returns.
func releaseIdleMemory(tidy func()) {
	var atRelease, atTick uint64 // total bytes allocated as of the last release and tick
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

// worthReleasing reports whether the heap may hold a lot of garbage whose memory will not be
// needed again soon, judging by the bytes allocated since the last release and the last tick.
func worthReleasing(live, sinceRelease, sinceTick uint64) bool {
	garbage := min(sinceRelease, max(minGarbage, live)) // an upper bound
	return garbage >= live/4 && garbage >= 4<<20 && sinceTick < garbage/3
}
