package machine

import (
	"hash/maphash"
	"math/bits"
)

// index finds the tombstones of a generation by key. It is an open-addressing hash table that
// stores only offsets; the keys are in the tombstones. An entry takes 4 to 16 bytes and a miss
// reads one cache line, whereas a Go map takes 25 bytes and reads two.
type index struct {
	// The low half of a slot is an offset, which is less than MinRemembered. The high half is
	// part of the hash with its lowest bit set, so 0 means an empty slot.
	slots []uint32 // the length is a power of two; at least half are empty
}

func newIndex(size int) index { return index{make([]uint32, size)} }

// put adds an offset. Duplicate keys are allowed.
func (x *index) put(hash uint64, place uint32) {
	for i := hash; ; i++ {
		if slot := &x.slots[i&uint64(len(x.slots)-1)]; *slot == 0 {
			*slot = slotTag(hash) | place
			return
		}
	}
}

// last returns the most recently added offset under hash for which right returns true.
func (x *index) last(hash uint64, right func(place uint32) bool) (place uint32, ok bool) {
	if len(x.slots) == 0 {
		return 0, false
	}
	for i, want := hash, slotTag(hash); ; i++ {
		switch slot := x.slots[i&uint64(len(x.slots)-1)]; {
		case slot == 0:
			return place, ok
		case slot&^(MinRemembered-1) == want && right(slot&(MinRemembered-1)):
			place, ok = slot&(MinRemembered-1), true
		}
	}
}

func slotTag(hash uint64) uint32 { return uint32(hash>>32)&^(MinRemembered-1) | MinRemembered }

// hashMinted hashes a lease ID or token. Values minted together usually end together, so each
// run of 16 maps to adjacent slots.
func hashMinted(id uint64) uint64 {
	high, low := bits.Mul64(id/16^0x9e3779b97f4a7c15, 0xd1342543de82ef95)
	return (high^low)&^15 + id%16 + id<<49
}

// seed makes the hashes of client-chosen IDs unpredictable, so clients cannot force
// collisions.
var seed = maphash.MakeSeed()

// hash omits the principal, because a request is looked up both with and without one.
func (r requestKey) hash() uint64 {
	return maphash.Comparable(seed, [2]uint64{uint64(r.lease), uint64(r.request)})
}
