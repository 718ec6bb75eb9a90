package replica

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/peer"
)

// canvass tracks this node's part in an election, which on slow disks outlasts raft's timeouts.
type canvass struct {
	mu      sync.Mutex
	term    uint64    // of its latest candidacy
	pending int       // unanswered vote requests in that term
	closed  bool      // a voter has rejected it in that term, or raft no longer counts the votes
	votedIn uint64    // the term in which it last voted for another candidate
	votedAt time.Time // zero once a leader has called
}

// begin and end enclose a vote request.
func (c *canvass) begin(term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if term > c.term {
		c.term, c.pending, c.closed = term, 0, false
	}
	if term == c.term {
		c.pending++
	}
}

func (c *canvass) end(term uint64, rejected bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if term == c.term {
		c.pending--
		c.closed = c.closed || rejected
	}
}

// closeBefore ends the candidacies of earlier terms.
func (c *canvass) closeBefore(term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = c.closed || c.term < term
}

// isOpen reports whether the candidacy in a term has unanswered requests and no rejection.
func (c *canvass) isOpen(term uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return term == c.term && c.pending > 0 && !c.closed
}

func (c *canvass) setVoted(term uint64, at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.votedIn, c.votedAt = term, at
}

func (c *canvass) votedWithin(term uint64, d time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return term == c.votedIn && !c.votedAt.IsZero() && time.Since(c.votedAt) < d
}

// awaitsVotes reports whether this node is a candidate that only needs more time. After a rejection it
// stops waiting, because two candidates could otherwise both wait for the same hung disk.
func (c *core) awaitsVotes() bool { return c.isCandidate() && c.canvass.isOpen(c.raft.CurrentTerm()) }

// inElection reports whether an election is under way that another candidate would only interrupt.
func (c *core) inElection() bool {
	return c.awaitsVotes() || c.canvass.votedWithin(c.raft.CurrentTerm(), c.cfg.ElectionTimeout)
}

// RequestVote implements raft.Transport. It keeps calling an unreachable voter while this node awaits
// votes. It withholds a vote until this node's own is on disk, because raft counts that one as soon
// as its write begins.
func (t *transport) RequestVote(id raft.ServerID, address raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) (err error) {
	node := t.node
	node.canvass.begin(args.Term)
	defer func() { node.canvass.end(args.Term, err == nil && !resp.Granted) }()
	for deadline := time.Now().Add(peer.MaxDiskWait); ; {
		err = t.NetworkTransport.RequestVote(id, peer.Target(id, address), args, resp)
		if err == nil {
			break
		}
		if !node.life.sleep(node.cfg.ElectionTimeout/10) || time.Now().After(deadline) {
			return err
		}
		if !node.awaitsVotes() || node.raft.CurrentTerm() != args.Term {
			return err
		}
	}
	if !resp.Granted {
		return nil
	}
	return node.disk.WaitVote(args.Term, node.life.stopping)
}
