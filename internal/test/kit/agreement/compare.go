package agreement

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/distlock/distlock/client"
)

// State is the server's view of all locks.
type State struct {
	Holds map[Hold]string // with their owners
	Waits map[string]int
}

// Read fetches the server's state.
func Read(ctx context.Context, c *client.Client) (State, error) {
	s := State{Holds: make(map[Hold]string), Waits: make(map[string]int)}
	for k, err := range c.List(ctx, "") {
		if err != nil {
			return s, err
		}
		if len(k.Holders) != k.HolderCount {
			return s, fmt.Errorf("%s: %d of %d holders listed", k.Name, len(k.Holders), k.HolderCount)
		}
		for _, h := range k.Holders {
			s.Holds[Hold{k.Name, uint64(h.Token)}] = h.Owner
		}
		if k.WaiterCount > 0 {
			s.Waits[k.Name] = k.WaiterCount
		}
	}
	return s, nil
}

// Difference lists where the server and the crowds disagree.
type Difference struct {
	// Twice lists holds that the server lacks although a crowd considered them held both
	// before and after the read. Their locks may have been granted to other clients.
	Twice []string
	// Unknown lists holds and waiters on the server that no crowd knows about.
	Unknown []string
	// Missing lists waiters that the server lacks.
	Missing []string
}

// None reports whether the server and the crowds agree.
func (d Difference) None() bool { return len(d.Twice)+len(d.Unknown)+len(d.Missing) == 0 }

func (d Difference) String() string {
	var b strings.Builder
	for _, part := range []struct {
		what string
		list []string
	}{{"considered held but not on the server", d.Twice}, {"on the server but unknown to clients", d.Unknown}, {"waiting but not queued", d.Missing}} {
		if n := len(part.list); n > 0 {
			fmt.Fprintf(&b, "%s: %d: %s; ", part.what, n, strings.Join(part.list[:min(n, 12)], ", "))
		}
	}
	return strings.TrimSuffix(b.String(), "; ")
}

// Compare compares a server state with the crowds' reports from before and after it was read.
// When an operator ends a hold, the holder finds out only later, so holds that operators may
// end are compared only if quiet is set.
func Compare(before []Report, s State, after []Report, quiet bool) (d Difference) {
	believed := map[Hold]int{}
	waits := map[string]int{}
	for _, list := range [][]Report{before, after} {
		for _, r := range list {
			for _, h := range r.Holds {
				believed[h]++
			}
		}
	}
	for _, r := range after {
		for name, n := range r.Waits {
			waits[name] += n
		}
	}
	for h, n := range believed {
		if _, held := s.Holds[h]; !held && n == 2 && (quiet || !strings.HasPrefix(h.Name, "op/")) {
			d.Twice = append(d.Twice, fmt.Sprint(h.Name, "#", h.Token))
		}
	}
	for h, owner := range s.Holds {
		if believed[h] == 0 {
			d.Unknown = append(d.Unknown, fmt.Sprint(h.Name, "#", h.Token, " of ", owner))
		}
	}
	for name, n := range s.Waits {
		if n > waits[name] {
			d.Unknown = append(d.Unknown, fmt.Sprint(n-waits[name], " more for ", name))
		}
	}
	for name, n := range waits {
		if n > s.Waits[name] {
			d.Missing = append(d.Missing, fmt.Sprint(n-s.Waits[name], " for ", name))
		}
	}
	slices.Sort(d.Twice)
	slices.Sort(d.Unknown)
	slices.Sort(d.Missing)
	return d
}
