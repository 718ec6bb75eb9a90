//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// member is one server of a group.
type member struct {
	*server
	id      string
	dataDir string
	listen  string // address on which it listens for other members
	peer    string // address that other members dial: its proxy, if it has one
	http    string // HTTP address, if any

	conn *grpc.ClientConn // see connection
}

// group is a cluster or a single server.
type group struct {
	t       testing.TB
	net     *partitions // nil if the members reach each other directly
	args    []string    // flags common to all members
	members []*member
}

// startGroup starts a new cluster of three members, with a proxy in front of each.
func startGroup(t testing.TB, args ...string) *group {
	t.Helper()
	return newGroup(t, newPartitions(t), args...).start()
}

// newGroup prepares a new cluster of three members.
func newGroup(t testing.TB, net *partitions, args ...string) *group {
	t.Helper()
	g := &group{t: t, net: net, args: args}
	var initial []string
	for range 3 {
		m := g.add()
		initial = append(initial, m.id+"="+m.peer)
	}
	for _, m := range g.members {
		m.args = g.flags(m, "--initial-cluster", strings.Join(initial, ","))
	}
	return g
}

// newSingle prepares a single server, for tests that run against either kind of group.
func newSingle(t testing.TB, args ...string) *group {
	t.Helper()
	g := &group{t: t}
	m := g.add()
	m.args = append([]string{"--data-dir", m.dataDir}, args...)
	return g
}

// add prepares another member.
func (g *group) add() *member {
	m := &member{server: newServer(g.t), id: fmt.Sprint("n", len(g.members)+1)}
	m.dataDir = filepath.Join(g.t.TempDir(), m.id)
	g.assignAddress(m)
	m.args = g.flags(m)
	g.members = append(g.members, m)
	return m
}

// assignAddress gives a member a new peer address.
func (g *group) assignAddress(m *member) {
	m.listen = freeAddress(g.t)
	m.peer = m.listen
	if g.net != nil {
		m.peer = g.net.addProxy(m.id, m.listen)
	}
}

// flags returns the flags of a member.
func (g *group) flags(m *member, more ...string) []string {
	return slices.Concat([]string{"--node-id", m.id, "--peer-address", m.peer, "--peer-listen", m.listen, "--data-dir", m.dataDir}, g.args, more)
}

// start starts all members. For a cluster it also waits for a leader.
func (g *group) start() *group {
	g.t.Helper()
	for _, m := range g.members {
		m.start()
	}
	if len(g.members) > 1 {
		g.leader()
	}
	return g
}

// useBinary sets the binary for all members; "" means the binary under test.
func (g *group) useBinary(path string) *group {
	for _, m := range g.members {
		m.binary = path
	}
	return g
}

// join starts m with --join pointing at an existing member.
func (g *group) join(m, through *member) {
	m.args = g.flags(m, "--join", through.address)
	m.spawn()
}

// others returns all members but one.
func (g *group) others(but *member) []*member {
	return slices.DeleteFunc(slices.Clone(g.members), func(m *member) bool { return m == but })
}

func (g *group) endpoints() (list []string) {
	for _, m := range g.members {
		list = append(list, m.address)
	}
	return list
}

// connection returns the test's connection to the member.
func (m *member) connection() *grpc.ClientConn {
	if m.conn == nil {
		m.conn = connect(m.t, m.address)
		m.t.Cleanup(func() { m.conn.Close() })
	}
	return m.conn
}

// status returns the member's view of the cluster. It uses gRPC because polling with the CLI would
// use more CPU than the cluster itself.
func (m *member) status() (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), 5*time.Second) // the process may be stopped
	defer cancel()
	return pb.NewClusterServiceClient(m.connection()).Status(ctx, &pb.StatusRequest{})
}

func (m *member) isLeader() bool {
	s, err := m.status()
	return err == nil && s.GetLeader() == m.id
}

