package contention

import "slices"

const (
	// maxOwners limits the names in charges. Beyond it, the half with the least waiting is
	// dropped, so a share can be slightly too low.
	maxOwners = 4096
	// maxUnindexed is how many names are found faster without a map. Most locks have no more owners.
	maxUnindexed = 8
)

// charge is the waiting that is charged to an owner or a workload.
type charge struct {
	Share
	worst Moment // the single hold that caused the most waiting
}

// charges sums charges by name. The zero value is empty.
type charges struct {
	list  []charge
	index map[string]int // into list; used only beyond maxUnindexed
}

func (cs *charges) reset() { cs.list = cs.list[:0] }

// find returns nil for an unknown name. The result is valid until the next change.
func (cs *charges) find(name string) *charge {
	if len(cs.list) > maxUnindexed {
		if i, ok := cs.index[name]; ok {
			return &cs.list[i]
		}
		return nil
	}
	for i := range cs.list {
		if cs.list[i].Name == name {
			return &cs.list[i]
		}
	}
	return nil
}

func (cs *charges) add(c charge) {
	if sum := cs.find(c.Name); sum != nil {
		sum.Waited += c.Waited
		if c.worst.isWorseThan(sum.worst) {
			sum.worst = c.worst
		}
		return
	}
	cs.list = append(cs.list, c)
	switch n := len(cs.list); {
	case n == maxUnindexed+1:
		cs.index = make(map[string]int)
		cs.buildIndex()
	case n > maxUnindexed:
		cs.index[c.Name] = n - 1
	}
}

func (cs *charges) buildIndex() {
	for i := range cs.list {
		cs.index[cs.list[i].Name] = i
	}
}

// trim drops the half of the names with the least waiting, and passes them to dropped.
func (cs *charges) trim(dropped func(charge)) {
	waited := make([]float64, len(cs.list))
	for i := range cs.list {
		waited[i] = cs.list[i].Waited
	}
	slices.Sort(waited)
	median := waited[len(waited)/2]
	ties := len(waited)/2 - slices.Index(waited, median) // how many names with the median to drop
	cs.list = slices.DeleteFunc(cs.list, func(c charge) bool {
		if c.Waited == median && ties > 0 {
			ties--
		} else if c.Waited >= median {
			return false
		}
		dropped(c)
		return true
	})
	clear(cs.index)
	cs.buildIndex()
}

// largest returns the first maxShares shares.
func (cs *charges) largest() (shares []Share) {
	for i := range cs.list {
		shares = addShare(shares, cs.list[i].Share)
	}
	return shares
}
