//go:build alerts

package server_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/test/kit/http2test"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// scrape is the text of a scrape and its time.
type scrape struct {
	text string
	at   time.Time
}

func scrapeNow(r *rig.Server) scrape {
	r.T.Helper()
	text, _ := r.Scrape("/metrics")
	return scrape{text, r.Config.Clock.Now()}
}

// scrapeUntil scrapes until a line matches the given regular expression.
func scrapeUntil(r *rig.Server, line string) scrape {
	r.T.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(500 * time.Millisecond) {
		s := scrapeNow(r)
		if regexp.MustCompile("(?m)^" + line + "$").MatchString(s.text) {
			return s
		}
		if time.Now().After(end) {
			r.T.Fatalf("no %s is served:\n%s", line, s.text)
		}
	}
}

// fault holds scrapes from before and after an injected failure.
type fault struct {
	alerts        []string // exactly these must fire
	before, after scrape
	leader        scrape        // only if those are a follower's
	repeats       bool          // the change between the scrapes repeats every minute
	later         time.Duration // idle time after the fault
}

// The phases of a fault's replay end at these minutes. After the fault come a failover, the death of all servers, and a healthy server.
const faultEnds, failoverEnds, outageEnds, replayEnds = 28, 44, 64, 68

// valuesAt returns the scrape in a minute of the fault.
func (f fault) valuesAt(minute int) map[string]float64 {
	before, values := parseValues(f.before.text), parseValues(f.after.text)
	for series, value := range values {
		if f.repeats {
			values[series] = before[series] + float64(minute)*(value-before[series])
		}
		if strings.Contains(series, "_timestamp_seconds") && value != 0 { // promtool's time begins at 0, but a value of 0 means unknown
			values[series] += faultEnds*60 - float64(f.after.at.Unix()) - f.later.Seconds()
		}
	}
	return values
}

// replayFaults gives each fault a namespace in one Prometheus. Its alerts must fire, outlast the failover and the outage, and then resolve.
func replayFaults(t *testing.T, faults map[string]fault) {
	const minutesPerStep = 4 // the rules see their own state for less than five minutes
	staysOnMember := regexp.MustCompile(`Disk|Snapshots|Fsync|LimitNear|ClientsCut|CertificateEnds|Reload|Audit|Unreachable|History`)
	looksBackForHours := regexp.MustCompile(`JobNotRun|JobFails|GroupLosesLocks`)
	r, healthy := newReplay(t, minutesPerStep), faults["none"].valuesAt(0)
	firing, remaining := make(map[string]int), make(map[string]int)
	for name, f := range faults {
		target := func(instance string) string {
			return fmt.Sprintf(`job="distlock",namespace=%q,instance=%q`, name, instance)
		}
		for minute := 0; minute <= replayEnds; minute += minutesPerStep {
			var first, second map[string]float64
			switch {
			case minute > outageEnds:
				first = healthy
			case minute > failoverEnds:
			case minute > faultEnds && !staysOnMember.MatchString(name):
				second = f.valuesAt(minute)
			default:
				first, second = f.valuesAt(minute), parseValues(f.leader.text)
			}
			r.add(minute/minutesPerStep, target("first"), first)
			if minute <= outageEnds {
				r.add(minute/minutesPerStep, target("second"), second)
			}
		}
		for _, alert := range f.alerts {
			labels := fmt.Sprintf("namespace=%q,alertname=%q", name, alert)
			firing[labels] = 1
			if looksBackForHours.MatchString(alert) {
				remaining[labels] = 1
			}
		}
	}
	const query = `group by (namespace, alertname) (ALERTS{alertstate="firing"})`
	r.expect(faultEnds/minutesPerStep, query, firing)
	for step := 1; step <= outageEnds/minutesPerStep; step++ {
		r.expectNoneResolved(step)
	}
	r.expect(replayEnds/minutesPerStep, query, remaining)
	r.run(t)
}

