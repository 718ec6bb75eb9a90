package stack

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/distlock/distlock/internal/replica"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
	"github.com/distlock/distlock/lease"
)

// cluster is the part of the world that runs the servers.
type cluster struct {
	members      []*member // with those that have not joined yet, and those that were removed
	smallLog     bool      // members that fall behind need a snapshot
	initialPeers map[string]string
}

type member struct {
	name         string
	client, peer netip.AddrPort
	join         string // the client address that it joins through
	inService    bool   // it should run, unless a fault prevents that
	starts       int
	process      *process // nil while it is down
}

// process is one run of a member's server.
type process struct {
	sockets  *memnet.Process
	disk     *virtualdisk.Disk
	syncTime time.Duration
	stop     context.CancelFunc
	stopping bool
	replica  atomic.Pointer[replica.Replica] // nil until the server has started
	exit     chan error
}

// spares is how many members can be replaced in a run.
const spares = 2

func (w *world) startCluster(size int) {
	w.smallLog, w.initialPeers = w.rand.IntN(3) == 0, make(map[string]string)
	count := size
	if slices.Contains(w.kinds, replacement) {
		count += spares
	}
	var voters []string
	for i := range count {
		name := fmt.Sprint("n", i+1)
		m := &member{name: name, client: w.network.Address(name), peer: w.network.Address(name), inService: i < size}
		w.members = append(w.members, m)
		if m.inService {
			voters, w.initialPeers[name] = append(voters, name), m.peer.String()
		}
	}
	w.timeline = timeline{{voters: voters}}
	w.notef("%d members, small log: %v, faults: %q", size, w.smallLog, w.kinds)
	for w.current().leader == "" && !w.failed() {
		w.advance(tick)
	}
	w.advance(time.Second) // the leader raises the level
}

func (w *world) member(name string) *member {
	return w.members[slices.IndexFunc(w.members, func(m *member) bool { return m.name == name })]
}

func (w *world) dataDir(m *member) string {
	return filepath.Join(w.dir, fmt.Sprint(m.name, "-", m.starts))
}

// reconcile makes the processes and disks match the current faults, and records the leader.
func (w *world) reconcile() {
	now := w.current()
	leader, term := "", uint64(0)
	for _, m := range w.members {
		w.reap(m)
		if m.process == nil && m.inService && !now.isDown(m.name) {
			w.start(m)
		}
		p := m.process
		if p == nil {
			continue
		}
		if syncTime := now.syncTime(m.name); syncTime != p.syncTime {
			p.syncTime = syncTime
			p.disk.Set(syncTime)
		}
		if r := p.replica.Load(); r != nil && r.Followed() != nil && r.Term() > term {
			leader, term = m.name, r.Term()
		}
	}
	if leader != now.leader {
		w.notef("leader: %q in term %d", leader, term)
		w.change(func(m *moment) { m.leader = leader })
	}
}

func (w *world) start(m *member) {
	ctx, stop := context.WithCancel(context.Background())
	p := &process{sockets: w.network.Start(m.name), disk: virtualdisk.New(fastSync), stop: stop, exit: make(chan error, 1)}
	m.process = p
	cfg := server.Config{
		Address: m.client.Addr().String(), Port: int(m.client.Port()), DataDir: w.dataDir(m), SegmentBytes: 64 << 10,
		NodeID: m.name, PeerAddress: m.peer.String(), Join: m.join,
		Listen: p.sockets.Listen, Dial: p.sockets.DialContext, Logger: w.logger(fmt.Sprint(m.name, "#", m.starts+1)),
		Clock: &busyClock{Clock: clockwork.NewRealClock(), onBusy: func() { w.failf("BUSY LOOP: %s retries without a pause", m.name) }},
	}
	if m.join == "" {
		cfg.InitialCluster = w.initialPeers
	}
	cfg.AdjustReplica(func(r *replica.Config) {
		r.WrapLog, r.WrapVote, r.WrapProbe = p.disk.WrapLog, p.disk.WrapVote, p.disk.WrapProbe
		if w.smallLog {
			r.SnapshotEntries, r.TrailingEntries = 32, 16
		}
		w.observe(r.Store)
	})
	w.servers.Go(func() {
		s, err := server.New(cfg)
		if err == nil {
			p.replica.Store(s.Replica())
			err = s.Run(ctx)
		}
		p.exit <- err
	})
}

