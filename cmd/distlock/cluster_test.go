package main

import (
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/doctor"
)

// TestStatusNamesSlowDisks checks the output and the error of cluster status. A member without a sync
// time does not respond.
func TestStatusNamesSlowDisks(t *testing.T) {
	const ms = time.Millisecond
	const majority = "there is no leader, although a majority of voters responds (2 of 3)"
	for _, c := range []struct {
		leader           string
		syncs            [3]time.Duration
		warning, problem string
	}{
		{"n1", [3]time.Duration{ms, ms, 2 * ms}, "", ""},
		{"n1", [3]time.Duration{ms, 60 * ms, 2 * ms}, "slow disks: n2 60ms per sync", ""},
		{"n1", [3]time.Duration{12000 * ms, 60 * ms, 2 * ms}, "slow or hung disks: n1 12s, n2 60ms per sync", ""},
		{"", [3]time.Duration{0, ms, 2 * ms}, "", majority},
		{"", [3]time.Duration{0, 60 * ms, 2 * ms}, "slow disks: n2 60ms per sync", majority + "; slow disks: n2 60ms per sync"},
		{"", [3]time.Duration{0, 0, 2 * ms}, "", "there is no leader, and no majority of voters responds (1 of 3)"},
	} {
		s := client.Status{Leader: c.leader}
		for i, id := range []string{"n1", "n2", "n3"} {
			m := client.Member{ID: id, Role: "voter", SyncTime: c.syncs[i]}
			if m.SyncTime > 0 {
				m.Healthy, m.Version = true, "v1"
			}
			s.Members = append(s.Members, m)
		}
		var out strings.Builder
		showStatus(&out, s)
		text := out.String()
		if !strings.Contains(text, c.warning+"\nMEMBER ") || strings.Contains(text, "slow") != (c.warning != "") {
			t.Errorf("%v: want the warning %q above the table:\n%s", c.syncs, c.warning, text)
		}
		if !strings.Contains(text, "PEERS  SYNC\n") || !strings.HasSuffix(text, " 2ms\n") {
			t.Errorf("%v: want the sync times in the last column:\n%s", c.syncs, text)
		}
		if strings.Contains(text, "may be out of date") != (c.leader == "") {
			t.Errorf("with leader %q, want a warning about the figures only if there is none:\n%s", c.leader, text)
		}
		problem := ""
		if err := clusterProblem(s); err != nil {
			problem = err.Error()
		}
		if problem != c.problem {
			t.Errorf("%v: error = %q, want %q", c.syncs, problem, c.problem)
		}
	}
}

// TestStatusNamesDifferences checks that a difference does not fail the status, so that a script can change one member at a time.
func TestStatusNamesDifferences(t *testing.T) {
	for _, name := range []string{"tokens", "issuers", "tls-client-ca", "tls-trust-domain", "peer-ca", "max-ttl", "tls-mode"} {
		variants := []client.SettingVariant{{Members: []string{"n1", "n2"}}, {Members: []string{"n3"}, Value: "none"}}
		s := client.Status{Leader: "n1", Settings: &client.SettingsComparison{Differences: []client.SettingDifference{{Name: name, Variants: variants}}}}
		var out strings.Builder
		showStatus(&out, s)
		if want := "the members differ in --" + name + ": one file on n1 and n2, none on n3\n"; !strings.Contains(out.String(), want) {
			t.Errorf("output = %q, want it to contain %q", &out, want)
		}
		if err := clusterProblem(s); err != nil {
			t.Errorf("%s: error = %v, want none", name, err)
		}
	}
}

func TestRemovalWarning(t *testing.T) {
	members := []client.Member{
		{ID: "n1", Role: "voter", Healthy: true}, {ID: "lost", Role: "voter"}, {ID: "n3", Role: "voter", Healthy: true},
		{ID: "new", Role: "learner", Healthy: true}, {ID: "n5", Role: "voter", Healthy: true},
	}
	for _, c := range []struct {
		members int
		id      string
		warns   bool
	}{{4, "n3", true}, {4, "lost", false}, {4, "new", false}, {5, "n3", false}} {
		if got := removalWarning(members[:c.members], c.id); (got != "") != c.warns {
			t.Errorf("removing %s from %d members: warning = %q, want one: %t", c.id, c.members, got, c.warns)
		}
	}
}

// TestAdviceNamesTheCluster checks that doctor's commands do not go to the default cluster if it has examined another one.
func TestAdviceNamesTheCluster(t *testing.T) {
	report := &doctor.Report{Members: []client.Member{{ID: "n1"}}, Findings: []doctor.Finding{
		{About: "n1", Result: doctor.Wrong, Do: "run distlock cluster remove n1", Run: "distlock lease revoke --owner a"},
	}}
	var out strings.Builder
	showReport(&out, report, false, suggesterFor(t, "--context", "my test"))
	for _, want := range []string{" --owner a --context 'my test'\n", "also need:\n  --context 'my test'\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("report lacks %q:\n%s", want, out.String())
		}
	}
}