// connect returns a connection that reconnects quickly. By default gRPC backs off for up to two
// minutes.
func connect(t testing.TB, address string) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, MaxDelay: 200 * time.Millisecond},
			MinConnectTimeout: 2 * time.Second,
		}))
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// leader waits until a member that is not in except is the leader, and returns it.
func (g *group) leader(except ...*member) (leader *member) {
	g.t.Helper()
	await(g.t, "a leader", func() bool {
		for _, m := range g.members {
			if !slices.Contains(except, m) && m.isLeader() {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

// awaitVoters waits until a member sees a leader and the given number of voters, all healthy.
func (g *group) awaitVoters(at *member, voters int) (s *pb.StatusResponse) {
	g.t.Helper()
	await(g.t, "healthy voters", func() bool {
		s, _ = at.status()
		down := func(m *pb.Member) bool { return m.GetRole() != "voter" || !m.GetHealthy() }
		return s.GetLeader() != "" && len(s.GetMembers()) == voters && !slices.ContainsFunc(s.GetMembers(), down)
	})
	return s
}

// awaitSameLocks waits until all members list the same locks.
func (g *group) awaitSameLocks() {
	g.t.Helper()
	ctx := g.t.Context()
	await(g.t, "the members to have the same locks", func() bool {
		var lists []string
		for _, m := range g.members {
			list, locks := "", pb.NewLockServiceClient(m.connection())
			for token, more := "", true; more; more = token != "" {
				r, err := locks.List(ctx, &pb.ListRequest{PageSize: 1000, PageToken: token, Consistency: pb.Consistency_CONSISTENCY_STALE})
				if err != nil {
					return false
				}
				for _, k := range r.GetLocks() {
					k.DelayRemaining = nil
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

// TestClusterGrowsAndIsReplaced gives a standalone server a peer address, joins two members to it,
// and then removes it. Its locks must still be held, and tokens must keep increasing.
func TestClusterGrowsAndIsReplaced(t *testing.T) {
	t.Parallel()
	g := &group{t: t, net: newPartitions(t), args: []string{"--election-timeout", "1s"}}
	first := g.add()
	alone := &server{t: t, address: first.address, args: []string{"--data-dir", first.dataDir}}
	alone.start()
	alone.must("lock", "acquire", "held", "--ttl", "1h")
	alone.stop(syscall.SIGTERM)
	first.start()
	join := func(voters int) *member {
		m := g.add()
		g.join(m, first)
		waitFor(t, t.Context(), func() bool {
			if m.hasExited() { // the cluster did not reach it in time; restart it as a supervisor would
				m.spawn()
			}
			s, _ := first.status()
			return len(s.GetMembers()) == voters
		})
		return m
	}
	second := join(2)
	g.awaitVoters(first, 2)
	join(3)
	before := g.awaitVoters(first, 3)
	waitFor(t, t.Context(), func() bool { // membership changes are rejected while a member appears to be down
		out, code := second.try("cluster", "remove", "n1")
		return code == 0 || strings.Contains(out, "there is no member n1")
	})
	<-first.exited
	if code := first.cmd.ProcessState.ExitCode(); code != 78 || !strings.Contains(first.logs(), "was removed from cluster") {
		t.Errorf("the removed member exited with %d", code)
	}
	g.members = g.members[1:]
	if after := g.awaitVoters(second, 2); after.GetClusterId() != before.GetClusterId() {
		t.Errorf("the cluster ID changed from %s to %s", before.GetClusterId(), after.GetClusterId())
	}
	if out, code := second.try("lock", "acquire", "held"); code != 75 {
		t.Errorf("acquiring a lock held since the first server: exit code %d: %s", code, out)
	}
	if out := second.must("lock", "acquire", "new", "--ttl", "1h"); !strings.Contains(out, "token 2,") {
		t.Errorf("the second token: %s", out)
	}
	g.awaitSameLocks()
}

// TestFailover kills the leader of three members. The held lock and its queue must survive, in
// order, on the next leader. Once the majority is gone, the last member must report why it cannot
// serve requests.
func TestFailover(t *testing.T) {
	t.Parallel()
	reasons, err := os.ReadFile("../../../../docs/api.md")
	if err != nil {
		t.Fatal(err)
	}
	// A call waits a few election timeouts for a leader, so keep them short. A member exits with an
	// error if it cannot close its log within the drain timeout, so keep that long.
	g := startSecureGroup(t, "--election-timeout", "300ms", "--drain-timeout", "1m")
	leader := g.leader()
	g.awaitVoters(leader, 3)
	ctx, c := t.Context(), untimedClient(t, g.endpoints()...)
	held, err := c.Acquire(ctx, "queue", client.TTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	queued := func(n int) {
		t.Helper()
		waitFor(t, ctx, func() bool {
			lock, err := c.Get(ctx, "queue")
			return err == nil && lock.WaiterCount == n
		})
	}
	type turn struct {
		n     int
		token fence.Token
	}
	turns := make(chan turn, 3)
	const waiters = 3
	for n := range waiters {
		go func() {
			lock, err := untimedClient(t, g.members[n].address, g.members[(n+1)%3].address).Acquire(ctx, "queue", client.TTL(time.Hour))
			if err != nil {
				t.Errorf("waiter %d: %v", n, err)
				turns <- turn{n: n}
				return
			}
			turns <- turn{n, lock.Token()}
			lock.Release(ctx)
		}()
		queued(n + 1)
	}
	follower := g.others(leader)[0]

	leader.kill()
	if err := held.Release(ctx); err != nil {
		t.Errorf("a release after the failover: %v", err)
	}
	last := held.Token()
	for want := range waiters {
		got := <-turns
		if got.n != want || got.token <= last {
			t.Errorf("waiter %d got token %d after token %d, but waiter %d was next", got.n, got.token, last, want)
		}
		last = got.token
	}
	// awaitOutput repeats a command until it prints want. Members take a moment to detect changes.
	awaitOutput := func(at *member, code int, want string, args ...string) {
		t.Helper()
		waitFor(t, ctx, func() bool {
			cmd := at.command(ctx, args...)
			out, _ := cmd.CombinedOutput()
			return cmd.ProcessState.ExitCode() == code && strings.Contains(string(out), want)
		})
	}
	ready := func(at *member, code int, want string) {
		t.Helper()
		waitFor(t, ctx, func() bool {
			got, response := httpCall(ctx, at.http, "/readyz", "")
			return got == code && strings.Contains(response, want)
		})
	}
	awaitOutput(follower, 3, "members not up: "+leader.id, "cluster", "status")
	leader.start()
	g.awaitVoters(leader, 3)
	g.awaitSameLocks()
	awaitOutput(leader, 0, "VERSION", "cluster", "status")

	for _, m := range g.members {
		ready(m, http.StatusOK, "ready")
	}
	for _, m := range g.others(follower) {
		if code := m.stop(syscall.SIGTERM); code != 0 {
			t.Errorf("%s exited with %d", m.id, code)
		}
	}
	ready(follower, http.StatusServiceUnavailable, "no leader is reachable")
	if code, response := httpCall(ctx, follower.http, "/livez", ""); code != http.StatusOK {
		t.Errorf("/livez: %d %s", code, response)
	}
	var refused sync.WaitGroup
	for _, args := range [][]string{{"lock", "ls"}, {"lock", "acquire", "a"}, {"cluster", "remove", leader.id}} {
		refused.Go(func() { awaitOutput(follower, 1, "knows no leader: a majority of members must be up", args...) })
	}
	refused.Go(func() { awaitOutput(follower, 1, "there is no leader", "doctor") })
	code, response := httpCall(ctx, follower.http, "/v1/locks/acquire", `{"names":["a"],"ttl":"1m"}`)
	var failure struct{ Reason string }
	if json.Unmarshal([]byte(response), &failure); code < 500 || failure.Reason == "" || !strings.Contains(string(reasons), "`"+failure.Reason+"`") {
		t.Errorf("an HTTP call: %d %s", code, response)
	}
	refused.Wait()
	leader.start()
	ready(follower, http.StatusOK, "ready")
	ready(leader, http.StatusOK, "ready")
}