// busyClock lets time pass for a server that retries without a pause, which would stop virtual time for good.
type busyClock struct {
	clockwork.Clock
	onBusy         func()
	instant, reads atomic.Int64
}

func (c *busyClock) Now() time.Time {
	if now := time.Now().UnixNano(); c.instant.Swap(now) != now {
		c.reads.Store(0)
	}
	if c.reads.Add(1) == 2000 {
		c.onBusy()
		time.Sleep(tick)
	}
	return time.Now()
}

// reap handles a server that has exited by itself, or after a stop.
func (w *world) reap(m *member) {
	if m.process == nil || len(m.process.exit) == 0 {
		return
	}
	err := <-m.process.exit
	_, removed := errors.AsType[*replica.RemovedError](err)
	switch {
	case removed && m.name == w.replacing.leaving:
		m.inService = false
	case !m.process.stopping:
		w.failf("STOPPED: %s: %v", m.name, err)
	}
	w.notef("%s has exited: %v", m.name, err)
	w.kill(m, false)
}

// kill ends a member's process at once. Its next one starts from what has reached the disk.
func (w *world) kill(m *member, loseUnsynced bool) {
	p := m.process
	if p == nil {
		return
	}
	p.sockets.Kill()
	if !loseUnsynced {
		p.disk.Repair()
	}
	dir := w.dataDir(m)
	m.starts++
	if err := p.disk.CutPower(dir, w.dataDir(m)); err != nil {
		w.t.Fatal(err)
	}
	p.stop()
	m.process = nil
}

// logger returns a logger that writes to the report, if the flag asks for that.
func (w *world) logger(host string) *zap.Logger {
	if !*showLogs {
		return zap.NewNop()
	}
	encoder := zapcore.NewConsoleEncoder(zapcore.EncoderConfig{
		NameKey: "name", MessageKey: "message", ConsoleSeparator: " ", EncodeDuration: zapcore.StringDurationEncoder,
	})
	return zap.New(zapcore.NewCore(encoder, zapcore.AddSync(traceWriter{w}), zap.DebugLevel)).Named(host)
}

type traceWriter struct{ w *world }

func (t traceWriter) Write(line []byte) (int, error) {
	t.w.notef("    | %s", strings.TrimSpace(string(line)))
	return len(line), nil
}

// view is what a member reports in its status.
type view struct {
	leader  string
	term    uint64
	members []lease.Member
}

// views asks all running members at once. Like a status request, that makes them probe their disks.
func (w *world) views() map[string]view {
	ctx, cancel := context.WithTimeout(context.Background(), 2*tick)
	defer cancel()
	pending := make(map[string]chan view)
	for _, m := range w.members {
		if r := m.replica(); r != nil {
			answer := make(chan view, 1)
			pending[m.name] = answer
			go func() {
				members, leader, term := r.Members(ctx)
				answer <- view{leader, term, members}
			}()
		}
	}
	views := make(map[string]view)
	for name, answer := range pending {
		views[name] = <-answer
	}
	return views
}

// replica returns nil unless the member runs.
func (m *member) replica() *replica.Replica {
	if m.process == nil {
		return nil
	}
	return m.process.replica.Load()
}

func (w *world) describeMembers() string {
	var b strings.Builder
	views := w.views()
	for _, m := range w.members {
		v, runs := views[m.name]
		if !runs {
			fmt.Fprintf(&b, "  %s does not run\n", m.name)
			continue
		}
		fmt.Fprintf(&b, "  %s: term %d, names leader %q, leads in raft: %v, sync time %v, sees",
			m.name, v.term, v.leader, m.replica().Followed() != nil, m.process.syncTime)
		for _, other := range v.members {
			fmt.Fprintf(&b, " %s (%s, applied %d)", other.ID, other.Role, other.AppliedIndex)
		}
		b.WriteString("\n")
	}
	fmt.Fprintf(&b, "  faults: %v\n", w.current().faults)
	return b.String()
}
