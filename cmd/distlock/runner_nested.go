//go:build linux || darwin

package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/distlock/distlock/fence"
)

// heldLocksEnv is the environment variable that lists the locks held by all enclosing runs. Each
// line has a lease ID, a token and a quoted lock name.
const heldLocksEnv = "DISTLOCK_HELD"

const (
	enclosingKey = "distlock.enclosing" // the metadata entry that lists the holds of the enclosing runs
	maxMetadata  = 4 << 10              // the server's limit, in bytes
)

// enclosingLock is a lock that an enclosing run holds.
type enclosingLock struct {
	leaseID uint64
	token   fence.Token
	name    string
}

// reference identifies the hold in the server's format. A checksum stands for the name, which
// readers of the metadata may not be allowed to see.
func (k enclosingLock) reference() string {
	var sum uint16
	for _, b := range []byte(k.name) {
		sum = sum*31 + uint16(b)
	}
	return fmt.Sprintf("%d/%04x", k.token, sum)
}

// enclosingLocks returns the locks of the enclosing runs, outermost first.
func enclosingLocks() (list []enclosingLock) {
	for line := range strings.Lines(os.Getenv(heldLocksEnv)) {
		var k enclosingLock
		if n, _ := fmt.Sscanf(line, "%d %d %q", &k.leaseID, &k.token, &k.name); n == 3 {
			list = append(list, k)
		}
	}
	return list
}

// withEnclosingHolds returns the KEY=VALUE pairs of metadata with the entry that leads `lock why`
// from the enclosing runs to this one. It omits the entry if it would make the metadata invalid.
func withEnclosingHolds(pairs []string, locks []enclosingLock) []string {
	var references []string
	for i, k := range locks {
		if i == 0 || k.token != locks[i-1].token { // one name identifies a hold
			references = append(references, k.reference())
		}
	}
	const prefix = enclosingKey + "="
	isSet := slices.ContainsFunc(pairs, func(pair string) bool { return strings.HasPrefix(pair, prefix) })
	if len(references) == 0 || isSet {
		return pairs
	}
	all := append(slices.Clip(pairs), prefix+strings.Join(references, " "))
	if size := len(strings.Join(all, "")) - len(all); size > maxMetadata { // the separators do not count
		return pairs
	}
	return all
}
