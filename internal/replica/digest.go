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

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease/machine"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// Replicas check each other. Each keeps a digest of everything that it has
// applied, and once a second asks the voters for theirs after the same entry.
// If replicas of one log differ, a memory or disk is damaged, or there is a
// bug: a replica that does not agree with a majority stops for good, before
// more is granted from a wrong state.
//
// The digest is over the entries and their effects, as numbers: never over a
// text or an encoding of this build, or the next build would differ.

// chain is the digest of the entries of a log, starting with the entry from
// which every member can compute it. It is kept in snapshots.
type chain struct {
	Begun uint64 `json:"begun"` // index of its first entry: only chains with the same first entry can be compared
	Index uint64 `json:"index"` // of its last entry
	Sum   uint64 `json:"sum"`
}

// digestLevel is the level from which digests are kept.
const digestLevel machine.Level = 3

// add adds numbers to the digest.
func (c *chain) add(list ...uint64) {
	for _, n := range list {
		// The finalizer of SplitMix64 (Steele, Lea and Flood, OOPSLA 2014).
		n += c.Sum*0x9e3779b97f4a7c15 + 0x632be59bd9b4e019
		n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
		n = (n ^ n>>27) * 0x94d049bb133111eb
		c.Sum = n ^ n>>31
	}
}

// entry adds a log entry, as it is in the log.
func (c *chain) entry(l *raft.Log) {
	c.Index = l.Index
	c.add(l.Index, l.Term, uint64(len(l.Data)), uint64(crc32.Checksum(l.Data, castagnoli)))
}

// outcome adds the effects of a batch.
func (c *chain) outcome(out *machine.Outcome, revision, lastToken uint64) {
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

// configuration adds a committed configuration.
func (c *chain) configuration(index uint64, servers raft.Configuration) {
	c.Index = index
	c.add(index)
	for _, s := range servers.Servers {
		c.add(uint64(s.Suffrage), uint64(crc32.Checksum([]byte(s.ID), castagnoli)), uint64(crc32.Checksum([]byte(s.Address), castagnoli)))
	}
}

// sums has the recent values of this node's chain, for the other members. The
// goroutine that applies writes it.
type sums struct {
	mu       sync.Mutex
	begun    uint64
	list     []sum                 // up to recentSums, in order of index
	reported map[raft.ServerID]sum // see report
}

type sum struct{ index, sum uint64 }

// recentSums is how many values a node keeps: some seconds at the highest rate.
const recentSums = 1 << 13

// add adds a value; a value of a chain with another beginning replaces all.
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

// last returns the newest value, and where the chain begins; 0 for no chain.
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

// at returns the value after an entry, if it is still there.
func (s *sums) at(begun, index uint64) (uint64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i, found := slices.BinarySearchFunc(s.list, index, func(x sum, index uint64) int { return cmp.Compare(x.index, index) })
	if !found || begun != s.begun {
		return 0, false
	}
	return s.list[i].sum, true
}

// DivergedError says that this node's state differs from the other voters'. It
// is kept in the directory: the node does not serve again.
type DivergedError struct {
	NodeID string `json:"nodeId"`
	Index  uint64 `json:"index"` // of the entry after which the digests were compared
	Ours   uint64 `json:"ours"`
	Theirs uint64 `json:"theirs"`
	// Alone reports that a majority of the voters has Theirs. Otherwise no digest
	// has a majority, and all voters must stop.
	Alone bool `json:"alone"`
}

func (e *DivergedError) Error() string {
	what := fmt.Sprintf("node %s is stopped for good: after log entry %d the digest of its state is %016x, and ", e.NodeID, e.Index, e.Ours)
	if e.Alone {
		return what + fmt.Sprintf("that of most voters %016x; its disk or memory is damaged, or this is a bug: "+
			"%s", e.Theirs, datadir.StartAnew(e.NodeID))
	}
	return what + fmt.Sprintf("another voter's is %016x, with no majority for either: nobody can tell which is right, and all stop; "+
		"restore a backup, or make one member's directory a cluster of its own with distlock cluster recover", e.Theirs)
}

// Differing returns how many members had a state that is not that of most
// voters, when this node last asked.
func (r *Replica) Differing() int { return int(r.digests.differing.Load()) }

// Digest returns the digest of this node's state after a log entry, or after its
// last one for 0, and where the digest begins; "" where it is not kept.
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
	recheckTimeout = 3 * time.Second // after a mismatch, to ask all voters about the same entry
)

// digestChecker compares this node's digest with the voters'.
type digestChecker struct {
	*core
	sums      sums
	differing atomic.Int64 // members that disagreed with most voters at the last check
}

// check stops this node permanently if its state has diverged. A comparison that a shutdown cut
// short does not count, because it lacks the answers of voters that agree.
func (d *digestChecker) check() {
	if err := d.compare(); err != nil && !isClosed(d.life.stopping) {
		d.differing.Store(1)
		d.dir.exclude(err, func(id *identity) { id.Diverged = err })
	}
}

// compare asks every other voter, and for a while once more when one of
// them differs. An error says that this node has to stop: not because it
// mismatches from another voter, but because it does not agree with a majority of
// the voters.
func (d *digestChecker) compare() *DivergedError {
	begun, last := d.sums.last()
	if begun == 0 {
		return nil
	}
	all := voters(d.configuration().Servers)
	others := without(all, d.self)
	agreeing := len(all) - len(others) // this node, if it is a voter
	differ := d.mismatches(begun, others, d.askDigests(others, begun, last, compareTimeout, false))
	if len(differ) > 0 {
		begun, last = d.sums.last()
		answers := d.askDigests(others, begun, last, recheckTimeout, true)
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
		d.logger.Error("the state of a member differs from that of most voters: it must stop", zap.String("nodes", strings.Join(names, ", ")), zap.Uint64("index", last.index))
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

// mismatches returns the members whose state is not this node's, by their answers
// or, without an answer, by what they said before.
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

// askDigests asks members for their digests after this node's last entry. A member that is not
// that far answers with the digest of its own last entry; with exact, it is asked again until it
// is. A member that gives no digest in time has index 0, which matches no entry.
func (d *digestChecker) askDigests(members []raft.Server, begun uint64, last sum, timeout time.Duration, exact bool) map[raft.ServerID]sum {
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
