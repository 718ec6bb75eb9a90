package api

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func writeExpectations(t *testing.T, file, text string) string {
	t.Helper()
	if err := os.WriteFile(file, []byte(text+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// withExpectations gives a server a new file of expectations, and the bubble's clock.
func withExpectations(t *testing.T, text string) func(*server.Config) {
	return func(c *server.Config) {
		c.Expectations, c.Clock = writeExpectations(t, filepath.Join(t.TempDir(), "expectations.yaml"), text), clockwork.NewRealClock()
	}
}

// wantVerdicts compares the verdicts, each as NAME=CAUSE, and returns them.
func wantVerdicts(ctx context.Context, r *rig.Server, want ...string) []*pb.Verdict {
	r.T.Helper()
	resp, err := r.Locks().Expectations(ctx, &pb.ExpectationsRequest{})
	var got []string
	for _, v := range resp.GetVerdicts() {
		got = append(got, v.GetName()+"="+v.GetCause())
	}
	if err != nil || !slices.Equal(got, want) {
		r.T.Fatalf("verdicts = %v, %v; want %q", resp, err, want)
	}
	return resp.GetVerdicts()
}

func runJob(r *rig.Server, name string, succeeds bool) {
	r.T.Helper()
	h := r.Acquire(name, time.Minute)
	release := &pb.ReleaseRequest{LeaseId: h.GetLeaseId(), Token: h.GetToken(), Outcome: &pb.Outcome{Succeeded: succeeds}}
	if _, err := r.Locks().Release(rig.Soon(r.T), release); err != nil {
		r.T.Fatal(err)
	}
}

// TestVerdictsSurviveRollingRestart restarts every member from a snapshot. The servers keep no history.
func TestVerdictsSurviveRollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t, func(c *server.Config) { c.SnapshotBytes = 1 }, withExpectations(t, `
- {lock: fails, succeeds-every: 10s}
- {lock: absent, succeeds-every: 10s}
- {prefix: orders/, refused-at-most: 5%}
- {group: crashes, vacant-at-most: 1h}
- {lock: monthly, succeeds-every: 32d}`))
		leader := all.Leader()
		runJob(leader, "monthly", true)
		runJob(leader, "fails", false)
		leader.Acquire("orders/1", time.Hour)
		for range 3 {
			runJob(leader, "crashes/workers/1/0-00000000", false)
			leader.Acquire("throttle", time.Second)
			leader.Locks().Acquire(t.Context(), &pb.AcquireRequest{Names: []string{"orders/1"}, Ttl: rig.Span(time.Minute)})
			time.Sleep(time.Minute)
		}
		want := []string{"fails=failed", "absent=not-run", "orders/=refused", "crashes=crashing", "throttle=expiring", "monthly="}
		success := wantVerdicts(t.Context(), all[1], want...)[5].GetLastSuccessAt()
		for i, r := range all {
			if err := r.Stop(); err != nil {
				t.Fatal(err)
			}
			if snapshots, _ := filepath.Glob(filepath.Join(r.Config.DataDir, "snapshots", "*")); len(snapshots) == 0 {
				t.Fatal("the member has no snapshot")
			}
			time.Sleep(10 * time.Second)
			wantVerdicts(t.Context(), all[(i+1)%3], want...)
			all[i] = rig.Start(t, func(c *server.Config) { *c = r.Config })
			time.Sleep(5 * time.Second)
		}
		if after := wantVerdicts(t.Context(), all.Leader(), want...)[5].GetLastSuccessAt(); success == nil || !after.AsTime().Equal(success.AsTime()) {
			t.Errorf("last success = %v, want %v", after, success)
		}
		for i, r := range all {
			text, _ := r.Scrape("/metrics")
			for _, line := range []string{
				`{cause="failed",kind="lock",name="fails"} 1`, `{cause="",kind="lock",name="monthly"} 0`, `{cause="expiring",kind="lock",name=""} 1`,
			} {
				if isLeader := i == 0; strings.Contains(text, "distlock_expectation_unmet"+line) != isLeader {
					t.Errorf("%s reports %s: %t, want %t", r.Config.NodeID, line, !isLeader, isLeader)
				}
			}
		}
	})
}

