package machine

// nameHashes stands in for a list of lock names, with a 32-bit FNV-1a hash of each. Snapshots contain it.
type nameHashes string

const hashBytes = 4

func hashNames(names ...string) nameHashes {
	hashes := make([]byte, 0, hashBytes*len(names))
	for _, name := range names {
		h := uint32(2166136261)
		for i := range len(name) {
			h = (h ^ uint32(name[i])) * 16777619
		}
		hashes = append(hashes, byte(h>>24), byte(h>>16), byte(h>>8), byte(h))
	}
	return nameHashes(hashes)
}

func (h nameHashes) contains(name string) bool {
	for want := hashNames(name); len(h) >= hashBytes; h = h[hashBytes:] {
		if h[:hashBytes] == want {
			return true
		}
	}
	return false
}
