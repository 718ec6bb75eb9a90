package api

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
)

func freeze(name string) *pb.CloseRequest {
	return &pb.CloseRequest{Name: name, Duration: rig.Span(time.Hour), By: "dana", Reason: "weekend freeze"}
}

func TestClosuresNeedForceAndAreAuditedAndCapped(t *testing.T) {
	const policy = `
roles:
  deployer: {rules: [{prefix: "", allow: [acquire, read]}]}
  blind: {rules: [{prefix: "", allow: [acquire]}]}
bindings:
  - {role: operator, principals: ["token:op"]}
  - {role: deployer, principals: ["token:ci"]}
  - {role: blind, principals: ["token:blind"]}
caps: [{principals: ["token:op"], max-locks: 1}]
`
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, policy, "op", "ci", "blind")
		_, err := g.Locks().Close(g.As(t, "token:ci"), freeze("deploy"))
		rig.CheckError(t, err, codes.PermissionDenied, reason.PermissionDenied)
		for range 2 { // a replacement needs no more of the cap
			if _, err := g.Locks().Close(g.As(t, "token:op"), freeze("deploy")); err != nil {
				t.Fatal(err)
			}
		}
		_, err = g.Locks().Close(g.As(t, "token:op"), freeze("other"))
		rig.CheckError(t, err, codes.ResourceExhausted, reason.ResourceExhausted)
		list, err := g.Locks().List(g.As(t, "token:op"), &pb.ListRequest{Principal: "token:op"})
		if len(list.GetLocks()) != 1 {
			t.Errorf("the operator's locks = %v, %v; want the closed one", list, err)
		}

		for principal, mayRead := range map[string]bool{"token:ci": true, "token:blind": false} {
			_, err := g.Locks().Acquire(g.As(t, principal), &pb.AcquireRequest{Names: []string{"deploy"}, Ttl: rig.Span(time.Minute)})
			text := err.Error() + rig.CheckError(t, err, codes.Aborted, reason.LockHeld).String()
			for _, secret := range []string{"dana", "token:op", "weekend freeze"} {
				if strings.Contains(text, secret) != mayRead || !strings.Contains(text, "until") {
					t.Errorf("the refusal for %s = %s; want its time, and %q: %t", principal, text, secret, mayRead)
				}
			}
		}

		_, err = g.Locks().Open(g.As(t, "token:ci"), &pb.OpenRequest{Name: "deploy"})
		rig.CheckError(t, err, codes.PermissionDenied, reason.PermissionDenied)
		if _, err := g.Locks().Open(g.As(t, "token:op"), &pb.OpenRequest{Name: "deploy", By: "dana", Reason: "hotfix"}); err != nil {
			t.Fatal(err)
		}
		_, err = g.Locks().Open(g.As(t, "token:op"), &pb.OpenRequest{Name: "deploy"})
		rig.CheckError(t, err, codes.FailedPrecondition, reason.NotClosed)
		audit := g.StopAndReadAudit(t)
		for want, times := range map[string]int{`"weekend freeze","action":"close","duration":"1h0m0s"`: 2, `"hotfix","action":"open"`: 1, `"other"`: 0} {
			if strings.Count(audit, want) != times {
				t.Errorf("the audit log should have %s %d times:\n%s", want, times, audit)
			}
		}
	})
}

func TestClosuresCountTowardMaxLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, func(c *server.Config) { c.Bounds.MaxLocks = 1 })
		r.Acquire("held", time.Minute)
		_, err := r.Locks().Close(rig.Soon(t), freeze("other"))
		rig.CheckError(t, err, codes.ResourceExhausted, reason.ResourceExhausted)
		if _, err := r.Locks().Close(rig.Soon(t), freeze("held")); err != nil {
			t.Errorf("closing an existing lock at the limit: %v", err)
		}
	})
}

func TestHistoryAndWatchKeepAClosure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := rig.Start(t, rig.Durable(dir), rig.WithHistory)
		from := r.Status().GetRevision() + 1
		request := freeze("phones")
		request.Slot, request.Slots = "pixel7", []string{"pixel6", "pixel7"}
		if _, err := r.Locks().Close(rig.Soon(t), request); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		r.Stop()
		r = rig.Start(t, rig.Durable(dir), rig.WithHistory)
		if _, err := r.Locks().Open(rig.Soon(t), &pb.OpenRequest{Name: "phones", Slot: "pixel7", By: "erin", Reason: "repaired", All: true}); err != nil {
			t.Fatal(err)
		}
		overflowRing(r)
		want := &pb.Closure{By: "dana", Principal: "anonymous", Reason: "weekend freeze", Slot: &pb.ClosedSlot{Number: 1, Name: "pixel7"}}
		w := r.Watch("phones", from)
		for range 2 {
			if e := w.Next(); !proto.Equal(e.GetClosure(), want) {
				t.Errorf("event = %v, want the closure %v", e, want)
			}
		}
		pages, _ := historyPages(rig.Soon(t), &pb.HistoryRequest{Name: "phones"}, r)
		periods := pages[0].GetClosedPeriods()
		if len(periods) != 1 || !proto.Equal(periods[0].GetClosure(), want) || periods[0].GetBy() != "erin" || periods[0].GetReason() != "repaired" {
			t.Errorf("closed periods = %v, want one that erin has opened", periods)
		}
	})
}
