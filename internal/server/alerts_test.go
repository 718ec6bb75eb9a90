//go:build alerts

package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/internal/test/http2test"
	"github.com/distlock/distlock/internal/test/memnet"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// scrape is what a server served at a time.
type scrape struct {
	text string
	at   time.Time
}

func (r *rig) scraped() scrape {
	r.t.Helper()
	text, _ := r.scrape("/metrics")
	return scrape{text, r.cfg.Clock.Now()}
}

// until scrapes until a line is served that matches.
func (r *rig) until(line string) scrape {
	r.t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		s := r.scraped()
		if regexp.MustCompile("(?m)^" + line + "$").MatchString(s.text) {
			return s
		}
		if time.Now().After(end) {
			r.t.Fatalf("no %s is served:\n%s", line, s.text)
		}
	}
}

// fault is what a server served before and after something went wrong.
type fault struct {
	alerts        []string // that must fire, and no others
	before, after scrape
	goesOn        bool          // what came between the scrapes comes again each minute
	later         time.Duration // nothing happens for so long
}

// minutes is how long each fault lasts.
const minutes = 60

// group makes a test for promtool of a fault.
func (f fault) group(name string, used *regexp.Regexp) map[string]any {
	var input []map[string]string
	before := values(f.before.text)
	for series, value := range values(f.after.text) {
		metric, _, _ := strings.Cut(series, "{")
		if !used.MatchString(metric) {
			continue
		}
		first, step := value, 0.0
		if f.goesOn {
			first, step = before[series], value-before[series]
		}
		if strings.HasSuffix(metric, "_timestamp_seconds") { // promtool's time begins at 0
			first += float64(minutes*60) - float64(f.after.at.Unix()) - f.later.Seconds()
		}
		labels := strings.TrimSuffix(strings.TrimPrefix(series[len(metric):], "{"), "}")
		if labels != "" {
			labels += ","
		}
		sign := "+"
		if step < 0 {
			sign = "-"
		}
		input = append(input, map[string]string{
			"series": metric + "{" + labels + `job="distlock",instance="n1:50052"}`,
			"values": number(first) + sign + number(math.Abs(step)) + "x" + strconv.Itoa(minutes),
		})
	}
	fire := []map[string]any{}
	for _, alert := range f.alerts {
		fire = append(fire, map[string]any{"labels": fmt.Sprintf("{alertname=%q}", alert), "value": 1})
	}
	return map[string]any{"name": name, "interval": "1m", "input_series": input, "promql_expr_test": []any{map[string]any{
		"expr": `group by (alertname) (ALERTS{alertstate="firing"})`, "eval_time": strconv.Itoa(minutes) + "m", "exp_samples": fire,
	}}}
}

func number(v float64) string { return strconv.FormatFloat(v, 'f', -1, 64) }

// values are those of each series in a text for Prometheus.
func values(text string) map[string]float64 {
	all := make(map[string]float64)
	for _, line := range regexp.MustCompile(`(?m)^(\w+(?:\{.*\})?) (\S+)$`).FindAllStringSubmatch(text, -1) {
		all[line[1]], _ = strconv.ParseFloat(line[2], 64)
	}
	return all
}

// leading starts a server that serves metrics, and waits until it leads.
func leading(t *testing.T, set ...func(*Config)) *rig {
	t.Helper()
	r := start(t, append(set, watched)...)
	r.until("distlock_leader 1")
	return r
}

