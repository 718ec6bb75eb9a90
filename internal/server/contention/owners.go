package contention

import (
	"maps"
	"slices"
	"strings"
)

// maxOwners limits the names in a charges map. Beyond it, the half with the least waiting is
// dropped, so a share can be slightly too low.
const maxOwners = 4096

// charge is the waiting that is charged to an owner or a workload.
type charge struct {
	waited float64
	worst  Moment // the single hold that caused the most waiting
}

func (c *charge) add(other charge) {
	c.waited += other.waited
	if other.worst.isWorseThan(c.worst) {
		c.worst = other.worst
	}
}

// charges maps owners or workloads to their charges.
type charges map[string]charge

func (m charges) add(name string, c charge) {
	sum := m[name]
	sum.add(c)
	m[name] = sum
}

// trim drops the half of the names with the least waiting, and passes them to dropped.
func (m charges) trim(dropped func(name string, c charge)) {
	waited := make([]float64, 0, len(m))
	for _, c := range m {
		waited = append(waited, c.waited)
	}
	slices.Sort(waited)
	median := waited[len(m)/2]
	ties := len(m)/2 - slices.Index(waited, median) // how many names with the median to drop
	for name, c := range m {
		if c.waited == median && ties > 0 {
			ties--
		} else if c.waited >= median {
			continue
		}
		dropped(name, c)
		delete(m, name)
	}
}

// largest returns the first maxShares shares.
func (m charges) largest() (shares []Share) {
	for name, c := range m {
		shares = addShare(shares, Share{name, c.waited})
	}
	return shares
}

// owners sums the waiting behind each owner.
type owners struct {
	byName charges
	// dropped sums the owners that byName has dropped, by workload, because many small pods can be a large workload.
	dropped charges
}

func (o *owners) reset() { o.byName, o.dropped = emptied(o.byName), emptied(o.dropped) }

func (o *owners) add(owner string, c charge) {
	if c.waited <= 0 {
		return
	}
	o.byName.add(owner, c)
	if len(o.byName) > maxOwners {
		o.byName.trim(func(name string, c charge) { o.addDropped(workloadOf(name), c) })
	}
}

func (o *owners) addDropped(workload string, c charge) {
	if isWorkload(workload) {
		o.dropped.add(workload, c)
	}
	if len(o.dropped) > maxOwners {
		o.dropped.trim(func(string, charge) {})
	}
}

func (o *owners) addAll(other *owners) {
	for owner, c := range other.byName {
		o.add(owner, c)
	}
	for workload, c := range other.dropped {
		o.addDropped(workload, c)
	}
}

// byWorkload sums the owners of each workload. A workload with a single owner has that owner's name.
// The owners of the first holder's workload stay separate if that holder stands out among them.
func (o *owners) byWorkload(first Share) charges {
	sums, rival, firstWorkload := maps.Clone(o.dropped), 0.0, workloadOf(first.Name)
	for owner, c := range o.byName {
		workload := workloadOf(owner)
		sums.add(workload, c)
		if workload == firstWorkload && owner != first.Name {
			rival = max(rival, c.waited)
		}
	}
	standsOut := first.Waited >= 2*rival && first.Waited >= sums[firstWorkload].waited/4
	if standsOut {
		delete(sums, firstWorkload)
	}
	for owner, c := range o.byName {
		workload := workloadOf(owner)
		isSeparate, isOnlyOwner := standsOut && workload == firstWorkload, sums[workload].waited == c.waited
		if isSeparate || isOnlyOwner {
			delete(sums, workload)
			sums[owner] = c
		}
	}
	return sums
}

// withoutProcessID returns "host" for "host:4711", which is the form of the clients' default owner.
func withoutProcessID(owner string) string {
	rest := owner
	for rest != "" && isDigit(rest[len(rest)-1]) {
		rest = rest[:len(rest)-1]
	}
	host, hasColon := strings.CutSuffix(rest, ":")
	if hasColon && host != "" && rest != owner {
		return host
	}
	return owner
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

// workloadOf returns "audit-*" for "audit-29123456-x2k9p" and for "audit-3.example.com".
// It returns an owner without a generated suffix unchanged.
func workloadOf(owner string) string {
	host, _, _ := strings.Cut(owner, ".")
	stem := host
	for {
		dash := strings.LastIndexByte(stem, '-')
		if dash <= 0 || !isGenerated(stem[dash+1:]) {
			break
		}
		stem = stem[:dash]
	}
	if stem == host {
		return owner
	}
	return stem + "-*"
}

func isWorkload(name string) bool { return strings.HasSuffix(name, "-*") }

// isGenerated reports whether a part of a name is a number, a hash or a random suffix. Kubernetes
// leaves the vowels out of those. A short part such as "v2" or "k8s" is a word.
func isGenerated(part string) bool {
	digits, consonants := 0, 0
	for _, c := range []byte(part) {
		if isDigit(c) {
			digits++
		} else if strings.IndexByte("bcdfghjklmnpqrstvwxz", c) >= 0 {
			consonants++
		}
	}
	if digits > 0 {
		return digits == len(part) || len(part) >= 4
	}
	return len(part) >= 5 && consonants == len(part)
}
