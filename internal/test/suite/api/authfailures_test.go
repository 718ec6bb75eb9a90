package api

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/jwttest"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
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

func checkRefusals(t *testing.T, metrics, why string, count int) {
	t.Helper()
	prefix := fmt.Sprintf("distlock_refused_total{reason=%q} ", why)
	_, rest, _ := strings.Cut(metrics, prefix)
	if got, _, _ := strings.Cut(rest, "\n"); got != strconv.Itoa(count) {
		t.Errorf("%s= %q, want %d", prefix, got, count)
	}
}

// DistlockAuthenticationFails reads this counter, and most clients send their requests on a stream.
func TestRejectedTokenIsCountedOnEveryTransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		revoked := withBearer(t, "revoked")
		checkCount := func(want int) {
			t.Helper()
			synctest.Wait()
			checkRefusals(t, g.DoHTTPAs(g.As(t, "token:op"), "/metrics", "").Body, reason.TokenUnknown, want)
		}

		rig.CheckError(t, tryAcquire(revoked, g.Server, "app", "a/1"), codes.Unauthenticated, reason.TokenUnknown)
		checkCount(1)
		if _, err := pb.NewStreamServiceClient(g.Conn).Multiplex(revoked); err != nil {
			t.Fatal(err)
		}
		checkCount(2)
		g.DoHTTPAs(revoked, "/v1/locks/get?name=a/1", "")
		checkCount(3)
		g.DoHTTPAs(revoked, "/v1/locks/watch?prefix=a/", "")
		checkCount(4)
		openSocket(g.Server, "Authorization", "Bearer revoked").expectEnd(websocket.StatusPolicyViolation, reason.TokenUnknown)
		checkCount(5)
	})
}

// The streams of healthy clients outlive their JWTs, so that must not trigger the alert.
func TestExpiredTokenIsCountedOnlyIfPresentedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		r := rig.Start(t, rig.WithHTTP, func(c *server.Config) { c.Issuers = issuer.File })
		synctest.Wait() // for the keys of the issuer
		bearer := "Bearer " + issuer.Token("a", r.Clock.Now())
		s := openSocket(r, "Authorization", bearer)
		s.send(waitOperation(1, "job"))
		s.expect(`"hold"`)

		r.Clock.Advance(31 * time.Second)
		s.expectEnd(websocket.StatusPolicyViolation, reason.TokenExpired)
		checkRefusals(t, r.DoHTTP(rig.Soon(t), "/metrics", "").Body, reason.TokenExpired, 0)

		openSocket(r, "Authorization", bearer).expectEnd(websocket.StatusPolicyViolation, reason.TokenExpired)
		checkRefusals(t, r.DoHTTP(rig.Soon(t), "/metrics", "").Body, reason.TokenExpired, 1)
	})
}
