package server_test

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/replica"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func withGroups(prefixes ...string) func(*server.Config) {
	return func(c *server.Config) { c.MetricsGroups = prefixes }
}

// groupValue returns the value of the series distlock_group_<series>.
func groupValue(r *rig.Server, series string) float64 {
	r.T.Helper()
	synctest.Wait()
	text, _ := r.Scrape("/metrics")
	m := regexp.MustCompile(`(?m)^distlock_group_` + regexp.QuoteMeta(series) + ` (\S+)$`).FindStringSubmatch(text)
	if m == nil {
		r.T.Fatalf("distlock_group_%s is not exported", series)
	}
	value, _ := strconv.ParseFloat(m[1], 64)
	return value
}

func checkGroupValues(r *rig.Server, want map[string]float64) {
	r.T.Helper()
	for series, value := range want {
		if got := groupValue(r, series); got != value {
			r.T.Errorf("%s: distlock_group_%s = %v, want %v", r.Config.NodeID, series, got, value)
		}
	}
}

func release(r *rig.Server, h *pb.Hold) {
	r.T.Helper()
	if _, err := r.Locks().Release(rig.Soon(r.T), &pb.ReleaseRequest{LeaseId: h.GetLeaseId(), Token: h.GetToken()}); err != nil {
		r.T.Fatal(err)
	}
}

func TestGroupMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithMetrics, withGroups("jobs/nightly", "jobs/", "idle"))
		first := r.Acquire("jobs/nightly", time.Hour)
		r.Acquire("unmatched", 5*time.Minute)
		r.Clock.Advance(time.Minute)
		names := []string{"jobs/a", "jobs/nightly", "jobs/z"}
		waiting := r.Queue(rig.Soon(t), r.Locks(), &pb.AcquireRequest{Names: names, Ttl: rig.Span(time.Hour), WaitForever: true})
		r.Clock.Advance(2 * time.Minute)
		checkGroupValues(r, map[string]float64{
			`holds{group="jobs/nightly"}`: 1, `holds{group="jobs/"}`: 0, `holds{group="other"}`: 1,
			`waiters{group="jobs/nightly"}`: 1, `waiters{group="jobs/"}`: 1, `waiters{group="other"}`: 0,
			`oldest_hold_seconds{group="jobs/nightly"}`: 180, `oldest_waiter_seconds{group="jobs/"}`: 120,
			`lost_total{cause="overdue",group="idle"}`: 0, `hold_seconds_count{group="idle"}`: 0, `wait_seconds_count{group="idle"}`: 0,
		})

		release(r, first)
		releasedAt := float64(r.Clock.Now().Unix())
		<-waiting
		r.Clock.Advance(10 * time.Minute)
		if _, err := r.Locks().ForceRelease(rig.Soon(t), &pb.ForceReleaseRequest{Name: "jobs/a"}); err != nil {
			t.Fatal(err)
		}
		checkGroupValues(r, map[string]float64{
			`holds{group="jobs/"}`: 0, `oldest_hold_seconds{group="jobs/"}`: 0, `oldest_waiter_seconds{group="jobs/"}`: 0,
			`wait_seconds_count{group="jobs/"}`: 1, `wait_seconds_sum{group="jobs/"}`: 120, `wait_seconds_count{group="other"}`: 0,
			`hold_seconds_count{group="jobs/nightly"}`: 2, `hold_seconds_sum{group="jobs/nightly"}`: 180 + 600,
			`lost_total{cause="force-released",group="jobs/"}`: 1, `lost_total{cause="expired",group="other"}`: 1,
			`last_release_timestamp_seconds{group="jobs/nightly"}`: releasedAt,
			`last_release_timestamp_seconds{group="jobs/"}`:        0, `last_release_timestamp_seconds{group="other"}`: 0,
		})
		if text, _ := r.Scrape("/metrics"); strings.Contains(text, "unmatched") {
			t.Error("a lock name has created a series")
		}
	})
}

func TestUnusedGrantIsNoCleanRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithMetrics, withGroups("nightly"))
		for i, atLeast := range []time.Duration{time.Minute, 0} {
			id := uint64(i + 1)
			request := &pb.AcquireRequest{Names: []string{"nightly"}, Ttl: rig.Span(time.Hour), RequestId: id, HoldAtLeast: rig.Span(atLeast)}
			if _, err := r.Locks().Acquire(rig.Soon(t), request); err != nil {
				t.Fatal(err)
			}
			if _, err := r.Locks().Abandon(rig.Soon(t), &pb.AbandonRequest{RequestId: id, Unused: true}); err != nil {
				t.Fatal(err)
			}
			checkGroupValues(r, map[string]float64{`holds{group="nightly"}`: 0, `last_release_timestamp_seconds{group="nightly"}`: 0})
		}
	})
}

