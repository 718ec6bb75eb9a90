// Package enclosing tells a process which locks the `distlock run` commands around it hold. The
// process names those holds in its requests' metadata, so that `lock why` can follow a chain from
// a run to the requests made under it. The link only explains waits, and never affects a grant.
package enclosing

import (
	"fmt"
	"maps"
	"os"
	"strings"

	"github.com/distlock/distlock/fence"
)

const (
	// Variable is the environment variable that lists the locks held by all enclosing runs. Each
	// line has a lease ID, a token and a quoted lock name.
	Variable = "DISTLOCK_HELD"
	// Key is the metadata entry that lists the holds of the enclosing runs.
	Key = "distlock.enclosing"

	maxMetadata = 4 << 10 // the server's limit, in bytes
)

// Lock is a lock that an enclosing run holds.
type Lock struct {
	LeaseID uint64
	Token   fence.Token
	Name    string
}

// reference identifies the hold in the server's format. A checksum stands for the name, which
// readers of the metadata may not be allowed to see.
func (k Lock) reference() string {
	var sum uint16
	for _, b := range []byte(k.Name) {
		sum = sum*31 + uint16(b)
	}
	return fmt.Sprintf("%d/%04x", k.Token, sum)
}

// Locks returns the locks of the enclosing runs, outermost first.
func Locks() (list []Lock) {
	for line := range strings.Lines(os.Getenv(Variable)) {
		var k Lock
		if n, _ := fmt.Sscanf(line, "%d %d %q", &k.LeaseID, &k.Token, &k.Name); n == 3 {
			list = append(list, k)
		}
	}
	return list
}

// Holds returns the value for Key, which is "" outside a run.
func Holds() string {
	var references []string
	locks := Locks()
	for i, k := range locks {
		if i == 0 || k.Token != locks[i-1].Token { // one name identifies a hold
			references = append(references, k.reference())
		}
	}
	return strings.Join(references, " ")
}

// Annotate returns metadata with holds under Key, without changing its argument. It adds nothing if
// holds is "", the entry exists, or the metadata would become too large.
func Annotate(metadata map[string]string, holds string) map[string]string {
	if _, isSet := metadata[Key]; isSet || holds == "" {
		return metadata
	}
	size := len(Key) + len(holds)
	for key, value := range metadata {
		size += len(key) + len(value)
	}
	if size > maxMetadata {
		return metadata
	}
	annotated := map[string]string{Key: holds}
	maps.Copy(annotated, metadata)
	return annotated
}
