//go:build linux

package e2e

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
	"github.com/distlock/distlock/internal/test/believe"
	"github.com/distlock/distlock/internal/test/explore"
)

// TestMistakes lets an operator make mistakes with a cluster of three, each
// repaired as the docs say, while members are killed, stopped, cut off and
// started: directories are lost, copied, set back and used twice, members get
// other addresses and lists, leave and come back, and in the end two of three
// are lost. Meanwhile locks are granted. No token may be granted twice, no
// acknowledged grant may be lost unless the operator ran recover, and the
// members' states must be equal in the end. A plain `go test` makes one mistake.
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

// operator has a cluster of three members, and makes mistakes.
type operator struct {
	*group
	rng    *rand.Rand
	client *client.Client

	mu    sync.Mutex
	acked []believe.Hold    // grants that the cluster must have
	by    map[uint64]string // lock by token, of all grants ever
}

func newOperator(t *testing.T, rng *rand.Rand) *operator {
	o := &operator{group: startGroup(t, "--drain-timeout", "1s"), rng: rng, by: map[uint64]string{}}
	o.client = newClient(t, o.endpoints())
	o.healthy(3)
	for _, m := range o.members { // until it has the first entry, a wrong list of another ends it
		await(t, "the first entry of "+m.id, func() bool {
			s, _ := m.status()
			return s.GetClusterId() != ""
		})
	}
	return o
}

// mistake returns the fault that makes a mistake with a random member. It ends when all
// three members are up again.
func (o *operator) mistake(name string, do func(*member)) fault {
	return fault{name, func(r *rand.Rand, _ func()) {
		m := pick(r, o.members...)
		o.t.Logf("%s: %s", name, m.id)
		do(m)
		o.healthy(3)
	}}
}

// acquire acquires a lock for an hour, and records the grant if it is acknowledged.
func (o *operator) acquire(name string) {
	ctx, cancel := context.WithTimeout(o.t.Context(), 10*time.Second)
	defer cancel()
	lock, err := o.client.TryAcquire(ctx, name, client.TTL(time.Hour))
	if err != nil {
		return // the outcome is unknown
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	token := uint64(lock.Token())
	if other, ok := o.by[token]; ok {
		o.t.Errorf("token %d was granted for %s and for %s", token, other, name)
	}
	o.by[token], o.acked = name, append(o.acked, believe.Hold{Name: name, Token: token})
}

func (o *operator) grants() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.by)
}

// check checks that the members have the same locks, and every acknowledged grant. No
// acquisition may be under way.
func (o *operator) check() {
	o.t.Helper()
	o.healthy(3)
	o.sameEverywhere()
	for _, m := range o.members {
		c := newClient(o.t, []string{m.address})
		var state believe.State
		await(o.t, "the locks of "+m.id, func() bool {
			var err error
			state, err = believe.Read(o.t.Context(), c)
			return err == nil
		})
		for _, h := range o.acked {
			if _, held := state.Holds[h]; !held {
				o.t.Errorf("%s was acknowledged with token %d, and %s does not have it", h.Name, h.Token, m.id)
			}
		}
	}
}

