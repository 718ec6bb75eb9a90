package contention

import (
	"net/netip"
	"strings"
)

// owners sums the waiting behind each owner.
type owners struct {
	byName charges
	// dropped sums the owners that byName has dropped, by workload, because many small pods can be a large workload.
	dropped    charges
	hasDropped bool
	worst      Moment // the hold that caused the most waiting
}

func (o *owners) reset() {
	o.byName.reset()
	o.dropped.reset()
	o.hasDropped, o.worst = false, Moment{}
}

func (o *owners) add(c charge) {
	if c.Waited <= 0 {
		return
	}
	o.byName.add(c)
	o.addHold(c.worst)
	if len(o.byName.list) > maxOwners {
		o.hasDropped = true
		o.byName.trim(func(c charge) {
			c.Name = workloadOf(c.Name)
			o.addDropped(c)
		})
	}
}

func (o *owners) addHold(m Moment) {
	if m.isWorseThan(o.worst) {
		o.worst = m
	}
}

// count returns the number of owners, up to maxOwners.
func (o *owners) count() int {
	if o.hasDropped {
		return maxOwners
	}
	return len(o.byName.list)
}

func (o *owners) addDropped(c charge) {
	if isWorkload(c.Name) {
		o.dropped.add(c)
	}
	if len(o.dropped.list) > maxOwners {
		o.dropped.trim(func(charge) {})
	}
}

func (o *owners) addAll(other *owners) {
	o.hasDropped = o.hasDropped || other.hasDropped
	o.addHold(other.worst)
	for _, c := range other.byName.list {
		o.add(c)
	}
	for _, c := range other.dropped.list {
		o.addDropped(c)
	}
}

// byWorkload sums the owners of each workload. A workload with a single owner has that owner's name.
// The owners of the first holder's workload stay separate if that holder stands out among them.
func (o *owners) byWorkload(first Share) (result charges) {
	var sums charges
	for _, c := range o.dropped.list {
		sums.add(c)
	}
	rival, firstWorkload := 0.0, workloadOf(first.Name)
	for _, c := range o.byName.list {
		workload := workloadOf(c.Name)
		if workload == firstWorkload && c.Name != first.Name {
			rival = max(rival, c.Waited)
		}
		sums.add(charge{Share{workload, c.Waited}, c.worst})
	}
	standsOut := first.Waited >= 2*rival && first.Waited >= sums.find(firstWorkload).Waited*minBlame
	isReplaced := make(map[string]bool)
	for _, c := range o.byName.list {
		workload := workloadOf(c.Name)
		isSeparate, isOnlyOwner := standsOut && workload == firstWorkload, sums.find(workload).Waited == c.Waited
		if isSeparate || isOnlyOwner {
			isReplaced[workload] = true
			result.add(c)
		}
	}
	for _, c := range sums.list {
		if !isReplaced[c.Name] {
			result.add(c)
		}
	}
	return result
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
// It returns an owner without a generated suffix unchanged. So it does if the rest would say nothing
// about the work, as for a machine that is named after its address or ID ("ip-10-0-1-23", "i-0a1b2c3d").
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
	if stem == host || len(stem) == 1 || isAddress(host[len(stem)+1:]) {
		return owner
	}
	return stem + "-*"
}

func isAddress(suffix string) bool {
	if strings.Count(suffix, "-") != 3 {
		return false
	}
	_, err := netip.ParseAddr(strings.ReplaceAll(suffix, "-", "."))
	return err == nil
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
