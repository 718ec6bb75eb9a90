package api

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/test/kit/rig"
)

func TestPolicyGuardsMetricsOnTheClientPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "bob", "op")
		for _, principal := range []string{"anonymous", "token:ann"} {
			for _, path := range []string{"/metrics", "/metrics?", "/metrics?console&all", "/metrics?console=", "/%6detrics"} {
				if got := g.DoHTTPAs(g.As(t, principal), path, ""); got.Code != http.StatusForbidden || !strings.Contains(got.Body, "--metrics-address") {
					t.Errorf("%s as %s = %d %.200s, want 403 with advice", path, principal, got.Code, got.Body)
				}
			}
			got := g.DoHTTPAs(g.As(t, principal), "/metrics?console", "")
			if got.Code != http.StatusOK || strings.Count(got.Body, "{") != strings.Count(got.Body, `{le="`) {
				t.Errorf("the console's metrics as %s = %d %s, want only histograms without labels", principal, got.Code, got.Body)
			}
		}
		if got := g.DoHTTPAs(g.As(t, "token:op"), "/metrics", ""); got.Code != http.StatusOK {
			t.Errorf("/metrics as an operator = %d, want 200", got.Code)
		}
	})
}