// cli runs a command against the cluster.
func (o *operator) cli(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = append(os.Environ(), "DISTLOCK_ENDPOINTS="+strings.Join(o.endpoints(), ","))
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// must repeats a command until it succeeds, because an election may be under way.
func (o *operator) must(args ...string) {
	o.t.Helper()
	line := "distlock " + strings.Join(args, " ")
	await(o.t, line, func() bool {
		out, err := o.cli(args...)
		o.t.Logf("%s: %v: %s", line, err, out)
		return err == nil || strings.Contains(out, "there is no member") // an attempt whose outcome was unknown has removed it
	})
}

// healthy waits until n voters are up.
func (o *operator) healthy(n int) {
	o.t.Helper()
	await(o.t, fmt.Sprint(n, " members"), func() bool {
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

// ends waits until a process that must not run ends by itself, with a line that
// says why.
func (o *operator) ends(s *server, why ...string) {
	o.t.Helper()
	await(o.t, fmt.Sprintf("the end of a process: %q", why), s.ended)
	last := lastLines(s.logs(), 1)
	code := 78 // a supervisor must not start it again
	if strings.Contains(last, "uses it") || strings.Contains(last, "only delete it") || strings.Contains(last, "cannot join") {
		code = 1 // the other process may end, or the old member be removed
	}
	if s.cmd.ProcessState.ExitCode() != code || !strings.HasPrefix(last, "distlock: ") || !slices.ContainsFunc(why, func(s string) bool { return strings.Contains(last, s) }) {
		o.t.Fatalf("it ended with %v, and says\n%s\nwant %q", s.cmd.ProcessState, last, why)
	}
	s.mu.Lock()
	s.log.Reset()
	s.mu.Unlock()
}

// stranger starts a process beside the members.
func (o *operator) stranger(args ...string) *server {
	s := newServer(o.t, args...)
	s.spawn()
	return s
}

// unusedDir returns the path of a directory that does not exist yet.
func (o *operator) unusedDir() string { return filepath.Join(o.t.TempDir(), "data") }

// loseDir kills a member and moves its data directory away.
func (o *operator) loseDir(m *member) {
	o.t.Helper()
	m.kill()
	if err := os.Rename(m.dataDir, o.unusedDir()); err != nil {
		o.t.Fatal(err)
	}
}

func (o *operator) copyOf(dir string) string {
	var out []byte
	var err error
	for range 20 { // a file may vanish from a directory in use
		to := o.unusedDir()
		if out, err = exec.Command("cp", "-r", dir, to).CombinedOutput(); err == nil {
			return to
		}
	}
	o.t.Fatalf("%v: %s", err, out)
	return ""
}

// disturb kills, stops or cuts off a member now and then; the member recovers
// by itself.
func (o *operator) disturb() {
	switch m := pick(o.rng, o.members...); o.rng.IntN(5) {
	case 0:
		o.crash(m)
	case 1:
		o.pause(m)
	case 2, 3:
		o.cut(m)
	}
}

// cut cuts a member off for a while, from one or both others, in one or both
// directions; the next step does not wait for the end of it.
func (o *operator) cut(m *member) {
	var ways []way
	for _, other := range o.others(m) {
		for _, w := range []way{{m.id, other.id}, {other.id, m.id}} {
			if o.rng.IntN(4) > 0 {
				ways = append(ways, w)
			}
		}
	}
	d := time.Duration(o.rng.IntN(4000)) * time.Millisecond
	o.t.Logf("cut for %v: %v", d, ways)
	o.net.set(true, ways...)
	time.AfterFunc(d, o.net.mend)
}

func (o *operator) crash(m *member) {
	o.t.Logf("kill -9 %s, and start it", m.id)
	m.kill()
	m.spawn()
}

func (o *operator) pause(m *member) {
	o.t.Logf("SIGSTOP %s", m.id)
	m.signal(syscall.SIGSTOP)
	time.Sleep(time.Duration(300+o.rng.IntN(1500)) * time.Millisecond)
	m.signal(syscall.SIGCONT)
}

// wipe loses a member's directory, and starts the member as usual. It is
// refused, and replaced.
func (o *operator) wipe(m *member) {
	o.loseDir(m)
	m.spawn()
	o.ends(m.server, "another data directory")
	if o.rng.IntN(2) == 0 {
		o.crash(pick(o.rng, o.others(m)...))
		o.healthy(2)
	}
	o.replace(m)
}

// wipeAndJoin loses a directory and joins without the removal.
func (o *operator) wipeAndJoin(m *member) {
	o.loseDir(m)
	o.join(m, pick(o.rng, o.others(m)...))
	o.ends(m.server, "another data directory")
	o.replace(m)
}

// replace replaces a member whose directory is gone by a new one of its name.
func (o *operator) replace(m *member) {
	o.must("cluster", "remove", m.id)
	if _, err := os.Stat(m.dataDir); err == nil {
		o.loseDir(m)
	}
	o.join(m, pick(o.rng, o.others(m)...))
}

// copyElsewhere starts a copy of a member's directory at an address of its own.
func (o *operator) copyElsewhere(m *member) {
	dir := o.copyOf(m.dataDir)
	o.ends(o.stranger("--peer-address", freeAddress(o.t), "--data-dir", dir), "only delete it", "nothing runs at its old address") // the member may be down
}

// copyInPlace starts an older copy of a member's directory instead of it.
func (o *operator) copyInPlace(m *member) {
	m.kill()
	old := o.copyOf(m.dataDir)
	m.spawn()
	o.healthy(3)
	m.kill()
	twin := &server{t: o.t, address: m.address, args: []string{"--peer-address", m.peer, "--peer-listen", m.listen, "--data-dir", old}}
	twin.spawn()
	o.ends(twin, "this is start")
	m.spawn()
}

// wrongList starts a new node, n9, with a list that has it in the place of a member.
func (o *operator) wrongList(m *member) {
	at := freeAddress(o.t)
	list := "n9=" + at
	for _, other := range o.others(m) {
		list += "," + other.id + "=" + other.peer
	}
	o.ends(o.stranger("--node-id", "n9", "--peer-address", at, "--data-dir", o.unusedDir(), "--initial-cluster", list), "has a history already")
}

// wrongAddress starts a member where the others do not look for it.
func (o *operator) wrongAddress(m *member) {
	m.kill()
	usual := m.args
	m.args = withoutList(slices.Clone(usual))
	m.args[slices.Index(m.args, "--peer-address")+1] = freeAddress(o.t)
	m.spawn()
	o.ends(m.server, "cluster add n", "that has not begun") // it may have nothing yet
	m.args = usual
	m.spawn()
}

// move changes a member's address, as the docs say.
func (o *operator) move(m *member) {
	m.kill()
	o.assignAddress(m)
	m.args[slices.Index(m.args, "--peer-address")+1] = m.peer
	m.args[slices.Index(m.args, "--peer-listen")+1] = m.listen
	m.args = withoutList(m.args)
	o.must("cluster", "add", m.id, m.peer)
	m.spawn()
}

// withoutList drops the initial list, which only a first start needs.
func withoutList(args []string) []string {
	if at := slices.Index(args, "--initial-cluster"); at >= 0 {
		return slices.Delete(args, at, at+2)
	}
	return args
}

// startTwice starts a second process on a member's directory.
func (o *operator) startTwice(m *member) {
	o.healthy(3) // it has the directory
	o.ends(o.stranger("--peer-address", freeAddress(o.t), "--data-dir", m.dataDir), "another")
}

// leave removes a member that runs, and lets it come back.
func (o *operator) leave(m *member) {
	o.must("cluster", "remove", m.id)
	o.ends(m.server, "was removed from")
	m.spawn()
	o.ends(m.server, "was removed from")
	o.loseDir(m)
	o.join(m, pick(o.rng, o.others(m)...))
}

// loseOthers loses all directories but one, and makes that member a cluster of its
// own. Grants that had been acknowledged may be lost, but no token is granted
// again.
func (o *operator) loseOthers(survivor *member) {
	survivor.kill()
	for _, m := range o.others(survivor) {
		o.loseDir(m)
	}
	out, err := o.cli("cluster", "recover", "--holders-stopped", "--data-dir", survivor.dataDir)
	if err != nil || !strings.Contains(out, "alone: tokens above") {
		o.t.Fatalf("recover: %v: %s", err, out)
	}
	survivor.args = o.flags(survivor)
	survivor.spawn()
	o.healthy(1)
	for _, m := range o.others(survivor) {
		o.join(m, survivor)
	}
	o.healthy(3)
	o.acked = nil
	for i := range 50 {
		o.acquire(fmt.Sprint("after/", i))
	}
}