func TestMemberThatIsDownIsAVerdict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t, func(c *server.Config) { c.Clock = clockwork.NewRealClock() })
		leader := all.Leader()
		down := all[2].Config
		if err := all[2].Stop(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(25 * time.Second)
		wantVerdicts(t.Context(), leader)
		time.Sleep(15 * time.Second)
		wantVerdicts(t.Context(), leader, down.NodeID+"=down")
		if _, err := leader.Cluster().TransferLeadership(t.Context(), &pb.TransferLeadershipRequest{}); err != nil {
			t.Fatal(err)
		}
		wantVerdicts(t.Context(), leader, down.NodeID+"=down")
		rig.Start(t, func(c *server.Config) { *c = down })
		time.Sleep(10 * time.Second)
		wantVerdicts(t.Context(), leader)
	})
}

func TestExpectationsAreReloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t, withExpectations(t, "[]"))
		leader := all.Leader()
		differs := func() bool {
			return strings.Contains(leader.Status().GetSettings().String(), "expectations")
		}
		wantVerdicts(t.Context(), leader)
		writeExpectations(t, leader.Config.Expectations, "- {lock: job, succeeds-every: 1h, runs-at-most: 1h}")
		leader.Reload()
		runJob(leader, "job", true)
		if v := wantVerdicts(t.Context(), leader, "job=")[0]; v.GetLastSuccessAt() == nil || !differs() {
			t.Errorf("verdict = %v, and the files differ: %t; want the success right after the reload, and true", v, differs())
		}
		writeExpectations(t, leader.Config.Expectations, "- {lock: other}")
		for _, r := range all[1:] {
			writeExpectations(t, r.Config.Expectations, "- lock: job # the same\n  runs-at-most: 60m\n  succeeds-every: 1h")
		}
		time.Sleep(11 * time.Second)
		wantVerdicts(t.Context(), leader, "expectations=invalid", "job=")
		if differs() {
			t.Errorf("settings = %v, want no difference", leader.Status().GetSettings())
		}
	})
}

func TestMisleadingZoneIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.WarnLevel)
		r := rig.Start(t, withExpectations(t, "- {lock: job, succeeds-every: 1h, during: Mon EST}"), func(c *server.Config) { c.Logger = zap.New(core) })
		time.Sleep(time.Minute)
		r.Reload()
		if got := logs.FilterMessage("an expectation probably has a mistake").Len(); got != 2 {
			t.Errorf("got %d warnings, want one at the start and one at the reload", got)
		}
	})
}

func TestBadFileNeverPreventsAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const good = "- {lock: job, succeeds-every: 32d}"
		r := rig.Start(t, rig.Durable(t.TempDir()), rig.WithMetrics, withExpectations(t, good))
		restart := func() {
			if err := r.Stop(); err != nil {
				t.Fatal(err)
			}
			r = rig.Start(t, func(c *server.Config) { *c = r.Config })
		}
		wantReport := func(want int) {
			t.Helper()
			health, err := r.Cluster().Health(t.Context(), &pb.HealthRequest{})
			if failed := health.GetFailedReloads(); err != nil || len(failed) != want || (want > 0 && failed[0].GetPreventsStart()) {
				t.Errorf("failed reloads = %v, %v; want %d, which prevent no start", failed, err, want)
			}
			text, _ := r.Scrape("/metrics")
			isUnmet := strings.Contains(text, `distlock_expectation_unmet{cause="invalid",kind="file",name=""} 1`)
			if !strings.Contains(text, fmt.Sprint(`distlock_last_reload_successful{what="expectations"} `, 1-want)) || isUnmet != (want > 0) {
				t.Errorf("the metrics do not report %d failed reloads", want)
			}
		}
		time.Sleep(time.Second)
		runJob(r, "job", true)
		success := wantVerdicts(t.Context(), r, "job=")[0].GetLastSuccessAt()
		writeExpectations(t, r.Config.Expectations, "- {lock: job, succeeds-evry: 32d}")
		r.Reload()
		wantVerdicts(t.Context(), r, "expectations=invalid", "job=")
		wantReport(1)
		restart()
		wantVerdicts(t.Context(), r, "expectations=invalid")
		wantReport(1)
		if err := os.Remove(r.Config.Expectations); err != nil {
			t.Fatal(err)
		}
		restart()
		time.Sleep(time.Minute)
		writeExpectations(t, r.Config.Expectations, good)
		time.Sleep(11 * time.Second)
		if after := wantVerdicts(t.Context(), r, "job=")[0].GetLastSuccessAt(); success == nil || !after.AsTime().Equal(success.AsTime()) {
			t.Errorf("last success = %v, want %v", after, success)
		}
		wantReport(0)
	})
}

func TestWaitsAndGroupsSurviveAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t, withExpectations(t, "- {prefix: orders/, waits-at-most: 1m}\n- {group: gone, vacant-at-most: 1m}"))
		leader := all.Leader()
		leader.Acquire("orders/stock", time.Hour)
		leader.Acquire("gone/workers/1/0-0000000a", 5*time.Second)
		leader.Acquire("short/workers/2/1-0000000a", time.Hour)
		go all[1].Locks().Acquire(t.Context(), &pb.AcquireRequest{Names: []string{"orders/stock"}, Ttl: rig.Span(time.Hour), WaitForever: true})
		time.Sleep(50 * time.Second)
		wantVerdicts(t.Context(), leader, "orders/=", "gone=")
		time.Sleep(20 * time.Second)
		want := []string{"orders/=waiting", "gone=vacant", "short=unowned"}
		wantVerdicts(t.Context(), leader, want...)
		if err := leader.Stop(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		wantVerdicts(t.Context(), all[1], want...)
	})
}

func TestVerdictsHideUnreadableLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		policy := strings.Replace(rig.TwoRoles, `{prefix: "b/", allow: [acquire]}`, `{name: "b/", allow: [read]}`, 1)
		g := rig.StartWithPolicy(t, policy, "ann", "op")
		if err := g.Stop(); err != nil {
			t.Fatal(err)
		}
		g.Server = rig.Start(t, func(c *server.Config) { *c = g.Config }, withExpectations(t, `
- {lock: a/job, runs-at-most: 1h}
- {lock: b/job, runs-at-most: 1h}
- {prefix: a/orders/, refused-at-most: 5%}
- {prefix: a, refused-at-most: 5%}
- {prefix: b/, refused-at-most: 5%}
- {group: a/workers, vacant-at-most: 1h}
- {group: b/workers, vacant-at-most: 1h}`))
		time.Sleep(time.Second)
		for range 3 {
			g.Locks().Acquire(g.As(t, "token:op"), &pb.AcquireRequest{Names: []string{"b/secret"}, Ttl: rig.Span(time.Second)})
			time.Sleep(2 * time.Second)
		}
		wantVerdicts(g.As(t, "token:op"), g.Server, "b/secret=expiring", "a/job=", "b/job=", "a/orders/=", "a=", "b/=", "a/workers=", "b/workers=")
		wantVerdicts(g.As(t, "token:ann"), g.Server, "a/job=", "a/orders/=", "a/workers=")
		writeExpectations(t, g.Config.Expectations, "- {lock: b/secret}")
		g.Reload()
		for principal, maySee := range map[string]bool{"token:op": true, "token:ann": false} {
			resp, _ := g.Locks().Expectations(g.As(t, principal), &pb.ExpectationsRequest{})
			if v := resp.GetVerdicts()[0]; v.GetKind() != "file" || strings.Contains(v.GetReason(), "b/secret") != maySee {
				t.Errorf("%s sees %v, want the bad file, with its content: %t", principal, v, maySee)
			}
		}
		_, err := g.Locks().Expectations(t.Context(), &pb.ExpectationsRequest{})
		rig.CheckError(t, err, codes.PermissionDenied, "PERMISSION_DENIED")
	})
}

// TestLargestFileSurvivesRestart has the most entries, with the longest names.
func TestLargestFileSurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var file strings.Builder
		var want []string
		for i := range 1000 {
			name := fmt.Sprintf("%0512d", i)
			fmt.Fprintf(&file, "- {lock: '%s', succeeds-every: 5s}\n", name)
			want = append(want, name+"=not-run")
		}
		r := rig.Start(t, rig.Durable(t.TempDir()), withExpectations(t, file.String()), func(c *server.Config) { c.SnapshotBytes = 1 })
		time.Sleep(6 * time.Second)
		if err := r.Stop(); err != nil {
			t.Fatal(err)
		}
		wantVerdicts(t.Context(), rig.Start(t, func(c *server.Config) { *c = r.Config }), want...)
	})
}