// parseValues returns the value of each series in a scrape.
func parseValues(text string) map[string]float64 {
	all := make(map[string]float64)
	for line := range strings.SplitSeq(text, "\n") {
		if i := strings.LastIndexByte(line, ' '); i > 0 && line[0] != '#' {
			all[line[:i]], _ = strconv.ParseFloat(line[i+1:], 64)
		}
	}
	return all
}

// startLeader starts a server that exports metrics, and waits until it is the leader.
func startLeader(t *testing.T, set ...func(*server.Config)) *rig.Server {
	t.Helper()
	r := rig.Start(t, append(set, rig.WithMetrics)...)
	scrapeUntil(r, "distlock_leader 1")
	return r
}

// expecting gives a server a file of expectations.
func expecting(t *testing.T, text string) func(*server.Config) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "expectations.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return func(c *server.Config) { c.Expectations = file }
}

// runJob acquires a lock, and releases it with an outcome.
func runJob(r *rig.Server, name string, succeeds bool) {
	r.T.Helper()
	h := r.Acquire(name, time.Minute)
	request := &pb.ReleaseRequest{LeaseId: h.GetLeaseId(), Token: h.GetToken(), Outcome: &pb.Outcome{Succeeded: succeeds}}
	if _, err := r.Locks().Release(r.T.Context(), request); err != nil {
		r.T.Fatal(err)
	}
}

// healthyWorkloads runs an election with a standby, a weekly job on its sixth day, and a shop where one order in twenty fails.
// Each has both a group and an expectation.
func healthyWorkloads(t *testing.T) fault {
	const day = 24 * time.Hour
	r := startLeader(t, withGroups("scheduler", "weekly", "orders/"), func(c *server.Config) { c.Bounds.MaxTTL = 7 * day }, expecting(t, `
- {lock: scheduler, vacant-at-most: 1m}
- {lock: weekly, succeeds-every: 8d}
- {prefix: orders/, refused-at-most: 5%}`)).AwaitNewestLevel()
	r.Acquire("scheduler", 7*day)
	ctx, cancel := context.WithCancel(rig.Soon(t))
	standby := r.Queue(ctx, r.Locks(), &pb.AcquireRequest{Names: []string{"scheduler"}, Ttl: rig.Span(time.Minute), WaitForever: true})
	r.Clock.Advance(time.Hour)
	runJob(r, "weekly", true)
	r.Clock.Advance(6 * day)
	f := fault{before: scrapeUntil(r, `distlock_group_waiters\{group="scheduler"\} 1`), repeats: true}
	for i := range 20 {
		runJob(r, fmt.Sprint("orders/", i), i > 0)
	}
	f.after = scrapeNow(r)
	cancel()
	<-standby
	return f
}

