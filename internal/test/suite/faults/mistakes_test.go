//go:build full && linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/agreement"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestMistakes simulates operator mistakes on a three-member cluster and repairs each one as the
// docs describe. Data directories are lost, copied, rolled back and used twice. Members get wrong
// addresses and member lists, leave and rejoin, and finally two of the three are lost. Meanwhile
// members are killed, stopped, partitioned and restarted, and clients acquire locks.
//
// No token may be granted twice, no acknowledged grant may be lost unless the operator ran
// recover, and all members must end up with the same state. A run without -explore makes one mistake.
func TestMistakes(t *testing.T) {
	runExploration(t, func(t *testing.T, x *exploration) {
		o := newOperator(t, x.rng)
		stop := startGoroutines(t, 2, func(ctx context.Context, worker int) {
			for i := 0; ctx.Err() == nil; i++ {
				o.acquire(fmt.Sprintf("lock/%d/%d", worker, i))
				time.Sleep(20 * time.Millisecond)
			}
		})
		x.add(workload{name: "grants", progress: o.grants, finish: func() {
			stop()
			o.check()
		}})
		if !explore.Long() {
			x.inject(o.mistake("wipe", o.wipe))
			return
		}
		mistakes := []fault{
			o.mistake("wipe", o.wipe), o.mistake("wipe and join", o.wipeAndJoin),
			o.mistake("copy elsewhere", o.copyElsewhere), o.mistake("copy in place", o.copyInPlace),
			o.mistake("wrong list", o.wrongList), o.mistake("wrong address", o.wrongAddress),
			o.mistake("move", o.move), o.mistake("start twice", o.startTwice), o.mistake("leave", o.leave),
			o.mistake("crash", o.crash), o.mistake("pause", o.pause),
		}
		for range 6 {
			o.disturb()
			x.inject(pick(x.rng, mistakes...))
		}
		x.finish()
		if x.rng.IntN(2) == 0 {
			x.inject(o.mistake("lose the other two", o.loseOthers))
			o.check()
		}
	})
}

// operator runs a three-member cluster and makes mistakes.
type operator struct {
	*process.Group
	rng    *rand.Rand
	client *client.Client

	mu          sync.Mutex
	acked       []agreement.Hold  // grants that the cluster must have
	lockByToken map[uint64]string // lock name by token, for every grant so far
}

func newOperator(t *testing.T, rng *rand.Rand) *operator {
	o := &operator{Group: process.StartGroup(t, "--drain-timeout", "1s"), rng: rng, lockByToken: map[uint64]string{}}
	o.client = process.NewClient(t, o.Endpoints())
	o.awaitHealthy(3)
	for _, m := range o.Members { // a member without its first entry exits if it sees another node's wrong member list
		process.Await(t, "the first entry of "+m.ID, func() bool {
			s, _ := m.Status()
			return s.GetClusterId() != ""
		})
	}
	return o
}

// mistake returns a fault that applies do to a random member and waits until all three members
// are healthy again.
func (o *operator) mistake(name string, do func(*process.Member)) fault {
	return fault{name, func(r *rand.Rand, _ func()) {
		m := pick(r, o.Members...)
		o.T.Logf("%s: %s", name, m.ID)
		do(m)
		o.awaitHealthy(3)
	}}
}

// acquire acquires a lock for an hour, and records the grant if it is acknowledged.
func (o *operator) acquire(name string) {
	ctx, cancel := context.WithTimeout(o.T.Context(), 10*time.Second)
	defer cancel()
	lock, err := o.client.TryAcquire(ctx, name, client.TTL(time.Hour))
	if err != nil {
		return // the outcome is unknown
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	token := uint64(lock.Token())
	if other, ok := o.lockByToken[token]; ok {
		o.T.Errorf("token %d was granted for %s and for %s", token, other, name)
	}
	o.lockByToken[token], o.acked = name, append(o.acked, agreement.Hold{Name: name, Token: token})
}

func (o *operator) grants() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.lockByToken)
}

// check verifies that all members have the same locks, including every acknowledged grant. No
// acquisition may be in flight.
func (o *operator) check() {
	o.T.Helper()
	o.awaitHealthy(3)
	o.AwaitSameLocks()
	for _, m := range o.Members {
		c := process.NewClient(o.T, []string{m.Address})
		var state agreement.State
		process.Await(o.T, "the locks of "+m.ID, func() bool {
			var err error
			state, err = agreement.Read(o.T.Context(), c)
			return err == nil
		})
		for _, h := range o.acked {
			if _, held := state.Holds[h]; !held {
				o.T.Errorf("%s was acknowledged with token %d, and %s does not have it", h.Name, h.Token, m.ID)
			}
		}
	}
}

