package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/server/replica/peer"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// core is what the components of a Replica share. Open sets the fields above diskProbe, and they
// do not change afterwards.
type core struct {
	cfg          Config
	logger       *zap.Logger
	nodeID       string        // this node's name
	self         raft.ServerID // its name and incarnation
	life         *lifecycle
	dir          *directory
	disk         *logstore.Store
	raft         *raft.Raft
	shutdownRaft func() raft.Future // may be called more than once
	peers        *peer.Network
	transport    *transport // nil without a peer port
	leader       *leaderTracker

	diskProbe diskProbe
	canvass   canvass
	stalled   atomic.Bool               // its disk alone hangs, so this node does not act as leader
	retired   atomic.Bool               // its server is shutting down
	hungAt    atomic.Pointer[time.Time] // when its disk was last found to hang, or nil
	note      atomic.Pointer[note]      // the last one applied; never nil
	successor atomic.Pointer[string]    // the member that it is sending TimeoutNow to, or nil

	// downSince is when this node began to lack a majority, or the zero time after a start. It is nil once the node has seen its cluster serve.
	downSince   atomic.Pointer[time.Time]
	barrierTerm atomic.Uint64 // the last term in which it has led, and applied all earlier entries

	reloading sync.Mutex // held to change raft's reloadable configuration

	mu        sync.Mutex
	committed logstore.Configuration // the last one known to be committed
}

func (c *core) hasPort() bool     { return c.cfg.PeerAddress != "" }
func (c *core) clusterID() string { return c.dir.identity().ClusterID }

// configuration returns the latest configuration, which may not be committed yet.
func (c *core) configuration() logstore.Configuration { return c.disk.Members.Latest() }

// servers returns the members of the latest configuration. The caller must not modify the slice.
func (c *core) servers() []raft.Server { return c.configuration().Servers.Servers }

func (c *core) voterCount() int { return len(voters(c.configuration().Servers)) }

// quorum returns the number of voters that make a majority.
func (c *core) quorum() int { return c.voterCount()/2 + 1 }

func (c *core) server(id raft.ServerID) (raft.Server, bool) {
	for _, s := range c.servers() {
		if s.ID == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

func (c *core) committedConfiguration() logstore.Configuration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.committed
}

func (c *core) setCommitted(configuration logstore.Configuration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if configuration.Index >= c.committed.Index {
		c.committed = configuration
	}
}

func voters(c raft.Configuration) []raft.Server {
	return slices.DeleteFunc(slices.Clone(c.Servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// without returns a copy of servers that lacks the one with the given ID.
func without(servers []raft.Server, id raft.ServerID) []raft.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.ID == id })
}

func contains(servers []raft.Server, id raft.ServerID) bool {
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id })
}

// leadsIn reports whether raft considers this node the leader of a term.
func (c *core) leadsIn(term uint64) bool {
	return c.raft.State() == raft.Leader && c.raft.CurrentTerm() == term
}

// needsFollowers reports whether this node leads and cannot commit an entry without a follower's
// acknowledgment. Only raft's goroutine gets a stable result.
func (c *core) needsFollowers() bool {
	return isClosed(c.life.started) && c.raft.State() == raft.Leader && c.voterCount() > 1
}

// needsVotes reports whether a candidate is this node, and cannot win without another member's vote.
// Only raft's goroutine gets a stable result.
func (c *core) needsVotes(candidate string) bool {
	return candidate == c.cfg.PeerAddress && c.isCandidate() && c.voterCount() > 1
}

func (c *core) isCandidate() bool {
	return isClosed(c.life.started) && c.raft.State() == raft.Candidate
}

// wait sends raft a request and waits for the response. After a disk failure, raft's goroutine
// may exit without responding, so wait also returns in that case. This costs one goroutine per
// call.
func (c *core) wait(request func() raft.Future) error { return c.waitUnless(nil, request) }

// waitUnless is wait, but returns errStalled once stalled is closed.
func (c *core) waitUnless(stalled <-chan struct{}, request func() raft.Future) error {
	answer := make(chan error, 1)
	go func() { answer <- request().Error() }()
	select {
	case err := <-answer:
		return err
	case <-stalled:
		return errStalled
	case <-c.disk.RaftExited():
		return raft.ErrRaftShutdown
	}
}

// shutDownRaftAfterExit releases the callers that wait for room in raft's queue if its goroutine exits.
// It returns at the latest when the node is closed.
func (c *core) shutDownRaftAfterExit() {
	select {
	case <-c.disk.RaftExited():
		c.shutdownRaft()
	case <-c.peers.Context().Done():
	}
}

// queryOthers requests the state of all servers except this node, in parallel. Servers that do
// not respond in time are omitted.
func (c *core) queryOthers(servers []raft.Server, timeout time.Duration) map[raft.ServerID]*peerpb.AboutResponse {
	return c.gatherStates(servers, timeout, c.peers.About)
}

// probeOthers is queryOthers with fresh sync times: members with an idle disk write to it first.
func (c *core) probeOthers(servers []raft.Server, timeout time.Duration) map[raft.ServerID]*peerpb.AboutResponse {
	return c.gatherStates(servers, timeout, c.peers.AboutDisk)
}

func (c *core) gatherStates(servers []raft.Server, timeout time.Duration,
	query func(peer.Endpoint, time.Duration) (*peerpb.AboutResponse, error),
) map[raft.ServerID]*peerpb.AboutResponse {
	return peer.Gather(without(servers, c.self), func(s raft.Server) (raft.ServerID, *peerpb.AboutResponse, error) {
		about, err := query(peer.EndpointOf(s), timeout)
		return s.ID, about, err
	})
}

// A member within these limits counts as caught up. Under load, a few batches of up to 4 MiB are
// always in flight.
const (
	maxLagEntries = 1000
	maxLagBytes   = 8 << 20
)

// maxLag combines both limits into a number of entries.
func (c *core) maxLag() uint64 { return uint64(min(maxLagEntries, c.disk.Within(maxLagBytes))) }

// stallTimeout is how long a write may take before the disk counts as stalled.
func (c *core) stallTimeout() time.Duration { return max(time.Second, c.cfg.ElectionTimeout) }

// markServed records that a restored history is in use, which fixes where its tokens begin. It
// must be called before the first change, and before another node receives the history.
func (c *core) markServed() error {
	if !c.dir.identity().Unserved {
		return nil
	}
	return c.dir.writeError(c.disk.Try(func() error { return c.dir.update(func(id *identity) { id.Unserved = false }) }))
}
