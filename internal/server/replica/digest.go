package replica

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease/machine"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// Replicas verify each other. Each keeps a digest of everything that it has applied, and once a
// second compares it with the voters' digests at the same entry. Replicas of the same log can
// only differ because of memory corruption, disk corruption or a bug. A replica that disagrees
// with the majority stops permanently, before it grants more locks from an incorrect state.
//
// The digest covers the entries and their effects as numbers. It must never include text or
// encodings specific to this build, or different builds would disagree.

// chain is a running digest of the log, starting at the first entry from which every member can
// compute it. It is stored in snapshots.
type chain struct {
	Begun uint64 `json:"begun"` // index of the first entry; chains are comparable only if it is equal
	Index uint64 `json:"index"` // index of the last entry
	Sum   uint64 `json:"sum"`
}

// add mixes numbers into the digest.
func (c *chain) add(list ...uint64) {
	for _, n := range list {
		// The finalizer of SplitMix64 (Steele, Lea and Flood, OOPSLA 2014).
		n += c.Sum*0x9e3779b97f4a7c15 + 0x632be59bd9b4e019
		n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
		n = (n ^ n>>27) * 0x94d049bb133111eb
		c.Sum = n ^ n>>31
	}
}

// addEntry adds a raw log entry.
func (c *chain) addEntry(l *raft.Log) {
	c.Index = l.Index
	c.add(l.Index, l.Term, uint64(len(l.Data)), uint64(crc32.Checksum(l.Data, castagnoli)))
}

// addOutcome adds the effects of a batch.
func (c *chain) addOutcome(out *machine.Outcome, revision, lastToken uint64) {
	n := &out.Counts
	c.add(revision, lastToken, uint64(n.Leases), uint64(n.Locks), uint64(n.Waiters), uint64(n.Holds))
	for i := range out.Results {
		switch r := &out.Results[i]; {
		case r.Refusal != nil:
			c.add(3)
		case r.Hold != nil:
			c.add(2, uint64(r.Hold.Token))
		case r.Waiting:
			c.add(1)
		default:
			c.add(0)
		}
	}
}

// addConfiguration adds a committed configuration.
func (c *chain) addConfiguration(index uint64, servers raft.Configuration) {
	c.Index = index
	c.add(index)
	for _, s := range servers.Servers {
		c.add(uint64(s.Suffrage), uint64(crc32.Checksum([]byte(s.ID), castagnoli)), uint64(crc32.Checksum([]byte(s.Address), castagnoli)))
	}
}

// sums holds the recent values of this node's chain, for comparison with other members. It is
// written by the goroutine that applies entries.
type sums struct {
	mu       sync.Mutex
	begun    uint64
	list     []sum                 // up to recentSums, in order of index
	reported map[raft.ServerID]sum // see report
}

type sum struct{ index, sum uint64 }

// recentSums is how many values a node keeps, which is a few seconds' worth at peak load.
const recentSums = 1 << 13

// add appends a value. A value from a chain with a different first entry replaces all others.
func (s *sums) add(c chain) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.begun != c.Begun || len(s.list) > 0 && c.Index <= s.lastLocked().index {
		s.begun, s.list, s.reported = c.Begun, nil, make(map[raft.ServerID]sum)
	}
	s.list = append(s.list[max(len(s.list)+1-recentSums, 0):], sum{c.Index, c.Sum})
}

func (s *sums) lastLocked() sum {
	if len(s.list) == 0 {
		return sum{}
	}
	return s.list[len(s.list)-1]
}

// last returns the chain's first index, which is 0 if there is no chain, and its newest value.
func (s *sums) last() (begun uint64, last sum) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.begun, s.lastLocked()
}

// report stores the digest that another node sent with its request.
func (s *sums) report(id raft.ServerID, begun uint64, value sum) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if begun == s.begun && begun != 0 {
		s.reported[id] = value
	}
}

// lastReported returns the digest that another node last sent.
func (s *sums) lastReported(id raft.ServerID) sum {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reported[id]
}

// at returns the digest after the given entry, if it is still retained.
func (s *sums) at(begun, index uint64) (uint64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i, found := slices.BinarySearchFunc(s.list, index, func(x sum, index uint64) int { return cmp.Compare(x.index, index) })
	if !found || begun != s.begun {
		return 0, false
	}
	return s.list[i].sum, true
}

// DivergedError indicates that this node's state differs from the other voters'. It is stored in
// the data directory, so that the node never serves again.
type DivergedError struct {
	NodeID string `json:"nodeId"`
	Index  uint64 `json:"index"` // the entry after which the digests were compared
	Ours   uint64 `json:"ours"`
	Theirs uint64 `json:"theirs"`
	// Alone reports that a majority of the voters has Theirs. Otherwise no digest
	// has a majority, and all voters must stop.
	Alone bool `json:"alone"`
}

func (e *DivergedError) Error() string {
	what := fmt.Sprintf("member %s has stopped permanently: after log entry %d its state digest is %016x, but ", e.NodeID, e.Index, e.Ours)
	if e.Alone {
		return what + fmt.Sprintf("the majority's is %016x; its disk or memory is corrupt, or this is a bug: "+
			"%s", e.Theirs, datadir.StartAnew(e.NodeID))
	}
	return what + fmt.Sprintf("another voter's is %016x and neither has a majority; the correct state is unknown, so all voters stop: "+
		"restore a backup, or run distlock cluster recover on one member's directory", e.Theirs)
}

