package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/replica"
	"github.com/distlock/distlock/internal/test/kit/drift"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// cluster is the part of the world that runs the servers.
type cluster struct {
	members      []*member // with those that have not joined yet, and those that were removed
	logSize      logSize
	initialPeers map[string]string
}

// logSize says how soon a member that falls behind needs a snapshot. The zero value selects the defaults.
type logSize struct {
	snapshotEntries, trailingEntries uint64
	snapshotInterval                 time.Duration
	segmentBytes                     int // compacted entries stay readable until their segment is full
}

var (
	shortLog = logSize{32, 16, 5 * time.Second, 4 << 10}
	tinyLog  = logSize{6, 2, time.Second, 1 << 10}
)

type member struct {
	name         string
	client, peer netip.AddrPort
	http         netip.AddrPort
	join         string // the client address that it joins through
	inService    bool   // it should run, unless a fault prevents that
	mayBeRemoved bool   // an operator has asked for that
	starts       int
	clockRate    float64
	process      *process // nil while it is down
}

// process is one run of a member's server.
type process struct {
	member   string
	dir      string
	dead     atomic.Bool // it was killed, and only runs until it has shut down
	store    atomic.Pointer[lease.Store]
	sockets  *memnet.Process
	disk     *virtualdisk.Disk
	syncTime time.Duration
	stop     context.CancelFunc
	stopping bool
	replica  atomic.Pointer[replica.Replica] // nil until the server has started
	clock    *serverClock
	exit     chan error
}

func (w *world) startCluster(size int) {
	w.initialPeers = make(map[string]string)
	count := size
	if slices.Contains(w.kinds, newMembers) {
		count += spares
	}
	var voters []string
	for i := range count {
		name := fmt.Sprint("n", i+1)
		m := &member{name: name, peer: w.network.Address(name), http: w.network.Address(name)}
		w.assignAddress(m)
		m.inService, m.clockRate = i < size, w.clockRate()
		w.members = append(w.members, m)
		if m.inService {
			voters, w.initialPeers[name] = append(voters, name), m.peer.String()
		} else {
			w.unused = append(w.unused, m)
		}
	}
	w.timeline = timeline{{voters: voters}}
	w.notef("%d members, log: %v, clocks drift: %v, packet time: %v, faults: %q", size, w.logSize, w.drifts, w.network.PacketTime, w.kinds)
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
	leader, term, newest := "", uint64(0), now.term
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
		if r := p.replica.Load(); r != nil {
			newest = max(newest, r.Term())
			if r.Followed() != nil && r.Term() > term {
				leader, term = m.name, r.Term()
			}
		}
	}
	if leader != now.leader || newest != now.term {
		w.notef("leader: %q in term %d of %d", leader, term, newest)
		w.change(func(m *moment) { m.leader, m.term = leader, newest })
	}
	w.checkDeposedLeaders(term)
}

func (w *world) start(m *member) {
	ctx, stop := context.WithCancel(context.Background())
	p := &process{member: m.name, dir: w.dataDir(m), sockets: w.network.Start(m.name), disk: virtualdisk.New(fastSync), stop: stop, exit: make(chan error, 1)}
	p.clock = &serverClock{Clock: drift.Clock(m.clockRate), onBusy: func() { w.failf("BUSY LOOP: %s retries without a pause", m.name) }}
	m.process = p
	cfg := server.Config{
		Address: m.client.Addr().String(), Port: int(m.client.Port()), DataDir: p.dir, SegmentBytes: cmp.Or(w.logSize.segmentBytes, 64<<10),
		NodeID: m.name, PeerAddress: m.peer.String(), Join: m.join, HTTPAddress: m.http.String(),
		Listen: p.sockets.Listen, Dial: p.sockets.DialContext, Logger: w.logger(fmt.Sprint(m.name, "#", m.starts+1)),
		Clock: p.clock,
	}
	if m.join == "" {
		cfg.InitialCluster = w.initialPeers
	}
	cfg.AdjustReplica(func(r *replica.Config) {
		r.WrapLog = func(log raft.LogStore) raft.LogStore { return p.disk.WrapLog(recordedLog{log, w, p}) }
		r.WrapVote, r.WrapProbe = p.disk.WrapVote, p.disk.WrapProbe
		r.SnapshotEntries, r.TrailingEntries, r.SnapshotInterval = w.logSize.snapshotEntries, w.logSize.trailingEntries, w.logSize.snapshotInterval
		w.observe(r.Store, p)
	})
	w.servers.Go(func() {
		s, err := server.New(cfg)
		if err == nil {
			p.replica.Store(s.Replica())
			err = s.Run(ctx)
			w.countBatchPauses(s.Manager())
		}
		p.exit <- err
	})
}

// serverClock lets time pass for a server that retries without a pause, which would stop virtual time for good.
type serverClock struct {
	clockwork.Clock
	onBusy         func()
	instant, reads atomic.Int64
	frozenFor      atomic.Int64 // the monotonic clock has jumped by this much, as it does for a frozen process
}

func (c *serverClock) Since(t time.Time) time.Duration {
	return c.Clock.Since(t) + time.Duration(c.frozenFor.Load())
}

func (c *serverClock) Now() time.Time {
	if now := time.Now().UnixNano(); c.instant.Swap(now) != now {
		c.reads.Store(0)
	}
	if c.reads.Add(1) == 2000 {
		c.onBusy()
		time.Sleep(tick)
	}
	return c.Clock.Now()
}

// reap handles a server that has exited by itself, or after a stop.
func (w *world) reap(m *member) {
	if m.process == nil || len(m.process.exit) == 0 {
		return
	}
	err := <-m.process.exit
	_, removed := errors.AsType[*replica.RemovedError](err)
	switch {
	case removed && m.mayBeRemoved:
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
	if loseUnsynced {
		p.sockets.PowerOff()
		synctest.Wait()
	} else {
		p.sockets.Kill()
		p.disk.Repair()
	}
	p.dead.Store(true)
	m.starts++
	if err := p.disk.CutPower(p.dir, w.dataDir(m)); err != nil {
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

// lastToken returns the last token that the member has applied, or 0 unless it runs.
func (m *member) lastToken() (token uint64) {
	if m.replica() != nil {
		m.process.store.Load().Read(func(state *machine.Machine) { token = uint64(state.LastToken()) })
	}
	return token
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
