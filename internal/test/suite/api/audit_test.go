package api

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestOnlyForcedRevocationsAreAudited checks that revoking one's own lease is not audited, and that
// claiming another principal's lease as one's own hides nothing.
func TestOnlyForcedRevocationsAreAudited(t *testing.T) {
	const policy = `bindings: [{role: operator, principals: ["anonymous", "token:op", "token:ci"]}]`
	paths := map[string]func(context.Context, *rig.Server, *pb.RevokeRequest) error{
		"unary": func(ctx context.Context, r *rig.Server, req *pb.RevokeRequest) error {
			_, err := r.Leases().Revoke(ctx, req)
			return err
		},
		"stream": func(ctx context.Context, r *rig.Server, req *pb.RevokeRequest) error {
			return r.StreamOne(ctx, &pb.Operation{Id: 1, Call: &pb.Operation_Revoke{Revoke: req}}, false)
		},
	}
	cases := []struct {
		lock, holder, caller string
		own, audited         bool
	}{
		{"anonymous-cleanup", "anonymous", "anonymous", true, false},
		{"anonymous-operator", "anonymous", "anonymous", false, true},
		{"named-cleanup", "token:op", "token:op", false, false},
		{"false-claim", "token:ci", "token:op", true, true},
		{"false-claim-on-anonymous", "anonymous", "token:op", true, true},
		{"false-claim-by-anonymous", "token:ci", "anonymous", true, true},
	}
	for path, revoke := range paths {
		synctest.Test(t, func(t *testing.T) {
			g := rig.StartWithPolicy(t, policy, "op", "ci")
			for _, c := range cases {
				req := &pb.RevokeRequest{LeaseId: holdAs(g, t, c.holder, c.lock).GetLeaseId(), Own: c.own}
				if err := revoke(g.As(t, c.caller), g.Server, req); err != nil {
					t.Fatalf("%s, %s: %v", path, c.lock, err)
				}
			}
			text := g.StopAndReadAudit(t)
			for _, c := range cases {
				if got := strings.Contains(text, `"`+c.lock+`"`); got != c.audited {
					t.Errorf("%s, %s: audited = %t, want %t", path, c.lock, got, c.audited)
				}
			}
		})
	}
}
