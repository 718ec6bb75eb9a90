package contention

import (
	"hash/maphash"

	"github.com/distlock/distlock/internal/server/history"
)

// requests makes a request for several locks count once, on the lock that blocked it longest. The
// history has a separate entry for each lock, and no link between them. Remembering every wait
// would take too much memory, so a first pass finds these requests with one bit per wait.
type requests struct {
	pass           pass
	seen, repeated bitSet // by Span.Request
	chosen         map[requestKey]choice
}

type pass int

const (
	findRepeats pass = iota // its result is final if there are no repeats
	chooseLocks
	countChosen
)

// requestKey is a hash that identifies a request. 0 stands for none.
type requestKey uint64

type choice struct {
	lock    uint32 // a hash of its name
	blocked float32
}

var seed = maphash.MakeSeed()

func hashLock(name string) uint32 { return uint32(maphash.String(seed, name)) }

func (r *requests) needsAnotherPass() bool { return len(r.repeated) > 0 && r.pass != countChosen }

// add reports whether a wait counts on its lock. If key is not 0, the caller must pass it to offer.
func (r *requests) add(wait *history.Span) (counts bool, key requestKey) {
	if r.pass == findRepeats {
		if r.seen.has(wait.Request) {
			r.repeated.add(wait.Request)
		}
		r.seen.add(wait.Request)
		return true, 0
	}
	if !r.repeated.has(wait.Request) {
		return r.pass == countChosen, 0
	}
	key = requestKey(maphash.Comparable(seed, [2]uint64{wait.Request, uint64(wait.Start)}))
	if r.pass == chooseLocks {
		return false, key
	}
	return r.chosen[key].lock == hashLock(wait.Name), 0
}

// offer records for how long a lock blocked a request. The first of equal offers wins.
func (r *requests) offer(key requestKey, lock string, blocked int64) {
	if r.chosen == nil {
		r.chosen = make(map[requestKey]choice)
	}
	if best, ok := r.chosen[key]; !ok || float32(blocked) > best.blocked {
		r.chosen[key] = choice{hashLock(lock), float32(blocked)}
	}
}

// bitSet is a set of numbers that lie close together. The zero value is empty.
type bitSet map[uint64]uint64

func (s *bitSet) has(n uint64) bool { return (*s)[n/64]&(1<<(n%64)) != 0 }

func (s *bitSet) add(n uint64) {
	if *s == nil {
		*s = make(bitSet)
	}
	(*s)[n/64] |= 1 << (n % 64)
}