// cli runs a command against the cluster.
func (o *operator) cli(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(o.T.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, process.Binary, args...)
	cmd.Env = append(os.Environ(), "DISTLOCK_ENDPOINTS="+strings.Join(o.Endpoints(), ","))
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// must retries a command until it succeeds, because an election may be in progress.
func (o *operator) must(args ...string) {
	o.T.Helper()
	line := "distlock " + strings.Join(args, " ")
	process.Await(o.T, line, func() bool {
		out, err := o.cli(args...)
		o.T.Logf("%s: %v: %s", line, err, out)
		return err == nil || strings.Contains(out, "there is no member") // an earlier attempt with an unknown outcome removed it
	})
}

// awaitHealthy waits until n voters are up.
func (o *operator) awaitHealthy(n int) {
	o.T.Helper()
	process.Await(o.T, fmt.Sprint(n, " members"), func() bool {
		out, err := o.cli("cluster", "members")
		up := 0
		for line := range strings.Lines(out) {
			if f := strings.Fields(line); err == nil && strings.Contains(line, "voter") && slices.Contains(f, "yes") {
				up++
			}
		}
		return up == n
	})
}

// expectExit waits for a misconfigured process to exit on its own, and checks that its last log
// line contains one of the given reasons.
func (o *operator) expectExit(s *process.Server, why ...string) {
	o.T.Helper()
	process.Await(o.T, fmt.Sprintf("a process to exit with one of %q", why), s.HasExited)
	last := lastLines(s.Logs(), 1)
	code := 78 // tells a supervisor not to restart it
	if strings.Contains(last, "is using it") || strings.Contains(last, "leave it unused") || strings.Contains(last, "cannot join") {
		code = 1 // a restart may succeed once the other process exits or the old member is removed
	}
	if s.Cmd.ProcessState.ExitCode() != code || !strings.HasPrefix(last, "distlock: ") || !slices.ContainsFunc(why, func(s string) bool { return strings.Contains(last, s) }) {
		o.T.Fatalf("the process exited with %v and logged\n%s\nwant one of %q", s.Cmd.ProcessState, last, why)
	}
	s.Mu.Lock()
	s.Log.Reset()
	s.Mu.Unlock()
}

// spawnOutsider starts a server that is not one of the members.
func (o *operator) spawnOutsider(args ...string) *process.Server {
	s := process.NewServer(o.T, args...)
	s.Spawn()
	return s
}

// unusedDir returns the path of a directory that does not exist yet.
func (o *operator) unusedDir() string { return filepath.Join(o.T.TempDir(), "data") }

// loseDir kills a member and moves its data directory away.
func (o *operator) loseDir(m *process.Member) {
	o.T.Helper()
	m.Kill()
	if err := os.Rename(m.DataDir, o.unusedDir()); err != nil {
		o.T.Fatal(err)
	}
}

func (o *operator) copyDir(dir string) string {
	var out []byte
	var err error
	for range 20 { // a file may vanish from a directory in use
		to := o.unusedDir()
		if out, err = exec.Command("cp", "-r", dir, to).CombinedOutput(); err == nil {
			return to
		}
	}
	o.T.Fatalf("%v: %s", err, out)
	return ""
}

// disturb may kill, stop or partition a random member. The member recovers without help.
func (o *operator) disturb() {
	switch m := pick(o.rng, o.Members...); o.rng.IntN(5) {
	case 0:
		o.crash(m)
	case 1:
		o.pause(m)
	case 2, 3:
		o.cut(m)
	}
}

// cut partitions a member from one or both of the others, in one or both directions. It returns
// immediately, and the partition heals after a random delay.
func (o *operator) cut(m *process.Member) {
	var links []process.Link
	for _, other := range o.Others(m) {
		for _, w := range []process.Link{{From: m.ID, To: other.ID}, {From: other.ID, To: m.ID}} {
			if o.rng.IntN(4) > 0 {
				links = append(links, w)
			}
		}
	}
	d := time.Duration(o.rng.IntN(4000)) * time.Millisecond
	o.T.Logf("cut for %v: %v", d, links)
	o.Net.Set(true, links...)
	time.AfterFunc(d, o.Net.Heal)
}

func (o *operator) crash(m *process.Member) {
	o.T.Logf("kill -9 %s, and start it", m.ID)
	m.Kill()
	m.Spawn()
}

func (o *operator) pause(m *process.Member) {
	o.T.Logf("SIGSTOP %s", m.ID)
	m.Signal(syscall.SIGSTOP)
	time.Sleep(time.Duration(300+o.rng.IntN(1500)) * time.Millisecond)
	m.Signal(syscall.SIGCONT)
}

// wipe removes a member's directory and starts the member as usual. The cluster rejects it, and
// the operator replaces it.
func (o *operator) wipe(m *process.Member) {
	o.loseDir(m)
	m.Spawn()
	o.expectExit(m.Server, "with a different one", "a different data directory")
	if o.rng.IntN(2) == 0 {
		o.crash(pick(o.rng, o.Others(m)...))
		o.awaitHealthy(2)
	}
	o.replace(m)
}

// wipeAndJoin removes a member's directory and rejoins without removing the old member first.
func (o *operator) wipeAndJoin(m *process.Member) {
	o.loseDir(m)
	o.Join(m, pick(o.rng, o.Others(m)...))
	o.expectExit(m.Server, "with a different one", "a different data directory")
	o.replace(m)
}

// replace replaces a member that lost its directory with a new member of the same name.
func (o *operator) replace(m *process.Member) {
	o.must("cluster", "remove", m.ID)
	if _, err := os.Stat(m.DataDir); err == nil {
		o.loseDir(m)
	}
	o.Join(m, pick(o.rng, o.Others(m)...))
}

// copyElsewhere starts a copy of a member's directory at a different address.
func (o *operator) copyElsewhere(m *process.Member) {
	dir := o.copyDir(m.DataDir)
	o.expectExit(o.spawnOutsider("--peer-address", process.FreeAddress(o.T), "--data-dir", dir),
		"leave it unused", "nothing is running at its old address") // the member may be down
}

// copyInPlace starts a member from an outdated copy of its directory.
func (o *operator) copyInPlace(m *process.Member) {
	m.Kill()
	old := o.copyDir(m.DataDir)
	m.Spawn()
	o.awaitHealthy(3)
	m.Kill()
	twin := &process.Server{T: o.T, Address: m.Address, Args: []string{"--peer-address", m.Peer, "--peer-listen", m.Listen, "--data-dir", old}}
	twin.Spawn()
	o.expectExit(twin, "is stale: this is its start")
	m.Spawn()
}

// wrongList starts a new node, n9, with an initial member list in which it replaces m.
func (o *operator) wrongList(m *process.Member) {
	at := process.FreeAddress(o.T)
	list := "n9=" + at
	for _, other := range o.Others(m) {
		list += "," + other.ID + "=" + other.Peer
	}
	o.expectExit(o.spawnOutsider("--node-id", "n9", "--peer-address", at, "--data-dir", o.unusedDir(), "--initial-cluster", list), "already belongs to cluster")
}

// wrongAddress starts a member at a peer address that the others do not know.
func (o *operator) wrongAddress(m *process.Member) {
	m.Kill()
	usual := m.Args
	m.Args = withoutInitialCluster(slices.Clone(usual))
	m.Args[slices.Index(m.Args, "--peer-address")+1] = process.FreeAddress(o.T)
	m.Spawn()
	o.expectExit(m.Server, "cluster add n", "that has not formed yet") // its log may still be empty
	m.Args = usual
	m.Spawn()
}

// move changes a member's address by the documented procedure.
func (o *operator) move(m *process.Member) {
	m.Kill()
	o.AssignAddress(m)
	m.Args[slices.Index(m.Args, "--peer-address")+1] = m.Peer
	m.Args[slices.Index(m.Args, "--peer-listen")+1] = m.Listen
	m.Args = withoutInitialCluster(m.Args)
	o.must("cluster", "add", m.ID, m.Peer)
	m.Spawn()
}

// withoutInitialCluster removes --initial-cluster, which only the first start needs.
func withoutInitialCluster(args []string) []string {
	if at := slices.Index(args, "--initial-cluster"); at >= 0 {
		return slices.Delete(args, at, at+2)
	}
	return args
}

// startTwice starts a second process on a member's directory.
func (o *operator) startTwice(m *process.Member) {
	o.awaitHealthy(3) // make sure that the member has locked its directory
	o.expectExit(o.spawnOutsider("--peer-address", process.FreeAddress(o.T), "--data-dir", m.DataDir), "another distlock server")
}

// leave removes a running member and then rejoins it.
func (o *operator) leave(m *process.Member) {
	o.must("cluster", "remove", m.ID)
	o.expectExit(m.Server, "was removed from")
	m.Spawn()
	o.expectExit(m.Server, "was removed from")
	o.loseDir(m)
	o.Join(m, pick(o.rng, o.Others(m)...))
}

// loseOthers removes all directories but one, and recovers the survivor as a single-member
// cluster. Acknowledged grants may be lost, but no token may be granted twice.
func (o *operator) loseOthers(survivor *process.Member) {
	survivor.Kill()
	for _, m := range o.Others(survivor) {
		o.loseDir(m)
	}
	out, err := o.cli("cluster", "recover", "--holders-stopped", "--data-dir", survivor.DataDir)
	if err != nil || !strings.Contains(out, "the only member of cluster") {
		o.T.Fatalf("recover: %v: %s", err, out)
	}
	survivor.Args = o.Flags(survivor)
	survivor.Spawn()
	o.awaitHealthy(1)
	for _, m := range o.Others(survivor) {
		o.Join(m, survivor)
	}
	o.awaitHealthy(3)
	o.acked = nil
	for i := range 50 {
		o.acquire(fmt.Sprint("after/", i))
	}
}