// TestEveryAlertFires injects each fault into real servers, feeds their metrics to promtool, and
// checks that exactly the expected alerts fire.
func TestEveryAlertFires(t *testing.T) {
	var mu sync.Mutex
	faults := make(map[string]fault)
	t.Run("faults", func(t *testing.T) {
		inject := func(name string, fn func(t *testing.T, f *fault)) {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				f := fault{alerts: []string{"Distlock" + name}}
				synctest.Test(t, func(t *testing.T) { fn(t, &f) })
				mu.Lock()
				defer mu.Unlock()
				faults[name] = f
			})
		}
		inject("none", func(t *testing.T, f *fault) {
			f.after.text, f.after.at, f.alerts = scrapeAllMetrics(t), time.Now(), nil
		})
		t.Run("cluster", func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				for name, f := range clusterFaults(t) {
					mu.Lock()
					faults[name] = f
					mu.Unlock()
				}
			})
		})
		inject("MemberDiffers", func(t *testing.T, f *fault) {
			f.alerts = append(f.alerts, "DistlockMemberDown") // it stops
			all := rig.StartThree(t)
			l := all.Leader()
			bad := all[1]
			bad.Store().Apply(machine.Batch{Term: 1, Commands: []machine.Command{ // as a flipped bit would
				&machine.Acquire{Request: 99, Names: []string{"spoilt"}, Mode: machine.Exclusive, TTL: machine.Duration(time.Hour)},
			}})
			l.Acquire("a", time.Hour)
			for f.after = scrapeUntil(l, `distlock_differing_members 1`); !down.MatchString(f.after.text); time.Sleep(10 * time.Millisecond) {
				f.after = scrapeUntil(l, `distlock_differing_members 1`)
			}
			if err := bad.Stop(); err == nil {
				t.Error("the member that differs has not stopped")
			}
		})
		inject("SettingsDiffer", func(t *testing.T, f *fault) {
			all := rig.StartThree(t, func(c *server.Config) {
				c.Clock = clockwork.NewRealClock()
				if c.NodeID == "n3" {
					c.Bounds.MaxTTL = time.Hour
				}
			})
			time.Sleep(server.PollInterval)
			f.after = scrapeUntil(all.Leader(), "distlock_differing_settings 1")
		})
		inject("DiskFull", func(t *testing.T, f *fault) {
			r := startLeader(t, rig.Durable(t.TempDir()), func(c *server.Config) {
				c.SetDiskSpace(func(string) (free, size uint64) { return 500 << 20, 100 << 30 })
			})
			f.after = scrapeUntil(r, "distlock_disk_free_bytes .*")
		})
		inject("DiskHangs", func(t *testing.T, f *fault) {
			d := virtualdisk.New(0)
			r := startLeader(t, rig.Durable(t.TempDir()), onDisk(d))
			d.Set(10 * time.Second)
			var waits errgroup.Group
			waits.Go(func() error {
				_, err := r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Hour)})
				return err
			})
			f.after = scrapeUntil(r, `distlock_write_under_way_seconds ([6-9]|\d\d)\..*`)
			d.Set(0)
			if err := waits.Wait(); err != nil {
				t.Error(err)
			}
		})
		inject("Snapshots", func(t *testing.T, f *fault) {
			dir := t.TempDir()
			r := startLeader(t, rig.Durable(dir), func(c *server.Config) { c.SnapshotBytes = 1 })
			f.before, f.repeats = scrapeNow(r), true
			snapshots := filepath.Join(dir, "snapshots")
			if err := errors.Join(os.RemoveAll(snapshots), os.WriteFile(snapshots, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
			r.Acquire("a", time.Hour)
			f.after = scrapeUntil(r, "distlock_failed_snapshots_total [1-9]")
		})
		slow := func(t *testing.T, f *fault, takes time.Duration) {
			d := virtualdisk.New(0)
			r := startLeader(t, rig.Durable(t.TempDir()), onDisk(d), func(c *server.Config) { c.Clock = clockwork.NewRealClock() }).AwaitNewestLevel()
			f.before, f.repeats = scrapeNow(r), true
			d.Set(takes)
			r.Acquire("a", time.Hour)
			f.after = scrapeNow(r)
		}
		inject("FsyncSlow", func(t *testing.T, f *fault) { slow(t, f, 150*time.Millisecond) })
		inject("CommitSlow", func(t *testing.T, f *fault) {
			f.alerts = append(f.alerts, "DistlockFsyncSlow")
			slow(t, f, 850*time.Millisecond)
		})
		inject("LimitNear", func(t *testing.T, f *fault) {
			r := startLeader(t, func(c *server.Config) { c.Bounds.MaxLeases = 10 })
			for i := range 9 {
				r.Acquire(fmt.Sprint(i), time.Hour)
			}
			f.after = scrapeNow(r)
		})
		inject("LocksExpire", func(t *testing.T, f *fault) {
			r := startLeader(t)
			f.before, f.repeats = scrapeNow(r), true
			for i := range 30 {
				r.Acquire(fmt.Sprint(i), time.Minute)
			}
			r.Clock.Advance(2 * time.Minute)
			f.after = scrapeUntil(r, `distlock_lost_total\{cause="expired",what="hold"\} 30`)
		})
		inject("OldestWaiter", func(t *testing.T, f *fault) {
			r := startLeader(t)
			r.Acquire("a", 24*time.Hour)
			ctx, cancel := context.WithCancel(rig.Soon(t))
			waiting := r.Queue(ctx, r.Locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute), WaitForever: true})
			r.Clock.Advance(2 * time.Hour)
			f.after = scrapeUntil(r, "distlock_oldest_waiter_seconds 7200")
			cancel()
			<-waiting
		})
		inject("ExpectationUnmet", func(t *testing.T, f *fault) { // in place of DistlockJobNotRun
			r := startLeader(t, withGroups("nightly"), expecting(t, "[{lock: nightly, succeeds-every: 26h}]")).AwaitNewestLevel()
			r.Clock.Advance(time.Hour)
			runJob(r, "nightly", true)
			r.Clock.Advance(27 * time.Hour)
			f.after = scrapeUntil(r, `distlock_expectation_unmet\{cause="not-run",kind="lock",name="nightly"\} 1`)
		})
		inject("expectations are met", func(t *testing.T, f *fault) { *f = healthyWorkloads(t) })
		inject("JobNotRun", func(t *testing.T, f *fault) {
			r := startLeader(t, withGroups("nightly"))
			release(r, r.Acquire("nightly", time.Minute))
			r.Clock.Advance(27 * time.Hour)
			f.after = scrapeNow(r)
		})
		inject("JobFails", func(t *testing.T, f *fault) {
			r := startLeader(t, withGroups("nightly")).AwaitNewestLevel()
			r.Clock.Advance(time.Hour)
			runJob(r, "nightly", true)
			r.Clock.Advance(27 * time.Hour)
			runJob(r, "nightly", false)
			f.before, f.repeats = scrapeNow(r), true
			runJob(r, "nightly", false)
			f.after = scrapeNow(r)
		})
		inject("ItemsUnowned", func(t *testing.T, f *fault) {
			r := startLeader(t, withGroups("outbox/"))
			r.Acquire("outbox/workers/1/5-0000000a", 24*time.Hour)
			r.Clock.Advance(3 * time.Hour) // a worker is not a job that runs long
			f.after, f.alerts = scrapeNow(r), append(f.alerts, "DistlockExpectationUnmet")
		})
		inject("ItemsFailing", func(t *testing.T, f *fault) {
			r := startLeader(t, withGroups("outbox/"))
			names, failing := []string{"outbox/workers/1/1-0000000a", "outbox/items/a"}, map[string]string{"distlock.failing": "OSError"}
			if _, err := r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: names, Ttl: rig.Span(time.Hour), Metadata: failing}); err != nil {
				t.Fatal(err)
			}
			f.after, f.alerts = scrapeNow(r), append(f.alerts, "DistlockExpectationUnmet")
		})
		inject("CapReached", func(t *testing.T, f *fault) {
			g := rig.StartWithPolicy(t, `caps: [{principals: ["token:ann"], max-leases: 1}]
bindings: [{role: operator, principals: ["token:ann"]}]`, "ann")
			for range 2 {
				g.Leases().Grant(g.As(t, "token:ann"), &pb.GrantRequest{Ttl: rig.Span(time.Hour)})
			}
			g.Clock.Advance(11 * time.Second)
			time.Sleep(time.Second)
			f.after = scrape{g.DoHTTPAs(g.As(t, "token:ann"), "/metrics", "").Body, g.Clock.Now()}
		})
		inject("AuthenticationFails", func(t *testing.T, f *fault) {
			g := rig.StartWithPolicy(t, `bindings: [{role: operator, principals: ["token:ann"]}]`, "ann")
			scrapeAsAnn := func() scrape { return scrape{g.DoHTTPAs(g.As(t, "token:ann"), "/metrics", "").Body, g.Clock.Now()} }
			time.Sleep(time.Second)
			f.before, f.repeats = scrapeAsAnn(), true
			g.Leases().Grant(metadata.AppendToOutgoingContext(rig.Soon(t), "authorization", "Bearer revoked"), &pb.GrantRequest{Ttl: rig.Span(time.Hour)})
			f.after = scrapeAsAnn()
		})
		inject("TokenExpires", func(t *testing.T, f *fault) {
			r := startLeader(t, func(c *server.Config) {
				_, entry := auth.NewToken("job", c.Clock.Now().Add(24*time.Hour))
				c.Tokens = filepath.Join(t.TempDir(), "tokens")
				if err := auth.AddToken(c.Tokens, entry, false, nil); err != nil {
					t.Fatal(err)
				}
			})
			f.after = scrapeNow(r)
		})
		inject("ClientCertificateExpires", func(t *testing.T, f *fault) {
			m := makeCertificates(t, time.Now().Add(-200*24*time.Hour))
			r := startLeader(t, m.serve)
			m.present(r, m.issue("job", 24*time.Hour))
			f.after = scrapeNow(r)
		})
		inject("HistoryShortened", func(t *testing.T, f *fault) {
			r := startLeader(t, rig.Durable(t.TempDir()), rig.WithHistory, func(c *server.Config) { c.Clock, c.HistoryBytes = clockwork.NewRealClock(), 1<<20 })
			fill := func() scrape {
				for i := range 1000 {
					release(r, r.Acquire(fmt.Sprint(i, strings.Repeat("x", 500)), time.Minute))
					time.Sleep(10 * time.Millisecond)
				}
				return scrapeUntil(r, "distlock_history_shortened 1")
			}
			f.before, f.after, f.repeats = fill(), fill(), true
		})
		inject("MemberUnreachable", func(t *testing.T, f *fault) {
			var blocked atomic.Value // only new connections, as a stateful firewall does
			all := rig.StartThree(t, func(c *server.Config) {
				c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
					if blocked.Load() == address {
						return nil, errors.New("blocked")
					}
					return memnet.DialContext(ctx, network, address)
				}
			})
			leader := all.Leader()
			blocked.Store(leader.Config.PeerAddress)
			f.after = scrapeUntil(all[1], `distlock_peer_reachable\{.*\} 0`)
			f.leader = scrapeNow(leader)
		})
		inject("JobRunsLong", func(t *testing.T, f *fault) {
			r := startLeader(t, withGroups("nightly"))
			r.Acquire("nightly", 24*time.Hour)
			r.Clock.Advance(3 * time.Hour)
			f.after = scrapeNow(r)
		})
		inject("GroupLosesLocks", func(t *testing.T, f *fault) {
			r := startLeader(t, withGroups("nightly"))
			f.before, f.repeats = scrapeNow(r), true
			r.Acquire("nightly", time.Minute)
			r.Clock.Advance(2 * time.Minute)
			f.after = scrapeUntil(r, `distlock_group_lost_total\{cause="expired",group="nightly"\} 1`)
		})
		inject("ClientsCut", func(t *testing.T, f *fault) {
			r := startLeader(t)
			f.before, f.repeats = scrapeNow(r), true
			c := http2test.DialOn(t, memnet.DialContext, r.Addr().String())
			for err := error(nil); err == nil; { // requests that are never completed
				var id uint32
				if id, err = c.Begin(pb.LockService_Acquire_FullMethodName); err == nil {
					err = c.WriteData(id, false, append([]byte{0, 0, 64, 0, 0}, make([]byte, 16<<10-6)...))
				}
			}
			f.after = scrapeUntil(r, `distlock_refused_total\{reason="SILENT_CALLS"\} 1`)
		})
		inject("BackupOld", func(t *testing.T, f *fault) {
			r := startLeader(t, rig.Durable(t.TempDir()), func(c *server.Config) { c.Clock = clockwork.NewRealClock() })
			r.Acquire("a", time.Minute)
			backup, err := r.Cluster().Backup(rig.Soon(t), &pb.BackupRequest{})
			for err == nil {
				_, err = backup.Recv()
			}
			if !errors.Is(err, io.EOF) {
				t.Fatal(err)
			}
			f.after, f.later = scrapeNow(r), 3*24*time.Hour
		})
		inject("CertificateEnds", func(t *testing.T, f *fault) {
			m := makeCertificates(t, time.Now().Add(-355*24*time.Hour))
			r := startLeader(t, func(c *server.Config) {
				c.Clock, c.TLSCert, c.TLSKey = clockwork.NewRealClock(), m.file("server.crt"), m.file("server.key")
			})
			f.after = scrapeUntil(r, "distlock_certificate_expiry_timestamp_seconds.*")
		})
		inject("ReloadFailed", func(t *testing.T, f *fault) {
			m := makeCertificates(t, time.Now())
			r := startLeader(t, func(c *server.Config) {
				c.Clock, c.TLSCert, c.TLSKey = clockwork.NewRealClock(), m.file("server.crt"), m.file("server.key")
			})
			scrapeUntil(r, "distlock_last_reload_successful.* 1")
			if err := os.WriteFile(m.file("server.crt"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			r.Reload()
			f.after = scrapeNow(r)
		})
		inject("AuditFails", func(t *testing.T, f *fault) {
			r := startLeader(t, func(c *server.Config) { c.AuditLog = "/dev/full" })
			f.before, f.repeats = scrapeNow(r), true
			r.Acquire("a", time.Minute)
			if _, err := r.Locks().ForceRelease(rig.Soon(t), &pb.ForceReleaseRequest{Name: "a"}); err != nil {
				t.Fatal(err)
			}
			f.after = scrapeUntil(r, "distlock_audit_lost_total [1-9].*")
		})
	})
	if t.Failed() {
		return
	}
	var names []string
	for _, r := range rules(t) {
		names = append(names, r.Alert)
	}
	for _, f := range faults {
		names = slices.DeleteFunc(names, func(alert string) bool { return slices.Contains(f.alerts, alert) })
	}
	if len(names) > 0 {
		t.Errorf("no fault triggers %v", names)
	}
	replayFaults(t, faults)
}

