package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/peer"
)

// reachInterval is how often a member tests its connections, and how long each test may take.
const reachInterval = 5 * time.Second

// reachWatch tests whether this node can connect to the other members. Raft needs only the leader's
// connections, so nothing else notices that a follower cannot forward calls, or could not lead.
// Each test opens a new connection, because a firewall may let existing ones continue.
type reachWatch struct {
	*core

	mu       sync.Mutex
	failures map[raft.ServerID]failedTests
}

// failedTests describes a member's consecutive failed tests.
type failedTests struct {
	count int
	since time.Time
}

// failuresToReport keeps a quick restart or a lost packet from being reported.
const failuresToReport = 2

func (w *reachWatch) run() {
	for w.life.sleep(reachInterval) {
		others := without(w.servers(), w.self)
		errs := w.probe(others, reachInterval)
		if !isClosed(w.life.stopping) {
			w.record(others, errs)
		}
	}
}

// probe returns the errors of the members that do not accept a connection.
func (w *reachWatch) probe(servers []raft.Server, timeout time.Duration) map[raft.ServerID]error {
	return peer.Gather(servers, func(s raft.Server) (raft.ServerID, error, error) {
		return s.ID, w.peers.Probe(peer.EndpointOf(s), timeout), nil
	})
}

func (w *reachWatch) record(others []raft.Server, errs map[raft.ServerID]error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	failures := make(map[raft.ServerID]failedTests)
	for _, s := range others {
		member := []zap.Field{zap.String("member", peer.Name(s.ID)), zap.String("peerAddress", string(s.Address))}
		if errs[s.ID] == nil {
			if w.failures[s.ID].count >= failuresToReport {
				w.logger.Info("can reach a member again", member...)
			}
			continue
		}
		failures[s.ID] = failedTests{w.failures[s.ID].count + 1, cmp.Or(w.failures[s.ID].since, time.Now())}
		if failures[s.ID].count != failuresToReport {
			continue
		}
		member = append(member, zap.Error(errs[s.ID]))
		if w.leader.get().id == s.ID {
			w.logger.Warn("cannot reach the leader, so calls cannot be forwarded to it; check the firewall and its --peer-address", member...)
		} else {
			w.logger.Warn("cannot reach a member; if it is running, check the firewall and its --peer-address", member...)
		}
	}
	w.failures = failures
}

// Reachable reports, by name, whether this node could connect to each other member recently. It does not block.
func (r *Replica) Reachable() map[string]bool {
	r.reach.mu.Lock()
	defer r.reach.mu.Unlock()
	reachable := make(map[string]bool)
	for _, s := range without(r.servers(), r.self) {
		reachable[peer.Name(s.ID)] = r.reach.failures[s.ID].count < failuresToReport
	}
	return reachable
}

// Unreachable returns, by name, the members whose last test failed, and about how long their tests have failed.
// It omits those that respond to this leader's heartbeats, because the last test may predate their return.
func (r *Replica) Unreachable() map[string]time.Duration {
	r.reach.mu.Lock()
	defer r.reach.mu.Unlock()
	unreachable := make(map[string]time.Duration)
	for _, s := range r.servers() {
		f := r.reach.failures[s.ID]
		if f.count == 0 { // always true for a single server, which has no transport
			continue
		}
		if answers, _ := r.transport.followerState(s.ID, 0); !answers {
			unreachable[peer.Name(s.ID)] = time.Since(f.since)
		}
	}
	return unreachable
}

// describeTrouble shortens the error of a probe. It returns "" for nil.
func describeTrouble(err error) string {
	name, isDNS := errors.AsType[*net.DNSError](err)
	number, isErrno := errors.AsType[syscall.Errno](err)
	switch {
	case err == nil:
		return ""
	case isDNS:
		return "cannot resolve its name: " + name.Err
	case isErrno:
		return number.Error()
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return "timed out"
	}
	return strings.ToValidUTF8(fmt.Sprintf("%.300s", err), "?")
}

// suspects returns the members that failed their last test.
func (w *reachWatch) suspects(servers []raft.Server) (list []raft.Server) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range servers {
		if w.failures[s.ID].count > 0 {
			list = append(list, s)
		}
	}
	return list
}
