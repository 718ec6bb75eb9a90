package history

import (
	"maps"
	"strings"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

const (
	// Every hold is listed as long as the rate stays below one hold per perHold, with bursts of up to
	// burst/perHold holds.
	perHold = time.Millisecond
	burst   = 20 * time.Second
	// busyPrefixes is how many prefixes can use their whole budget for contended holds at the same time.
	busyPrefixes = 2
)

// budget decides which short holds are listed. A hold is contended if it waited, or if a request waited
// behind it. Those holds have their own buckets, so that a flood of other holds does not hide any waiting.
type budget struct {
	all       rate
	contended rate            // the contended holds that byPrefix has admitted
	byPrefix  map[string]rate // the contended holds, by topPrefix
}

// admitContended counts an event's hold as contended, and reports whether it may be listed.
// A prefix beyond its own budget takes nothing from the others.
func (b *budget) admitContended(e *machine.Event) bool {
	if b.byPrefix == nil {
		b.byPrefix = make(map[string]rate)
	}
	prefix := topPrefix(e.Locks[0].Name)
	own := b.byPrefix[prefix]
	own.count(e.Stamp, perHold)
	b.byPrefix[prefix] = own
	if own.isHigh() {
		return false
	}
	b.contended.count(e.Stamp, perHold/busyPrefixes)
	return !b.contended.isHigh()
}

// dropIdle forgets the prefixes that have no debt at a stamp.
func (b *budget) dropIdle(stamp int64) {
	maps.DeleteFunc(b.byPrefix, func(_ string, r rate) bool { return r.debtAt(stamp) == 0 })
}

// topPrefix returns "orders/" for "orders/eu/42", and "" for a name without a prefix.
func topPrefix(name string) string {
	rest := strings.TrimLeft(name, "/:")
	return name[:len(name)-len(rest)+strings.IndexAny(rest, "/:")+1]
}

// rate is a token bucket. It uses the events' stamps as its clock, so that a fast log replay does
// not look like a high rate. Counted holds consume tokens too, because listing a sample of a
// sustained flood would only evict older history.
type rate struct {
	debt  time.Duration
	stamp int64
}

func (r *rate) debtAt(stamp int64) time.Duration {
	elapsed := time.Duration(max(stamp-r.stamp, 0))
	return max(r.debt-elapsed, 0)
}

func (r *rate) count(stamp int64, cost time.Duration) {
	r.debt, r.stamp = min(r.debtAt(stamp)+cost, burst+time.Second), stamp
}

func (r *rate) isHigh() bool { return r.debt > burst }
