//go:build linux

package process

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/test/kit/slowdisk"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Member is one server of a group.
type Member struct {
	*Server
	ID      string
	DataDir string
	Listen  string // address on which it listens for other members
	Peer    string // address that other members dial: its proxy, if it has one
	HTTP    string // HTTP address, if any

	conn *grpc.ClientConn // see Connection
}

// Group is a cluster or a single server.
type Group struct {
	T       testing.TB
	Net     *Partitions // nil if the members reach each other directly
	Args    []string    // flags common to all members
	Members []*Member
}

// StartGroup starts a new cluster of three members, with a proxy in front of each.
func StartGroup(t testing.TB, args ...string) *Group {
	t.Helper()
	return NewGroup(t, NewPartitions(t), args...).Start()
}

// NewGroup prepares a new cluster of three members.
func NewGroup(t testing.TB, net *Partitions, args ...string) *Group {
	t.Helper()
	return NewGroupOf(t, 3, net, args...)
}

// NewGroupOf prepares a new cluster of the given size.
func NewGroupOf(t testing.TB, size int, net *Partitions, args ...string) *Group {
	t.Helper()
	g := &Group{T: t, Net: net, Args: args}
	var initial []string
	for range size {
		m := g.Add()
		initial = append(initial, m.ID+"="+m.Peer)
	}
	for _, m := range g.Members {
		m.Args = g.Flags(m, "--initial-cluster", strings.Join(initial, ","))
	}
	return g
}

// NewSingle prepares a single server, for tests that run against either kind of group.
func NewSingle(t testing.TB, args ...string) *Group {
	t.Helper()
	g := &Group{T: t}
	m := g.Add()
	m.Args = append([]string{"--data-dir", m.DataDir}, args...)
	return g
}

// Add prepares another member.
func (g *Group) Add() *Member {
	m := &Member{Server: NewServer(g.T), ID: fmt.Sprint("n", len(g.Members)+1)}
	m.DataDir = filepath.Join(g.T.TempDir(), m.ID)
	g.AssignAddress(m)
	m.Args = g.Flags(m)
	g.Members = append(g.Members, m)
	return m
}

// AssignAddress gives a member a new peer address.
func (g *Group) AssignAddress(m *Member) {
	m.Listen = FreeAddress(g.T)
	m.Peer = m.Listen
	if g.Net != nil {
		m.Peer = g.Net.addProxy(m.ID, m.Listen)
	}
}

// Flags returns the flags of a member.
func (g *Group) Flags(m *Member, more ...string) []string {
	return slices.Concat([]string{"--node-id", m.ID, "--peer-address", m.Peer, "--peer-listen", m.Listen, "--data-dir", m.DataDir}, g.Args, more)
}

// Start starts all members. For a cluster it also waits for a leader.
func (g *Group) Start() *Group {
	g.T.Helper()
	for _, m := range g.Members {
		m.Start()
	}
	if len(g.Members) > 1 {
		g.Leader()
	}
	return g
}

// UseBinary sets the binary for all members; "" means the binary under test.
func (g *Group) UseBinary(path string) *Group {
	for _, m := range g.Members {
		m.Binary = path
	}
	return g
}

// UseSlowDisks gives each member a Disk, initially without a delay. Call it before Start.
func (g *Group) UseSlowDisks() *Group {
	g.T.Helper()
	for _, m := range g.Members {
		disk, err := slowdisk.New()
		if err != nil {
			g.T.Fatal(err)
		}
		g.T.Cleanup(disk.Close) // runs after the cleanup that kills the member
		m.Disk = disk
	}
	return g
}

// Join starts m with --join pointing at an existing member.
func (g *Group) Join(m, through *Member) {
	m.Args = g.Flags(m, "--join", through.Address)
	m.Spawn()
}

// Others returns all members but one.
func (g *Group) Others(but *Member) []*Member {
	return slices.DeleteFunc(slices.Clone(g.Members), func(m *Member) bool { return m == but })
}

func (g *Group) Endpoints() (list []string) {
	for _, m := range g.Members {
		list = append(list, m.Address)
	}
	return list
}

// Connection returns the test's connection to the member.
func (m *Member) Connection() *grpc.ClientConn {
	if m.conn == nil {
		m.conn = Connect(m.T, m.Address)
		m.T.Cleanup(func() { m.conn.Close() })
	}
	return m.conn
}

// Status returns the member's view of the cluster. It uses gRPC because polling with the CLI would
// use more CPU than the cluster itself.
func (m *Member) Status() (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(m.T.Context(), 5*time.Second) // the process may be stopped
	defer cancel()
	return pb.NewClusterServiceClient(m.Connection()).Status(ctx, &pb.StatusRequest{})
}

func (m *Member) isLeader() bool {
	s, err := m.Status()
	return err == nil && s.GetLeader() == m.ID
}

// Leader waits until a member that is not in except is the leader, and returns it.
func (g *Group) Leader(except ...*Member) (leader *Member) {
	g.T.Helper()
	Await(g.T, "a leader", func() bool {
		for _, m := range g.Members {
			if !slices.Contains(except, m) && m.isLeader() {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

// AwaitVoters waits until a member sees a leader and the given number of voters, all healthy.
func (g *Group) AwaitVoters(at *Member, voters int) (s *pb.StatusResponse) {
	g.T.Helper()
	Await(g.T, "healthy voters", func() bool {
		s, _ = at.Status()
		down := func(m *pb.Member) bool { return m.GetRole() != "voter" || !m.GetHealthy() }
		return s.GetLeader() != "" && len(s.GetMembers()) == voters && !slices.ContainsFunc(s.GetMembers(), down)
	})
	return s
}

// AwaitSameLocks waits until all members list the same locks.
func (g *Group) AwaitSameLocks() {
	g.T.Helper()
	ctx := g.T.Context()
	Await(g.T, "the members to have the same locks", func() bool {
		var lists []string
		for _, m := range g.Members {
			list, locks := "", pb.NewLockServiceClient(m.Connection())
			for token, more := "", true; more; more = token != "" {
				r, err := locks.List(ctx, &pb.ListRequest{PageSize: 1000, PageToken: token, Consistency: pb.Consistency_CONSISTENCY_STALE})
				if err != nil {
					return false
				}
				for _, k := range r.GetLocks() {
					k.DelayRemaining, k.Refusals = nil, nil
					text, _ := proto.MarshalOptions{Deterministic: true}.Marshal(k)
					list += string(text)
				}
				token = r.GetNextPageToken()
			}
			lists = append(lists, list)
		}
		return len(slices.Compact(lists)) == 1
	})
}
