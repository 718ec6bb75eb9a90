//go:build full

package machine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/distlock/distlock/fence"
)

// TestMemoryIndexesMatchMaps checks that the indexes agree with plain maps as generations
// rotate. It uses IDs that would collide in a poor hash table: unordered, widely spaced, and
// shared by many leases and principals.
func TestMemoryIndexesMatchMaps(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	principals := []string{"", Anonymous, "cert:a", "token:b"}
	for _, step := range []uint64{1, 16, 2 * MinRemembered} {
		m := newMemory()
		leases, tokens, requests := map[LeaseID]uint64{}, map[fence.Token]uint64{}, map[requestKey]uint64{}
		check := func(what string, got *tombstone, n uint64) {
			t.Helper()
			if kept := m.old.at(n) != nil || m.young.at(n) != nil; (got != nil) != kept || got != nil && got.n != n {
				t.Fatalf("step %d: %s of %d is %+v, kept %v", step, what, n, got, kept)
			}
		}
		for i := uint64(1); i <= 3*MinRemembered+1000; i++ {
			id := i * step
			if r.IntN(4) == 0 {
				id = r.Uint64N(1<<50) | 1<<51
			}
			p := tombstone{revision: i, lease: LeaseID(id), cause: EndReleased}
			switch r.IntN(4) {
			case 0: // a request under a lease, possibly a duplicate
				p.lease, p.request = LeaseID(r.Uint64N(50)*step+1), RandomRequest+RequestID(r.Uint64N(100))
			case 1: // one that never had a lease
				p.lease, p.request = 0, RequestID(1+r.Uint64N(1<<40))
				p.parties = &parties{principal: principals[r.IntN(4)]}
			default:
				p.leaseEnd, p.token, p.request = true, fence.Token(id), RequestID(i)
				p.parties = &parties{principal: principals[r.IntN(4)]}
			}
			m.remember(&p)
			if p.leaseEnd {
				leases[p.lease], tokens[p.token] = i, i
			}
			requests[p.requestKey()] = i
			if i%30_011 == 0 {
				m.forget(i - r.Uint64N(MinRemembered))
			}
			if i == 2*MinRemembered+MinRemembered/2 {
				m.forget(i)
			}
			if i%65_000 != 0 && i < 3*MinRemembered+1000 {
				continue
			}
			for id, n := range leases {
				check("the lease", m.lease(id), n)
			}
			for token, n := range tokens {
				check("the token", m.token(token), n)
			}
			for req, n := range requests {
				check("the request", m.exactRequest(req), n)
			}
			for range 1000 { // never added
				id := r.Uint64N(1<<50) | 1<<52
				if p := m.lease(LeaseID(id)); p != nil {
					t.Fatalf("lease %d: %+v", id, p)
				}
			}
		}
	}
}

