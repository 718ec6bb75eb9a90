//go:build full && linux

package e2e

import (
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/rig"
)

// TestClusterGrowsAndIsReplaced gives a standalone server a peer address, joins two members to it,
// and then removes it. Its locks must still be held, and tokens must keep increasing.
func TestClusterGrowsAndIsReplaced(t *testing.T) {
	t.Parallel()
	g := &process.Group{T: t, Net: process.NewPartitions(t), Args: []string{"--election-timeout", "1s"}}
	first := g.Add()
	first.DataDir = rig.StoreFromOne(t)
	first.Args = g.Flags(first)
	alone := &process.Server{T: t, Address: first.Address, Args: []string{"--data-dir", first.DataDir}}
	alone.Start()
	alone.Must("lock", "acquire", "held", "--ttl", "1h")
	alone.Stop(syscall.SIGTERM)
	first.Start()
	join := func(voters int) *process.Member {
		m := g.Add()
		g.Join(m, first)
		process.WaitFor(t, t.Context(), func() bool {
			if m.HasExited() { // the cluster did not reach it in time; restart it as a supervisor would
				m.Spawn()
			}
			s, _ := first.Status()
			return len(s.GetMembers()) == voters
		})
		return m
	}
	second := join(2)
	g.AwaitVoters(first, 2)
	join(3)
	before := g.AwaitVoters(first, 3)
	process.WaitFor(t, t.Context(), func() bool { // membership changes are rejected while a member appears to be down
		out, code := second.Try("cluster", "remove", "n1")
		return code == 0 || strings.Contains(out, "there is no member n1")
	})
	<-first.Exited
	if code := first.Cmd.ProcessState.ExitCode(); code != 78 || !strings.Contains(first.Logs(), "was removed from cluster") {
		t.Errorf("the removed member exited with %d", code)
	}
	g.Members = g.Members[1:]
	if after := g.AwaitVoters(second, 2); after.GetClusterId() != before.GetClusterId() {
		t.Errorf("the cluster ID changed from %s to %s", before.GetClusterId(), after.GetClusterId())
	}
	if out, code := second.Try("lock", "acquire", "held"); code != 75 {
		t.Errorf("acquiring a lock held since the first server: exit code %d: %s", code, out)
	}
	if out := second.Must("lock", "acquire", "new", "--ttl", "1h"); !strings.Contains(out, "token 2,") {
		t.Errorf("the second token: %s", out)
	}
	g.AwaitSameLocks()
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
	leader := g.Leader()
	g.AwaitVoters(leader, 3)
	ctx, c := t.Context(), process.UntimedClient(t, g.Endpoints()...)
	held, err := c.Acquire(ctx, "queue", client.TTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	queued := func(n int) {
		t.Helper()
		process.WaitFor(t, ctx, func() bool {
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
			lock, err := process.UntimedClient(t, g.Members[n].Address, g.Members[(n+1)%3].Address).Acquire(ctx, "queue", client.TTL(time.Hour))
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
	follower := g.Others(leader)[0]

	leader.Kill()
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
	awaitOutput := func(at *process.Member, code int, want string, args ...string) {
		t.Helper()
		process.WaitFor(t, ctx, func() bool {
			cmd := at.Command(ctx, args...)
			out, _ := cmd.CombinedOutput()
			return cmd.ProcessState.ExitCode() == code && strings.Contains(string(out), want)
		})
	}
	ready := func(at *process.Member, code int, want string) {
		t.Helper()
		process.WaitFor(t, ctx, func() bool {
			got, response := process.HTTPCall(ctx, at.HTTP, "/readyz", "")
			return got == code && strings.Contains(response, want)
		})
	}
	awaitOutput(follower, 3, "members not up: "+leader.ID, "cluster", "status")
	leader.Start()
	g.AwaitVoters(leader, 3)
	g.AwaitSameLocks()
	awaitOutput(leader, 0, "VERSION", "cluster", "status")

	for _, m := range g.Members {
		ready(m, http.StatusOK, "ready")
	}
	for _, m := range g.Others(follower) {
		if code := m.Stop(syscall.SIGTERM); code != 0 {
			t.Errorf("%s exited with %d", m.ID, code)
		}
	}
	ready(follower, http.StatusServiceUnavailable, "no leader is reachable")
	if code, response := process.HTTPCall(ctx, follower.HTTP, "/livez", ""); code != http.StatusOK {
		t.Errorf("/livez: %d %s", code, response)
	}
	var refused sync.WaitGroup
	for _, args := range [][]string{{"lock", "ls"}, {"lock", "acquire", "a"}, {"cluster", "remove", leader.ID}} {
		refused.Go(func() { awaitOutput(follower, 1, "knows no leader: a majority of members must be up", args...) })
	}
	refused.Go(func() { awaitOutput(follower, 1, "there is no leader", "doctor") })
	code, response := process.HTTPCall(ctx, follower.HTTP, "/v1/locks/acquire", `{"names":["a"],"ttl":"1m"}`)
	var failure struct{ Reason string }
	if json.Unmarshal([]byte(response), &failure); code < 500 || failure.Reason == "" || !strings.Contains(string(reasons), "`"+failure.Reason+"`") {
		t.Errorf("an HTTP call: %d %s", code, response)
	}
	refused.Wait()
	leader.Start()
	ready(follower, http.StatusOK, "ready")
	ready(leader, http.StatusOK, "ready")
}
