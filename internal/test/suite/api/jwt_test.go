package api

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/jwttest"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
)

const namespacePolicy = `
roles: {team: {rules: [{prefix: "team/", allow: [acquire, read, watch]}]}}
bindings: [{role: team, principals: ["jwt:test:team:*"]}]`

func withBearer(t *testing.T, token string) context.Context {
	return metadata.AppendToOutgoingContext(rig.Soon(t), "authorization", "Bearer "+token)
}

// TestJWTThroughAFollower also checks that only the member that receives a call needs to know the issuer.
func TestJWTThroughAFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		policy := issuer.Write("policy.yaml", namespacePolicy)
		all := rig.StartThree(t, rig.WithHTTP, func(c *server.Config) {
			c.Policy, c.Issuers = policy, issuer.Write(c.NodeID+".yaml", "issuers: []")
		})
		leader := all.Leader()
		follower := all[1]
		if err := os.Rename(issuer.File, follower.Config.Issuers); err != nil {
			t.Fatal(err)
		}
		follower.Reload()
		synctest.Wait()
		expires := follower.Clock.Now().Add(time.Hour)
		token := issuer.Token("team:é\n *", expires)
		const principal = "jwt:test:team:%C3%A9%0A%20%2A"

		acquire := &pb.AcquireRequest{Names: []string{"team/a"}, Ttl: rig.Span(time.Minute)}
		_, err := follower.Locks().Acquire(withBearer(t, issuer.Token("team-b:x", expires)), acquire)
		rig.CheckError(t, err, codes.PermissionDenied, "PERMISSION_DENIED")
		_, err = leader.Locks().Acquire(withBearer(t, token), acquire)
		rig.CheckError(t, err, codes.Unauthenticated, "TOKEN_INVALID")
		if _, err := follower.Locks().Acquire(withBearer(t, token), acquire); err != nil {
			t.Fatal(err)
		}
		got, err := follower.Locks().Get(withBearer(t, token), &pb.GetRequest{Name: "team/a"})
		if holders := got.GetLock().GetHolders(); len(holders) != 1 || holders[0].GetPrincipal() != principal {
			t.Errorf("Get = %v, %v, want the holder %s", got, err, principal)
		}
		me, err := follower.Cluster().WhoAmI(withBearer(t, token), &pb.WhoAmIRequest{})
		if me.GetPrincipal() != principal || me.GetIssuer() != issuer.URL || me.GetTokenExpiresAt().GetSeconds() != expires.Unix()+30 {
			t.Errorf("WhoAmI = %v, %v, want the principal, the issuer and the expiry", me, err)
		}
		if err := follower.DoHTTPAs(withBearer(t, token), "/v1/locks/get?name=team/a", "").Err(); err != nil {
			t.Errorf("over HTTP: %v", err)
		}
	})
}

// TestStreamEndsWithItsJWT checks that a waiter stays queued for a new stream, even if it does not count its attempts.
func TestStreamEndsWithItsJWT(t *testing.T) {
	for want, end := range map[string]func(*rig.Server, *jwttest.Issuer){
		"TOKEN_EXPIRED": func(r *rig.Server, _ *jwttest.Issuer) { r.Clock.Advance(31 * time.Second) },
		"OUTCOME_UNKNOWN": func(r *rig.Server, issuer *jwttest.Issuer) { // the server loses the keys
			issuer.Intercept(jwttest.Down)
			issuer.Trust("")
			r.Reload()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			issuer := jwttest.Start(t)
			r := rig.Start(t, func(c *server.Config) { c.Issuers = issuer.File })
			synctest.Wait()
			r.Acquire("a", time.Hour)
			stream, err := pb.NewStreamServiceClient(r.Conn).Multiplex(withBearer(t, issuer.Token("a", r.Clock.Now())))
			if err != nil {
				t.Fatal(err)
			}
			op := rig.AcquireOp(1, "a", true)
			op.GetAcquire().RequestId, op.GetAcquire().Ttl = 7, rig.Span(time.Hour)
			stream.Send(&pb.MultiplexRequest{Operations: []*pb.Operation{op}})
			synctest.Wait()
			end(r, issuer)
			_, err = stream.Recv()
			rig.CheckError(t, err, reason.Code(want), want)
			synctest.Wait()
			r.CheckWaiters("a", 1)
		})
	}
}

func TestStreamEndsWhenKeysAreWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := jwttest.Start(t)
		issuer.Write("keys.json", jwttest.JWKS(t, issuer.Key))
		issuer.Trust("keys: keys.json")
		policy := issuer.Write("policy.yaml", namespacePolicy)
		r := rig.Start(t, func(c *server.Config) { c.Issuers, c.Policy = issuer.File, policy })
		stream := rig.Multiplex(t, withBearer(t, issuer.Token("team:a", r.Clock.Now().Add(time.Hour))), r.Conn)
		synctest.Wait()
		issuer.Write("keys.json", `{"keys": []}`)
		r.Reload()
		_, err := stream.Recv()
		rig.CheckError(t, err, codes.Unauthenticated, reason.TokenInvalid)
	})
}

func TestJWTsInDiagnostics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer, audit := jwttest.Start(t), filepath.Join(t.TempDir(), "audit")
		issuer.Write("keys.json", jwttest.JWKS(t, issuer.Key))
		issuer.Trust("keys: keys.json")
		r := rig.Start(t, rig.WithHTTP, rig.WithMetrics, func(c *server.Config) { c.Issuers, c.AuditLog = issuer.File, audit })
		token := issuer.Token("a", r.Clock.Now().Add(time.Hour))
		health, err := r.Cluster().Health(withBearer(t, token), &pb.HealthRequest{})
		if list := health.GetIssuers(); len(list) != 1 || list[0].GetUrl() != issuer.URL || list[0].GetKeys() != 1 {
			t.Errorf("Health = %v, %v, want the issuer with one key", health, err)
		}

		issuer.Write("keys.json", jwttest.JWKS(t, jwttest.NewKey(t, "next")))
		synctest.Wait()
		r.Clock.Advance(10 * time.Second) // the server notices the JWKS file by itself
		synctest.Wait()
		_, err = r.Locks().Get(withBearer(t, token), &pb.GetRequest{Name: "a"})
		rig.CheckError(t, err, codes.Unauthenticated, "TOKEN_INVALID")

		metrics, _ := r.Scrape("/metrics")
		r.Stop()
		events, err := os.ReadFile(audit)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{
			`distlock_issuer_keys{issuer="test"} 1`, `distlock_issuer_up{issuer="test"} 1`, `distlock_jwt_rejections_total{check="key",issuer="test"} 1`,
			`"issuer":"test","check":"key"`, `"note":"reload: issuers"`,
		} {
			if !strings.Contains(metrics+string(events), want) {
				t.Errorf("neither the metrics nor the audit log contain %s:\n%s", want, events)
			}
		}
	})
}