// TestFloodEvictsOnlyItsOwnTombstones checks that a principal that floods the memory, with any
// command, evicts only its own tombstones, also on a restored machine. Below level 9 the
// latest tombstones are kept, whoever owns them.
func TestFloodEvictsOnlyItsOwnTombstones(t *testing.T) {
	const few, each = 100, 512
	ann, bob := Caller{Principal: "cert:ann"}, Caller{Principal: "cert:bob"}
	for _, c := range []struct {
		name  string
		level Level
		times RequestID // in multiples of MinRemembered
		begin []Command
		flood func(i RequestID) []Command
	}{
		{"unknown requests", NewestLevel, 4, nil, func(i RequestID) []Command { return []Command{&Abandon{Caller: bob, Request: i}} }},
		{"unknown requests under a lease", NewestLevel, 2, []Command{&GrantLease{Caller: bob, Request: 1, TTL: 1}}, func(i RequestID) []Command {
			return []Command{&Abandon{Caller: bob, Lease: 2 + few, Request: RandomRequest + i}}
		}},
		{"locks", NewestLevel, 2, nil, func(i RequestID) []Command {
			return []Command{&Acquire{Caller: bob, Request: i, Names: []string{"b"}, Mode: Exclusive, TTL: 1}, &Abandon{Caller: bob, Request: i}}
		}},
		{"unknown requests at level 8", 8, 2, nil, func(i RequestID) []Command { return []Command{&Abandon{Caller: bob, Request: i}} }},
	} {
		m := NewAt(0, c.level)
		acquire := func(i int) *Acquire {
			return &Acquire{Caller: ann, Request: RequestID(i + 1), Names: []string{"a"}, Mode: Exclusive, TTL: 1}
		}
		m.Apply(Batch{Commands: []Command{&Acquire{Caller: ann, Request: few + 1, Names: []string{"lost"}, Mode: Exclusive, TTL: 1}, &RevokeLease{Caller: ann, Lease: 1}}})
		for i := range few {
			m.Apply(Batch{Commands: []Command{acquire(i), &Abandon{Caller: ann, Request: RequestID(i + 1)}}})
		}
		through := m.revision
		m.Apply(Batch{Commands: c.begin})
		twin := m
		for i := range c.times * MinRemembered / each {
			if i == c.times*MinRemembered/each*5/8 {
				twin = restored(t, snapshotOf(t, m))
			}
			var batch []Command
			for j := range RequestID(each) {
				batch = append(batch, c.flood(2+i*each+j)...)
			}
			for _, x := range slices.Compact([]*Machine{m, twin}) {
				x.Apply(Batch{Commands: batch})
			}
		}
		if n := m.Counts().Remembered; n > 2*MinRemembered {
			t.Errorf("%s: %d are remembered", c.name, n)
		}
		for i := range few {
			r := m.Apply(Batch{Commands: []Command{acquire(i)}}).Results[0].Refusal
			if kept := r != nil && r.Reason == ReasonRequestEnded; kept != (c.level > 8) {
				t.Fatalf("%s: a late duplicate: %+v", c.name, r)
			}
			if c.level <= 8 {
				break
			}
		}
		if c.level <= 8 {
			continue
		}
		if m.memory.last("lost") != 1 {
			t.Errorf("%s: the last token of a lost hold is forgotten", c.name)
		}
		for _, x := range []*Machine{m, twin} {
			x.Apply(Batch{Commands: []Command{&Forget{Through: through}}})
		}
		if m.memory.request(ann.Principal, 1) != nil {
			t.Errorf("%s: Forget missed the carried-over tombstones", c.name)
		}
		if !bytes.Equal(snapshotOf(t, m), snapshotOf(t, twin)) || !bytes.Equal(snapshotOf(t, m), snapshotOf(t, restored(t, snapshotOf(t, m)))) {
			t.Errorf("%s: the snapshots differ", c.name)
		}
	}
}

// TestReleasedBatchesTakeNoMemory checks that a service that releases many locks at a time does not fill the state's
// limit, and that the retry of such a release still succeeds, by any of its locks.
func TestReleasedBatchesTakeNoMemory(t *testing.T) {
	var names []string
	for i := range 50 {
		names = append(names, fmt.Sprintf("orders/%03d", i))
	}
	for level, wantFree := range map[Level]bool{NewestLevel: true, LevelSteppedEnds: true, LevelSteppedEnds - 1: false} {
		m := NewAt(0, level)
		applyAll(m, &Acquire{Request: 1, TTL: 9, Names: names, Mode: Exclusive}, &Release{Name: names[0], Token: 1})
		if bytes := m.Counts().Bytes; (bytes == 0) != wantFree {
			t.Errorf("level %d: %d bytes remain, want none: %t", level, bytes, wantFree)
		}
		m.Raise(NewestLevel)
		m = restored(t, snapshotOf(t, m))
		if r := applyAll(m, &Release{Name: "ledger", Token: 1}).Results[0]; r.Refusal == nil && level != LevelSteppedEnds {
			t.Errorf("level %d: the release of another lock with that token succeeded, want a refusal", level)
		}
		if r := applyAll(m, &Release{Name: names[49], Token: 1}).Results[0]; r.Refusal != nil {
			t.Errorf("level %d: retry = %v, want success", level, r.Refusal)
		}
		if r := applyAll(m, &Release{Caller: Caller{Principal: "other"}, Name: "own", Token: 1}).Results[0]; r.Refusal == nil || r.Refusal.Ended != nil {
			t.Errorf("level %d: another principal's release = %v, want a refusal that reveals nothing", level, r.Refusal)
		}
	}
}
