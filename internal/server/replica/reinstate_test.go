//go:build full

package replica

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// reinstate halts the named members, reinstates each twice, and starts them.
func (m *meeting) reinstate(advice string, names ...string) {
	m.t.Helper()
	m.halt(names...)
	for _, name := range names {
		res, err := Reinstate(m.configs[name].Dir)
		if err != nil || (res.StoppedFor != "" && !strings.Contains(res.TokenAdvice, advice)) {
			m.t.Fatalf("Reinstate(%s) = %+v, %v, want the advice %q", name, res, err, advice)
		}
		if res, err := Reinstate(m.configs[name].Dir); err != nil || res.StoppedFor != "" {
			m.t.Fatalf("second Reinstate(%s) = %+v, %v, want nothing to undo", name, res, err)
		}
	}
	m.boot(names...)
}

// TestEitherClusterCanBeReinstated stops each cluster in turn. Each is first reinstated too early, while the other still serves.
func TestEitherClusterCanBeReinstated(t *testing.T) {
	for _, kind := range []string{aloneForADay, threeVoters, restoredVoters} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMeeting(t, kind, true)
				m.useOld()
				m.boot(m.newMembers...)
				m.wantOnly(m.oldID)
				m.reinstate("need no raising", m.newMembers...)
				m.wantOnly(m.oldID)
				m.wantNeverLed(m.newMembers...)
				m.halt(oldMembers...)
				m.reinstate("need no raising", m.newMembers...)
				if !m.grant().store.View().HasLock("lock/11") {
					t.Error("the new cluster has lost its lock")
				}

				m.boot(oldMembers...)
				m.wantOnly(m.newID)
				m.reinstate("Raise the tokens", oldMembers...)
				m.wantOnly(m.newID)
				m.wantNeverLed(oldMembers...)
				m.halt(m.newMembers...)
				m.reinstate("Raise the tokens", oldMembers...)
				if !m.grant().store.View().HasLock("lock/12") {
					t.Error("the old cluster has lost its lock")
				}
			})
		})
	}
}

func TestReinstateRefusesExcludedMembers(t *testing.T) {
	for name, id := range map[string]identity{
		"removed":  {Removed: true},
		"diverged": {Diverged: &DivergedError{}},
		"replaced": {Replaced: &ReplacedError{}},
		"copied":   {Copied: &CopyError{}},
	} {
		dir := t.TempDir()
		id.NodeID, id.OutlivedBy = "n1", &rival{ClusterID: "other"}
		if err := id.writeTo(dir, datadir.WriteFile); err != nil {
			t.Fatal(err)
		}
		if _, err := Reinstate(dir); err == nil {
			t.Errorf("a %s member was reinstated", name)
		}
		if after, err := readIdentity(dir); err != nil || after.OutlivedBy == nil {
			t.Errorf("%s: identity = %+v, %v, want it unchanged", name, after, err)
		}
	}
}
