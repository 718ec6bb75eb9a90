package division

import (
	"crypto/sha256"
	"slices"
)

// Plan returns the fewest moves that give every item to a member, and make the members' loads differ by
// at most one. The result maps items to their new owners.
//
// The items are those of the list and those that have an owner. members is sorted, and includes every owner.
// After any of the moves, Plan returns exactly the others. Workers therefore agree although their views differ in age.
func Plan(list List, owners map[string]uint64, members []uint64) map[string]uint64 {
	if len(members) == 0 {
		return nil
	}
	var pool []string // the items that move
	for _, item := range list.Items {
		if owners[item] == 0 {
			pool = append(pool, item)
		}
	}
	pool = scattered(pool)
	loads := make(map[uint64][]string, len(members))
	for item, owner := range owners {
		loads[owner] = append(loads[owner], item)
	}
	quotas := quotasOf(len(pool)+len(owners), loads, members)
	for _, m := range members {
		if surplus := len(loads[m]) - quotas[m]; surplus > 0 {
			pool = append(pool, scattered(loads[m])[:surplus]...)
		}
	}
	moves := make(map[string]uint64, len(pool))
	for _, m := range members {
		for range quotas[m] - len(loads[m]) {
			moves[pool[0]], pool = m, pool[1:]
		}
	}
	return moves
}

// scattered sorts items by their SHA-256, so that similar names, which often have similar loads, go to different members.
func scattered(items []string) []string {
	keyed := make([]string, len(items))
	for i, item := range items {
		sum := sha256.Sum256([]byte(item))
		keyed[i] = string(sum[:]) + item
	}
	slices.Sort(keyed)
	for i := range keyed {
		keyed[i] = keyed[i][sha256.Size:]
	}
	return keyed
}

// quotasOf returns how many items each member should have. The remainder stays with members that
// already have more than the rest, because that saves moves.
func quotasOf(total int, loads map[uint64][]string, members []uint64) map[uint64]int {
	base, remainder := total/len(members), total%len(members)
	quotas := make(map[uint64]int, len(members))
	for _, wantFull := range []bool{true, false} {
		for _, m := range members {
			if isFull := len(loads[m]) > base; isFull != wantFull {
				continue
			}
			quotas[m] = base
			if remainder > 0 {
				quotas[m]++
				remainder--
			}
		}
	}
	return quotas
}