// TestEveryAlertFires: each fault is made with real servers, what they serve is
// given to promtool, and it fires the alerts that are for the fault and no
// others.
func TestEveryAlertFires(t *testing.T) {
	var mu sync.Mutex
	faults := make(map[string]fault)
	t.Run("faults", func(t *testing.T) {
		breaks := func(name string, fn func(t *testing.T, f *fault)) {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				f := fault{alerts: []string{"Distlock" + name}}
				synctest.Test(t, func(t *testing.T) { fn(t, &f) })
				mu.Lock()
				defer mu.Unlock()
				faults[name] = f
			})
		}
		breaks("none", func(t *testing.T, f *fault) {
			f.after.text, f.after.at, f.alerts = served(t), time.Now(), nil
		})
		t.Run("cluster", func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				for name, f := range ofCluster(t) {
					mu.Lock()
					faults[name] = f
					mu.Unlock()
				}
			})
		})
		breaks("MemberDiffers", func(t *testing.T, f *fault) {
			f.alerts = append(f.alerts, "DistlockMemberDown") // it stops
			all := startThree(t)
			l := all.leader()
			bad := all[1]
			bad.store.Apply(machine.Batch{Term: 1, Commands: []machine.Command{ // as a flipped bit would
				&machine.Acquire{Request: 99, Names: []string{"spoilt"}, Mode: machine.Exclusive, TTL: machine.Duration(time.Hour)},
			}})
			l.acquire("a", time.Hour)
			for f.after = l.until(`distlock_differing_members 1`); !down.MatchString(f.after.text); time.Sleep(10 * time.Millisecond) {
				f.after = l.until(`distlock_differing_members 1`)
			}
			if err := bad.stop(); err == nil {
				t.Error("the member that differs has not stopped")
			}
		})
		breaks("DiskFull", func(t *testing.T, f *fault) {
			r := leading(t, durable(t.TempDir()), func(c *Config) {
				c.space = func(string) (free, size uint64) { return 500 << 20, 100 << 30 }
			})
			f.after = r.until("distlock_disk_free_bytes .*")
		})
		breaks("DiskHangs", func(t *testing.T, f *fault) {
			d := &disk{}
			r := leading(t, durable(t.TempDir()), d.config)
			d.takes.Store(int64(10 * time.Second))
			var waits errgroup
			waits.run(func() error {
				_, err := r.locks().Acquire(soon(t), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Hour)})
				return err
			})
			f.after = r.until(`distlock_write_under_way_seconds ([6-9]|\d\d)\..*`)
			d.takes.Store(0)
			if err := waits.wait(); err != nil {
				t.Error(err)
			}
		})
		breaks("Snapshots", func(t *testing.T, f *fault) {
			dir := t.TempDir()
			r := leading(t, durable(dir), func(c *Config) { c.SnapshotBytes = 1 })
			f.before, f.goesOn = r.scraped(), true
			snapshots := filepath.Join(dir, "snapshots")
			if err := errors.Join(os.RemoveAll(snapshots), os.WriteFile(snapshots, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
			r.acquire("a", time.Hour)
			f.after = r.until("distlock_failed_snapshots_total [1-9]")
		})
		slow := func(t *testing.T, f *fault, takes time.Duration) {
			d := &disk{}
			r := leading(t, durable(t.TempDir()), d.config, func(c *Config) { c.Clock = clockwork.NewRealClock() }).raised()
			f.before, f.goesOn = r.scraped(), true
			d.takes.Store(int64(takes))
			r.acquire("a", time.Hour)
			f.after = r.scraped()
		}
		breaks("FsyncSlow", func(t *testing.T, f *fault) { slow(t, f, 150*time.Millisecond) })
		breaks("CommitSlow", func(t *testing.T, f *fault) {
			f.alerts = append(f.alerts, "DistlockFsyncSlow")
			slow(t, f, 850*time.Millisecond)
		})
		breaks("LimitNear", func(t *testing.T, f *fault) {
			r := leading(t, func(c *Config) { c.Bounds.MaxLeases = 10 })
			for i := range 9 {
				r.acquire(fmt.Sprint(i), time.Hour)
			}
			f.after = r.scraped()
		})
		breaks("LocksExpire", func(t *testing.T, f *fault) {
			r := leading(t)
			f.before, f.goesOn = r.scraped(), true
			for i := range 30 {
				r.acquire(fmt.Sprint(i), time.Minute)
			}
			r.clock.Advance(2 * time.Minute)
			f.after = r.until(`distlock_lost_total\{cause="expired",what="hold"\} 30`)
		})
		breaks("OldestWaiter", func(t *testing.T, f *fault) {
			r := leading(t)
			r.acquire("a", 24*time.Hour)
			ctx, cancel := context.WithCancel(soon(t))
			waiting := r.queue(ctx, r.locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Minute), WaitForever: true})
			r.clock.Advance(2 * time.Hour)
			f.after = r.until("distlock_oldest_waiter_seconds 7200")
			cancel()
			<-waiting
		})
		breaks("ClientsCut", func(t *testing.T, f *fault) {
			r := leading(t)
			f.before, f.goesOn = r.scraped(), true
			c := http2test.DialOn(t, memnet.DialContext, r.Addr().String())
			for err := error(nil); err == nil; { // requests that never come whole
				var id uint32
				if id, err = c.Begin(pb.LockService_Acquire_FullMethodName); err == nil {
					err = c.WriteData(id, false, append([]byte{0, 0, 64, 0, 0}, make([]byte, 16<<10-6)...))
				}
			}
			f.after = r.until(`distlock_refused_total\{reason="SILENT_CALLS"\} 1`)
		})
		breaks("BackupOld", func(t *testing.T, f *fault) {
			r := leading(t, durable(t.TempDir()), func(c *Config) { c.Clock = clockwork.NewRealClock() })
			r.acquire("a", time.Minute)
			backup, err := r.cluster().Backup(soon(t), &pb.BackupRequest{})
			for err == nil {
				_, err = backup.Recv()
			}
			if !errors.Is(err, io.EOF) {
				t.Fatal(err)
			}
			f.after, f.later = r.scraped(), 3*24*time.Hour
		})
		breaks("CertificateEnds", func(t *testing.T, f *fault) {
			m := makeCertificates(t, time.Now().Add(-355*24*time.Hour))
			r := leading(t, func(c *Config) {
				c.Clock, c.TLSCert, c.TLSKey = clockwork.NewRealClock(), m.file("server.crt"), m.file("server.key")
			})
			f.after = r.until("distlock_certificate_expiry_timestamp_seconds.*")
		})
		breaks("ReloadFailed", func(t *testing.T, f *fault) {
			m := makeCertificates(t, time.Now())
			r := leading(t, func(c *Config) {
				c.Clock, c.TLSCert, c.TLSKey = clockwork.NewRealClock(), m.file("server.crt"), m.file("server.key")
			})
			r.until("distlock_last_reload_successful.* 1")
			if err := os.WriteFile(m.file("server.crt"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			r.Reload()
			f.after = r.scraped()
		})
		breaks("AuditFails", func(t *testing.T, f *fault) {
			r := leading(t, func(c *Config) { c.AuditLog = "/dev/full" })
			f.before, f.goesOn = r.scraped(), true
			r.acquire("a", time.Minute)
			if _, err := r.locks().ForceRelease(soon(t), &pb.ForceReleaseRequest{Name: "a"}); err != nil {
				t.Fatal(err)
			}
			f.after = r.until("distlock_audit_lost_total [1-9].*")
		})
	})
	if t.Failed() {
		return
	}
	var names []string
	uses := "process_(open|max)_fds"
	for _, r := range rules(t) {
		names = append(names, r.Alert)
		for _, m := range regexp.MustCompile(`distlock_\w+`).FindAllString(r.Expr, -1) {
			uses += "|" + m
		}
	}
	used := regexp.MustCompile("^(" + uses + ")$")
	var groups []any
	for name, f := range faults {
		groups = append(groups, f.group(name, used))
		names = slices.DeleteFunc(names, func(alert string) bool { return slices.Contains(f.alerts, alert) })
	}
	if len(names) > 0 {
		t.Errorf("no fault is for %v", names)
	}
	alerts, err := filepath.Abs("../../docs/deploy/prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	// JSON is YAML.
	text, err := json.MarshalIndent(map[string]any{"rule_files": []string{alerts}, "evaluation_interval": "5m", "tests": groups}, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	tests := filepath.Join(t.TempDir(), "tests.yml")
	if err := os.WriteFile(tests, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("promtool", "test", "rules", tests).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

var down = regexp.MustCompile(`(?m)^distlock_member_up\{.*\} 0$`)

// three are the members of a cluster.
type three []*rig

// startThree starts a cluster whose members serve metrics.
func startThree(t *testing.T) (all three) {
	members := map[string]string{"n1": memnet.Address(), "n2": memnet.Address(), "n3": memnet.Address()}
	for id, address := range members {
		all = append(all, start(t, durable(filepath.Join(t.TempDir(), "data")), watched, func(c *Config) {
			c.NodeID, c.PeerAddress, c.InitialCluster, c.ElectionTimeout = id, address, members, 2*time.Second
		}))
	}
	for _, r := range all {
		r.raised()
	}
	return all
}

// leader puts the leader first, and returns it.
func (all three) leader() *rig {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for i, r := range all {
			if r.manager.Status().Leader {
				all[0], all[i] = all[i], all[0]
				return r
			}
		}
	}
	all[0].t.Fatal("nobody leads")
	return nil
}

// ofCluster makes the faults of a cluster, one after the other, until nobody
// leads.
func ofCluster(t *testing.T) map[string]fault {
	rigs := startThree(t)
	// followed is what the leader serves once both others have answered it.
	followed := func() scrape {
		for ; ; time.Sleep(10 * time.Millisecond) { // each time with whoever leads then
			s := rigs.leader().scraped()
			if strings.Contains(s.text, "\ndistlock_leader 1\n") && strings.Count(s.text, "\ndistlock_member_up{") == 3 && !down.MatchString(s.text) {
				return s
			}
		}
	}
	faults := make(map[string]fault)
	changes := fault{alerts: []string{"DistlockLeaderChanges"}, goesOn: true}
	changes.before = followed()
	// Leadership goes away and comes back, because counters of two servers cannot be compared.
	first := rigs.leader()
	for _, to := range []*rig{rigs[1], first} {
		if _, err := rigs.leader().replica.TransferLeadership(to.cfg.NodeID); err != nil {
			t.Fatal(err)
		}
		to.until("distlock_leader 1")
		changes.after = followed()
	}
	faults["leader changes"] = changes

	if err := rigs[1].stop(); err != nil {
		t.Fatal(err)
	}
	lags := regexp.MustCompile(`(?m)^distlock_member_lag_entries\S* (5[0-9][1-9]|[6-9]..|\d{4,})$`)
	l := rigs.leader()
	for i := 0; !lags.MatchString(l.scraped().text); i++ {
		time.Sleep(10 * time.Millisecond)
		for n := range 50 {
			l.acquire(fmt.Sprint(i, n), time.Hour)
		}
	}
	faults["a member is lost"] = fault{alerts: []string{"DistlockMemberDown", "DistlockMemberBehind"}, after: l.until(`distlock_member_up\{.*\} 0`)}

	gone := slices.IndexFunc(rigs, func(r *rig) bool { return r != l && !r.draining.Load() })
	if err := rigs[gone].stop(); err != nil {
		t.Fatal(err)
	}
	faults["most members are lost"] = fault{alerts: []string{"DistlockNoLeader"}, after: l.until("distlock_leader 0")}
	return faults
}
