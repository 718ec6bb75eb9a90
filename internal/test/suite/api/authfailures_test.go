package api

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/proto/reason"
)

func TestSustainedAuthFailuresAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		g.Tokens["shop"] = "revoked"
		for i := range 20 {
			if got := healthAs(g, "token:op").GetAuthFailures(); len(got) > 0 {
				t.Fatalf("failures after %d calls = %v, want none", i, got)
			}
			rig.CheckError(t, tryAcquire(g.As(t, "token:shop"), g.Server, "app", "a/1"), codes.Unauthenticated, reason.TokenUnknown)
			rig.CheckError(t, tryAcquire(g.As(t, "token:ann"), g.Server, "app", "secret"), codes.PermissionDenied, reason.PermissionDenied)
			time.Sleep(time.Second)
		}
		got := healthAs(g, "token:op").GetAuthFailures()
		if len(got) != 1 || got[0].GetCount() != 20 || got[0].GetReason() != reason.TokenUnknown || got[0].GetLastFrom() == "" {
			t.Errorf("failures = %v, want only 20 unknown tokens, with an address", got)
		}
	})
}
