package doctor

import (
	"strings"
	"testing"

	"github.com/distlock/distlock/client"
)

func TestFailedReloadsAreProblems(t *testing.T) {
	r := &Report{Leader: "n1", Verdicts: []client.Verdict{{Kind: "file", Cause: "invalid"}, {Kind: "group", Name: "tenants", Cause: "failing"}}}
	r.checkReloads("n2", &client.Health{})
	r.checkReloads("n1", &client.Health{FailedReloads: []client.FailedReload{{What: "policy", PreventsStart: true}, {What: "expectations"}}})
	r.reportVerdicts()
	want := []string{"its policy (); a restart would fail", "its expectations (); a restart would work", `group "tenants"`}
	if len(r.Findings) != len(want) {
		t.Fatalf("findings = %+v, want %q", r.Findings, want)
	}
	for i, f := range r.Findings {
		if f.Result != Wrong || !strings.Contains(f.Says, want[i]) {
			t.Errorf("finding = %+v, want a problem with %q", f, want[i])
		}
	}
}