// Differing returns how many members disagreed with the majority of voters at the last check.
func (r *Replica) Differing() int { return int(r.digests.differing.Load()) }

// Digest returns this node's state digest after the entry at index, or after the last entry if
// index is 0, along with the index where the digest begins. digest is "" if it is not retained.
func (r *Replica) Digest(index uint64) (begun, at uint64, digest string) {
	begun, last := r.digests.sums.last()
	if index != 0 {
		last.index = index
	}
	found, ok := r.digests.sums.at(begun, last.index)
	if !ok || begun == 0 {
		return 0, 0, ""
	}
	return begun, last.index, fmt.Sprintf("%016x", found)
}

const (
	compareTimeout = time.Second
	recheckTimeout = 3 * time.Second // after a mismatch, for querying all voters about the same entry
)

// digestChecker compares this node's digest with the voters'.
type digestChecker struct {
	*core
	sums      sums
	differing atomic.Int64 // members that disagreed with most voters at the last check
}

// check stops this node permanently if its state has diverged. A comparison interrupted by
// shutdown is ignored, because it lacks the responses of voters that agree.
func (d *digestChecker) check() {
	if err := d.compare(); err != nil && !isClosed(d.life.stopping) {
		d.differing.Store(1)
		d.dir.exclude(err, func(id *identity) { id.Diverged = err })
	}
}

// compare queries every other voter, and repeats the query with a longer timeout if any of them
// differs. It returns an error if this node must stop. A mismatch alone is not enough for that:
// the node stops only if it also lacks an agreeing majority of voters.
func (d *digestChecker) compare() *DivergedError {
	begun, last := d.sums.last()
	if begun == 0 {
		return nil
	}
	all := voters(d.configuration().Servers)
	others := without(all, d.self)
	agreeing := len(all) - len(others) // this node, if it is a voter
	differ := d.mismatches(begun, others, d.queryDigests(others, begun, last, compareTimeout, false))
	if len(differ) > 0 {
		begun, last = d.sums.last()
		answers := d.queryDigests(others, begun, last, recheckTimeout, true)
		differ = d.mismatches(begun, others, answers)
		for _, a := range answers {
			if ours, ok := d.sums.at(begun, a.index); ok && ours == a.sum {
				agreeing++
			}
		}
	}
	d.differing.Store(int64(len(differ)))
	switch {
	case len(differ) == 0:
		return nil
	case 2*agreeing > len(all):
		var names []string
		for id := range differ {
			names = append(names, peer.Name(id))
		}
		slices.Sort(names)
		d.logger.Error("a member's state differs from the majority's; that member must stop", zap.String("nodes", strings.Join(names, ", ")), zap.Uint64("index", last.index))
		return nil
	}
	e := &DivergedError{NodeID: d.nodeID}
	same := make(map[sum]int)
	for _, a := range differ {
		if same[a]++; same[a] >= same[sum{e.Index, e.Theirs}] {
			e.Index, e.Theirs = a.index, a.sum
		}
	}
	e.Alone = 2*same[sum{e.Index, e.Theirs}] > len(all)
	e.Ours, _ = d.sums.at(begun, e.Index)
	return e
}

// mismatches returns the members whose digest differs from this node's. For a member that did
// not respond, it uses the digest that the member last reported.
func (d *digestChecker) mismatches(begun uint64, members []raft.Server, answers map[raft.ServerID]sum) map[raft.ServerID]sum {
	list := make(map[raft.ServerID]sum)
	for _, s := range members {
		a := cmp.Or(answers[s.ID], d.sums.lastReported(s.ID))
		if ours, ok := d.sums.at(begun, a.index); ok && ours != a.sum {
			list[s.ID] = a
		}
	}
	return list
}

// queryDigests requests the members' digests at this node's last entry. A lagging member
// responds with the digest at its own last entry; if exact is set, the request is repeated until
// it catches up. A member that provides no digest in time gets index 0, which matches no entry.
func (d *digestChecker) queryDigests(members []raft.Server, begun uint64, last sum, timeout time.Duration, exact bool) map[raft.ServerID]sum {
	deadline := time.Now().Add(timeout)
	return peer.Gather(members, func(s raft.Server) (_ raft.ServerID, answer sum, _ error) {
		request := &peerpb.DigestRequest{Begun: begun, Index: last.index, Sum: last.sum, NodeId: string(d.self)}
		for {
			resp, err := peer.Call(d.peers, peer.EndpointOf(s), time.Until(deadline), peerpb.PeerServiceClient.Digest, request)
			if err == nil && resp.GetIndex() != 0 {
				answer = sum{resp.GetIndex(), resp.GetSum()}
			}
			if !exact || answer.index == last.index || time.Now().After(deadline) || !d.life.sleep(timeout/30) {
				return s.ID, answer, nil
			}
		}
	})
}

// Digest implements the service.
func (s *peerService) Digest(_ context.Context, q *peerpb.DigestRequest) (*peerpb.DigestResponse, error) {
	a := &peerpb.DigestResponse{}
	s.sums.report(raft.ServerID(q.GetNodeId()), q.GetBegun(), sum{q.GetIndex(), q.GetSum()})
	if found, ok := s.sums.at(q.GetBegun(), q.GetIndex()); ok {
		a.Index, a.Sum = q.GetIndex(), found
	} else if begun, last := s.sums.last(); begun == q.GetBegun() && last.index < q.GetIndex() {
		a.Index, a.Sum = last.index, last.sum
	}
	return a, nil
}