var down = regexp.MustCompile(`(?m)^distlock_member_up\{.*\} 0$`)

// clusterFaults injects successive faults into one cluster, until it has no leader.
func clusterFaults(t *testing.T) map[string]fault {
	rigs := rig.StartThree(t)
	// scrapeHealthy scrapes the leader once both other members have responded to it.
	scrapeHealthy := func() scrape {
		for ; ; time.Sleep(10 * time.Millisecond) { // the leader may change between iterations
			s := scrapeNow(rigs.Leader())
			if strings.Contains(s.text, "\ndistlock_leader 1\n") && strings.Count(s.text, "\ndistlock_member_up{") == 3 && !down.MatchString(s.text) {
				return s
			}
		}
	}
	faults := make(map[string]fault)
	changes := fault{alerts: []string{"DistlockLeaderChanges"}, repeats: true}
	changes.before = scrapeHealthy()
	// Transfer leadership away and back, because two servers' counters cannot be compared.
	first := rigs.Leader()
	for _, to := range []*rig.Server{rigs[1], first} {
		if _, err := rigs.Leader().Replica().TransferLeadership(to.Config.NodeID); err != nil {
			t.Fatal(err)
		}
		scrapeUntil(to, "distlock_leader 1")
		changes.after = scrapeHealthy()
	}
	faults["leader changes"] = changes

	if err := rigs[1].Stop(); err != nil {
		t.Fatal(err)
	}
	lags := regexp.MustCompile(`(?m)^distlock_member_lag_entries\S* (5[0-9][1-9]|[6-9]..|\d{4,})$`)
	l := rigs.Leader()
	for i := 0; !lags.MatchString(scrapeNow(l).text); i++ {
		time.Sleep(10 * time.Millisecond)
		for n := range 50 {
			l.Acquire(fmt.Sprint(i, n), time.Hour)
		}
	}
	faults["a member is lost"] = fault{alerts: []string{"DistlockMemberDown", "DistlockMemberBehind"}, after: scrapeUntil(l, `distlock_member_up\{.*\} 0`)}

	gone := slices.IndexFunc(rigs, func(r *rig.Server) bool { return r != l && !r.Draining().Load() })
	if err := rigs[gone].Stop(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(20 * time.Second) // for the members' connection tests
	faults["most members are lost"] = fault{alerts: []string{"DistlockNoLeader", "DistlockMemberDown"}, after: scrapeUntil(l, "distlock_leader 0")}
	return faults
}
