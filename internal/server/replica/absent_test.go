package replica

import (
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
)

// replaceLeader adds n4, makes it the leader, and removes the previous one.
func (c *cluster) replaceLeader(address string) *node {
	old := c.leader()
	next := c.start(Config{NodeID: "n4", PeerAddress: address, Join: true})
	eventually(c.t, "n4 is added", func() bool { _, err := old.AddMember(next.MemberID(), next.cfg.PeerAddress, ""); return err == nil })
	eventually(c.t, "n4 votes", func() bool { return old.PromoteMember("n4") == nil })
	eventually(c.t, "n4 leads", func() bool { _, err := old.TransferLeadership("n4"); return err == nil })
	eventually(c.t, "the old leader is removed", func() bool { return next.RemoveMember(old.nodeID) == nil })
	c.stop(old)
	return next
}

// TestAbsentMemberAcceptsReplacement returns a member that has never heard of the leader. If the third
// member has stopped too, it must also vote for that stranger.
func TestAbsentMemberAcceptsReplacement(t *testing.T) {
	for _, thirdStops := range []bool{false, true} {
		t.Run(fmt.Sprintf("third stops %t", thirdStops), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				issue := newCA(t)
				c := newCluster(t, 3, func(cfg *Config) {
					own := issue(cfg.NodeID)
					cfg.PeerTLS = func() *tls.Config { return own }
				})
				c.waitConverged(c.leader())
				others := c.others(c.leader())
				absent := c.stop(c.nodes[others[0]])
				next := c.replaceLeader(memnet.Address())
				if thirdStops {
					c.stop(c.nodes[others[1]])
					time.Sleep(3 * time.Second)
				}
				c.start(absent)
				elapsed.AtMost(t, 3*time.Second, "catching up", func() {
					acquire(t, c.leader().Replica, 1)
					c.waitConverged(next)
				})
			})
		})
	}
}

// TestRetryDoesNotTrustUncommittedChange repeats a removal that the leader has stored, but cannot commit.
func TestRetryDoesNotTrustUncommittedChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		leader := s.leader()
		member := s.nodes[s.others(leader)[0]]
		s.setAll(hangs)
		s.disks[leader.nodeID].Set(fastSync)
		leader.raft.RemoveServer(member.self, 0, 0)
		time.Sleep(100 * time.Millisecond)
		if err := leader.RemoveMember(member.nodeID); !errors.Is(err, lease.ErrOutcomeUnknown) {
			t.Errorf("RemoveMember = %v, want an unknown outcome", err)
		}
	})
}

// useHostOnlyCertificates puts every node on its own host, with a certificate that names only that host.
func useHostOnlyCertificates(t *testing.T) func(*Config) {
	issue := newCA(t)
	return func(cfg *Config) {
		host, port, _ := net.SplitHostPort(cfg.PeerAddress)
		if host == "127.0.0.1" {
			host = cfg.NodeID + ".test"
		}
		own := hostOnlyConfig(t, issue, cfg.NodeID, host)
		cfg.PeerAddress, cfg.PeerListen, cfg.PeerTLS, cfg.Dial = host+":"+port, "127.0.0.1:"+port, own.PeerTLS, own.Dial
		cfg.InitialCluster = maps.Clone(cfg.InitialCluster) // the members share the map
		for name, address := range cfg.InitialCluster {
			_, port, _ := net.SplitHostPort(address)
			cfg.InitialCluster[name] = name + ".test:" + port
		}
	}
}

// TestHostOnlyCertificateNeedsWitness checks that a shared CA does not make every machine a member.
func TestHostOnlyCertificateNeedsWitness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, useHostOnlyCertificates(t))
		c.waitConverged(c.leader())
		others := c.others(c.leader())
		absent := c.stop(c.nodes[others[0]])
		next := c.replaceLeader(memnet.Address())
		returned := c.start(absent)
		c.waitConverged(next)

		c.stop(next)
		for _, cfg := range []Config{c.stop(c.nodes[others[1]]), c.stop(returned)} {
			cfg.ElectionTimeout = time.Hour // so that they have no leader
			returned = c.start(cfg)
		}
		returned.setCommitted(returned.configuration())
		for _, name := range []string{"n9", "n4"} {
			stranger := c.start(Config{NodeID: name, PeerAddress: strings.Replace(memnet.Address(), "127.0.0.1", "other.test", 1), Join: true})
			claimMembership(t, stranger, returned)
			if err := stranger.peers.Probe(returned.endpoint(), 5*time.Second); !isRemoved(err) {
				t.Errorf("Probe by a stranger that calls itself %s = %v, want a rejection", name, err)
			}
			c.stop(stranger)
		}
	})
}

// claimMembership gives a node a configuration that is later than that of member, and contains both.
func claimMembership(t *testing.T, n, member *node) {
	latest := member.configuration()
	servers := latest.Servers.Clone()
	servers.Servers = append(servers.Servers, raft.Server{ID: n.self, Address: raft.ServerAddress(n.cfg.PeerAddress)})
	n.disk.Members.Add(latest.Index+1, servers)
	if err := n.Joined(member.ClusterID()); err != nil {
		t.Fatal(err)
	}
}

func isRemoved(err error) bool { return errors.As(err, new(*peer.RemovedError)) }

func TestMemberWithLeaderRejectsStranger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		leader := c.leader()
		c.waitConverged(leader)
		follower := c.nodes[c.others(leader)[0]]
		eventually(t, "the follower has noticed its leader", func() bool { return follower.leader.get().id != "" })
		stranger := c.start(Config{NodeID: "n9", PeerAddress: memnet.Address(), Join: true})
		claimMembership(t, stranger, follower)
		if err := stranger.peers.Probe(follower.endpoint(), time.Second); !isRemoved(err) {
			t.Errorf("Probe = %v, want a rejection", err)
		}
	})
}