// restart starts a stopped server again with the same configuration, apart from set.
func restart(r *rig.Server, set ...func(*server.Config)) *rig.Server {
	r.T.Helper()
	same := func(c *server.Config) { *c = r.Config }
	return rig.Start(r.T, append([]func(*server.Config){same}, set...)...)
}

func stopAll(all ...*rig.Server) {
	for _, r := range all {
		if err := r.Stop(); err != nil {
			r.T.Fatal(err)
		}
	}
}

func TestGroupsAfterReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := clockwork.NewFakeClock()
		r := rig.Start(t, rig.Durable(t.TempDir()), rig.WithMetrics, withGroups("nightly"), func(c *server.Config) { c.Clock = clock }).AwaitNewestLevel()
		release(r, r.Acquire("nightly", time.Hour))
		release(r, r.Acquire("added", time.Hour))
		releasedAt := float64(clock.Now().Unix())
		r.Acquire("nightly", time.Minute)
		clock.Advance(time.Hour)
		checkGroupValues(r, map[string]float64{`lost_total{cause="expired",group="nightly"}`: 1})
		stopAll(r)

		checkGroupValues(restart(r, withGroups("added", "never", "nightly")).AwaitNewestLevel(), map[string]float64{
			`last_release_timestamp_seconds{group="nightly"}`: releasedAt,
			`last_release_timestamp_seconds{group="added"}`:   releasedAt,
			`last_release_timestamp_seconds{group="never"}`:   0,
			`lost_total{cause="expired",group="nightly"}`:     0,
			`hold_seconds_count{group="nightly"}`:             0,
		})
	})
}

// TestGroupsInCluster takes a cluster without a history through a failover, log compaction, a restart
// of all members and a new member.
func TestGroupsInCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := clockwork.NewFakeClock()
		all := rig.StartThree(t, withGroups("nightly", "long"), func(c *server.Config) {
			c.Clock, c.SnapshotBytes = clock, 1
			c.AdjustReplica(func(c *replica.Config) { c.TrailingEntries = 1 })
		})
		leader := all.Leader()
		release(leader, leader.Acquire("nightly", time.Hour))
		long := leader.Acquire("long", 24*time.Hour)
		want := map[string]float64{`last_release_timestamp_seconds{group="nightly"}`: float64(clock.Now().Unix()), `oldest_hold_seconds{group="long"}`: 3600}
		clock.Advance(time.Hour)
		checkAll := func(endedHolds float64) {
			t.Helper()
			time.Sleep(10 * time.Second) // for replication and snapshots
			counted := 0.0
			for _, r := range all {
				checkGroupValues(r, want)
				counted += groupValue(r, `hold_seconds_count{group="nightly"}`)
			}
			if counted != endedHolds {
				t.Errorf("the members counted %v ended holds, want %v", counted, endedHolds)
			}
		}
		checkAll(1)

		if _, err := leader.Replica().TransferLeadership(all[1].Config.NodeID); err != nil {
			t.Fatal(err)
		}
		for range 5 {
			release(all.Leader(), all.Leader().Acquire("filler", time.Hour))
			checkAll(1)
		}

		stopAll(all...)
		for i, r := range all {
			all[i] = restart(r)
		}
		leader = all.Leader()
		checkAll(0)

		all = append(all, restart(leader, rig.Durable(filepath.Join(t.TempDir(), "data")), func(c *server.Config) {
			c.NodeID, c.PeerAddress, c.InitialCluster, c.Join = "n4", memnet.Address(), nil, leader.Addr().String()
		}))
		checkAll(0)

		release(leader, long)
		checkGroupValues(leader, map[string]float64{`hold_seconds_sum{group="long"}`: 3600})
	})
}

func TestInvalidGroups(t *testing.T) {
	var many []string
	for i := range 101 {
		many = append(many, fmt.Sprint(i, strings.Repeat("<", 500)))
	}
	for want, prefixes := range map[string][]string{
		"at most 100": many, `got ""`: {"a", ""}, "1 to 512 bytes": {strings.Repeat("a", 513)}, "UTF-8": {"\xff"},
		"unmatched": {"other"}, "remove the *": {"jobs/*"}, "remove the space": {"a", " b"}, "twice": {"a", "b", "a"},
	} {
		errs := server.Check(server.Config{InMemory: true, MetricsGroups: prefixes})
		if len(errs) != 1 || !strings.Contains(errs[0].Error(), want) {
			t.Errorf("errors = %v, want one that contains %q", errs, want)
		}
	}
	if errs := server.Check(server.Config{InMemory: true, MetricsGroups: slices.Delete(many, 0, 1)}); errs != nil {
		t.Errorf("errors for 100 groups = %v, want none", errs)
	}
}

func TestGroupOutcomesAndRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.Durable(t.TempDir()), rig.WithMetrics, withGroups("nightly")).AwaitNewestLevel()
		finish := func(outcome *pb.Outcome) float64 {
			r.Clock.Advance(time.Hour)
			h := r.Acquire("nightly", time.Hour)
			r.Locks().Acquire(t.Context(), &pb.AcquireRequest{Names: []string{"nightly"}, Ttl: rig.Span(time.Hour)})
			if _, err := r.Locks().Release(t.Context(), &pb.ReleaseRequest{LeaseId: h.GetLeaseId(), Token: h.GetToken(), Outcome: outcome}); err != nil {
				t.Fatal(err)
			}
			return float64(r.Clock.Now().Unix())
		}
		worker := r.Acquire("nightly/workers/1/0-00000000", time.Hour) // its failure is not a job's
		if _, err := r.Locks().Release(t.Context(), &pb.ReleaseRequest{LeaseId: worker.GetLeaseId(), Token: worker.GetToken(), Outcome: &pb.Outcome{}}); err != nil {
			t.Fatal(err)
		}
		succeededAt := finish(&pb.Outcome{Succeeded: true})
		finish(nil)
		failedAt := finish(&pb.Outcome{})
		checkGroupValues(r, map[string]float64{
			`outcomes_total{group="nightly",outcome="succeeded"}`: 1,
			`outcomes_total{group="nightly",outcome="failed"}`:    1,
			`refused_total{group="nightly",reason="LOCK_HELD"}`:   3,
			`refused_total{group="other",reason="LOCK_HELD"}`:     0,
		})
		stopAll(r)
		r = restart(r).AwaitNewestLevel()
		for series, want := range map[string]float64{"success": succeededAt, "release": failedAt} {
			if got := groupValue(r, "last_"+series+`_timestamp_seconds{group="nightly"}`); int64(got) != int64(want) {
				t.Errorf("after a restart, the last %s was at %.0f, want %.0f", series, got, want)
			}
		}
	})
}

func TestGroupWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithMetrics, withGroups("outbox/"))
		for _, name := range []string{"outbox/workers/1/5-0000000a", "outbox/workers/2/5-0000000a", "outbox/items/a", "outbox/items/b/items/c", "x/items/a"} {
			r.Acquire(name, time.Hour)
		}
		checkGroupValues(r, map[string]float64{`workers{group="outbox/"}`: 2, `unowned_items{group="outbox/"}`: 3, `workers{group="other"}`: 0})

		for i := range 13 {
			req := &pb.AcquireRequest{Names: []string{fmt.Sprint("outbox/items/", i)}, Ttl: rig.Span(time.Hour), Owner: fmt.Sprintf("w%02d", max(i, 1))}
			req.Metadata = map[string]string{"distlock.failing": "OSError"}
			if _, err := r.Locks().Acquire(rig.Soon(t), req); err != nil {
				t.Fatal(err)
			}
		}
		checkGroupValues(r, map[string]float64{
			`failing_items{error="OSError",group="outbox/",worker="w01"}`: 2,
			`failing_items{error="",group="outbox/",worker=""}`:           2,
			`failing_items{error="",group="other",worker=""}`:             0,
		})
	})
}

func TestSecondJobInGroupIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, log := observer.New(zap.WarnLevel)
		r := rig.Start(t, withGroups("jobs/report", "orders", "jobs/sync"), func(c *server.Config) { c.Logger = zap.New(core) })
		for _, name := range []string{"jobs/report", "jobs/report-cleanup", "orders/1", "orders/2", "jobs/sync", "jobs/sync", "unmatched"} {
			release(r, r.Acquire(name, time.Hour))
		}
		for range 2 {
			r.Clock.Advance(time.Minute)
			time.Sleep(time.Second)
		}
		if warnings := log.FilterMessageSnippet("metrics group"); warnings.Len() != 1 || warnings.All()[0].ContextMap()["lock"] != "jobs/report-cleanup" {
			t.Errorf("warnings = %v, want one about jobs/report-cleanup", warnings.All())
		}
		health, err := pb.NewClusterServiceClient(r.Conn).Health(rig.Soon(t), &pb.HealthRequest{})
		if got := health.GetMistakes(); len(got) != 1 || !strings.Contains(got[0], `add "jobs/report-cleanup" to --metrics-groups`) {
			t.Errorf("mistakes = %q, %v; want one about jobs/report-cleanup", got, err)
		}
	})
}
