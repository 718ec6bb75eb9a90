package server_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/test/kit/rig"
)

// TestMembersCompareSettings revokes a token on one member after the other, and follows the status and the metric.
func TestMembersCompareSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		_, ops := auth.NewToken("ops", time.Time{})
		_, leaver := auth.NewToken("leaver", time.Time{})
		all := rig.StartThree(t, func(c *server.Config) {
			c.Clock, c.Tokens = clockwork.NewRealClock(), filepath.Join(dir, c.NodeID)
			lines := []string{ops.String(), leaver.String(), "# for " + c.NodeID}
			if c.NodeID == "n3" {
				slices.Reverse(lines)
				c.Bounds.MaxTTL = time.Hour
			}
			if err := os.WriteFile(c.Tokens, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		})
		expect := func(metric string, want ...string) {
			t.Helper()
			time.Sleep(2*server.PollInterval + time.Second) // a reload, then a comparison
			for _, r := range all {
				var got []string
				for _, d := range r.Status().GetSettings().GetDifferences() {
					got = append(got, d.GetName())
				}
				if !slices.Equal(got, want) {
					t.Errorf("%s: differences = %v, want %v", r.Config.NodeID, got, want)
				}
				text, _ := r.Scrape("/metrics")
				for _, line := range []string{"distlock_differing_settings " + metric, "distlock_differing_members 0"} {
					if !strings.Contains(text, "\n"+line+"\n") {
						t.Errorf("%s: the metrics lack %q", r.Config.NodeID, line)
					}
				}
			}
		}
		revoke := func(node string) {
			if _, err := auth.RevokeToken(filepath.Join(dir, node), "leaver", false); err != nil {
				t.Fatal(err)
			}
		}
		expect("1", "max-ttl")
		revoke("n1")
		revoke("n2")
		expect("2", "max-ttl", "tokens")
		revoke("n3")
		expect("1", "max-ttl")
	})
}
