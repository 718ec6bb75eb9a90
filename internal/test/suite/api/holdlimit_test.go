package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/gateway"
	"github.com/distlock/distlock/internal/test/kit/rig"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

const (
	openPolicy    = "bindings: [{role: operator, principals: ['*']}]\n"
	limitedPolicy = openPolicy + "locks: [{prefix: deploy/, max-hold: 1m}, {prefix: short/, max-hold: 10s}]\n"
)

// withLimits gives a server limitedPolicy, HTTP and the bubble's clock.
func withLimits(t *testing.T) func(*server.Config) {
	path := filepath.Join(t.TempDir(), "policy.yaml")
	if err := os.WriteFile(path, []byte(limitedPolicy), 0o600); err != nil {
		t.Fatal(err)
	}
	return func(c *server.Config) {
		rig.WithHTTP(c)
		c.Policy, c.Clock = path, clockwork.NewRealClock()
	}
}

func acquireUnary(r *rig.Server, ctx context.Context, req *pb.AcquireRequest) (*pb.Hold, error) {
	resp, err := r.Locks().Acquire(ctx, req)
	return resp.GetHold(), err
}

func acquireOnStream(r *rig.Server, ctx context.Context, req *pb.AcquireRequest) (*pb.Hold, error) {
	s, err := pb.NewStreamServiceClient(r.Conn).Multiplex(ctx)
	if err == nil {
		err = s.Send(&pb.MultiplexRequest{Operations: []*pb.Operation{{Id: 1, Call: &pb.Operation_Acquire{Acquire: req}}}})
	}
	var resp *pb.MultiplexResponse
	for err == nil && len(resp.GetAnswers()) == 0 {
		resp, err = s.Recv()
	}
	if err != nil {
		return nil, err
	}
	f := resp.GetAnswers()[0].GetFailure()
	return resp.GetAnswers()[0].GetAcquire().GetHold(), status.Error(codes.Code(f.GetCode()), f.GetMessage())
}

func acquireByHTTP(r *rig.Server, ctx context.Context, req *pb.AcquireRequest) (*pb.Hold, error) {
	got, resp := r.DoHTTP(ctx, "/v1/locks/acquire", string(gateway.Marshal(req))), &pb.AcquireResponse{}
	if err := got.Err(); err != nil {
		return nil, err
	}
	err := gateway.Unmarshal(ctx, []byte(got.Body), resp)
	return resp.GetHold(), err
}

func TestPolicyLimitsHoldsOnEveryPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t, withLimits(t))
		leader, follower := all.Leader(), all[1]
		for path, via := range map[string]struct {
			member  *rig.Server
			acquire func(*rig.Server, context.Context, *pb.AcquireRequest) (*pb.Hold, error)
		}{
			"unary": {leader, acquireUnary}, "stream": {leader, acquireOnStream}, "HTTP": {leader, acquireByHTTP},
			"forwarded": {follower, acquireUnary}, "forwarded HTTP": {follower, acquireByHTTP},
		} {
			for i, c := range []struct {
				prefixes    string
				asked, want time.Duration
				aware       bool
				code        codes.Code
				message     string
			}{
				{prefixes: "other/"},
				{prefixes: "other/", asked: time.Hour, want: time.Hour},
				{prefixes: "deploy/", want: time.Minute},
				{prefixes: "deploy/", asked: time.Minute, want: time.Minute},
				{prefixes: "deploy/", asked: 5 * time.Second, want: 5 * time.Second},
				{prefixes: "other/ deploy/ short/", aware: true, want: 10 * time.Second},
				{prefixes: "short/", code: codes.FailedPrecondition, message: "the policy limits this hold to 10s"},
				{prefixes: "other/ deploy/", asked: time.Hour, code: codes.InvalidArgument, message: `hold_at_most: must be at most 1m for the prefix "deploy/"`},
			} {
				req := &pb.AcquireRequest{Ttl: rig.Span(30 * time.Second), Mode: pb.Mode_MODE_SHARED, Limit: 3, Permits: 2, HoldLimits: c.aware}
				for _, prefix := range strings.Fields(c.prefixes) {
					req.Names = append(req.Names, fmt.Sprint(prefix, path, i))
				}
				if c.asked > 0 {
					req.HoldAtMost = rig.Span(c.asked)
				}
				hold, err := via.acquire(via.member, rig.Soon(t), req)
				if s := status.Convert(err); s.Code() != c.code || !strings.Contains(s.Message(), c.message) || hold.GetHoldAtMost().AsDuration() != c.want {
					t.Errorf("%s, %+v: %v, %v", path, c, hold, err)
				}
				for _, k := range hold.GetLocks() {
					if !slices.Equal(k.GetSlots(), []uint32{0, 1}) || hold.GetTtl().AsDuration() > cmp.Or(c.want, time.Hour) {
						t.Errorf("%s, %+v: %v", path, c, hold)
					}
				}
			}
		}

		// A follower must not claim recall support for a client that lacks it.
		hold := follower.Acquire("deploy/renewed", 50*time.Second)
		time.Sleep(20 * time.Second)
		renewal := &pb.KeepAliveRequest{LeaseIds: []uint64{hold.GetLeaseId()}}
		_, err := follower.Leases().KeepAlive(rig.Soon(t), renewal)
		if p := rig.CheckError(t, err, codes.FailedPrecondition, "LEASE_ENDED"); p.GetReasonGiven() != "maximum hold time" {
			t.Error(p)
		}
		renewal.Recalls = true
		kept, err := follower.Leases().KeepAlive(rig.Soon(t), renewal)
		if err != nil {
			t.Fatal(err)
		}
		if r := kept.GetResults()[0]; len(r.GetRecalls()) != 1 || !r.GetRecalls()[0].GetHoldLimit() || r.GetTtl().AsDuration() > 40*time.Second {
			t.Error(r)
		}
	})
}

// TestRetrySurvivesNewHoldLimit checks that a stricter policy neither rejects the retry of a
// granted request nor changes its limit.
func TestRetrySurvivesNewHoldLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, openPolicy)
		requests := []*pb.AcquireRequest{
			{Names: []string{"short/long"}, Ttl: rig.Span(time.Minute), RequestId: 1, HoldAtMost: rig.Span(time.Hour)},
			{Names: []string{"short/unaware"}, Ttl: rig.Span(time.Minute), RequestId: 2},
		}
		var holds []*pb.Hold
		for _, req := range requests {
			hold, err := acquireUnary(g.Server, rig.Soon(t), req)
			if err != nil {
				t.Fatal(err)
			}
			holds = append(holds, hold)
		}
		g.WritePolicy(t, limitedPolicy)
		g.Reload()
		for i, req := range requests {
			if again, err := acquireUnary(g.Server, rig.Soon(t), req); !proto.Equal(again, holds[i]) {
				t.Errorf("the retry returned %v, %v, want %v", again, err, holds[i])
			}
			req.Names[0], req.RequestId = "short/new", req.GetRequestId()+10
			if hold, err := acquireUnary(g.Server, rig.Soon(t), req); err == nil {
				t.Errorf("a new request got %v", hold)
			}
		}
	})
}

// TestOriginalObeysHoldLimit checks that a hold never ends before its expires_at.
func TestOriginalObeysHoldLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, withLimits(t))
		createLock(r, "short/k")
		for _, seconds := range []int64{11, 0} { // 0 means 60
			_, err := r.Original().AcquireLock(rig.Soon(t), &original.AcquireLockRequest{Key: "short/k", ExpiresInSeconds: seconds})
			rig.CheckError(t, err, codes.FailedPrecondition, "HOLD_LIMIT")
		}
		expires := time.Now().Add(10 * time.Second)
		checkLockFields(r, acquireOriginal(r, "short/k", 10), "short/k", true, 1, expires)
		time.Sleep(time.Until(expires) - time.Millisecond)
		checkOriginalLock(r, "short/k", true, 1, expires)
		time.Sleep(time.Second)
		checkOriginalLock(r, "short/k", false, 1, expires)
	})
}

func TestHoldLimitByHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, withLimits(t), rig.WithMetrics)
		check := func(path, body string, want ...string) string {
			t.Helper()
			got := r.DoHTTP(rig.Soon(t), path, body).Body
			for _, part := range want {
				if !strings.Contains(got, part) {
					t.Errorf("%s %s: %s, want %s", path, body, got, part)
				}
			}
			return got
		}
		const acquire = `{"names":["gpu"],"ttl":30,"mode":"shared","limit":2,"holdAtMost":%s}`
		for _, invalid := range []string{`0`, `"0s"`, `"99ms"`, `"8761h"`, `-1`} {
			check("/v1/locks/acquire", fmt.Sprintf(acquire, invalid), `"reason":"INVALID_ARGUMENT"`, `"field":"hold_at_most"`)
		}
		var resp struct{ Hold struct{ Token uint64 } }
		if err := json.Unmarshal([]byte(check("/v1/locks/acquire", fmt.Sprintf(acquire, "20"), `"slots":[0]`, `"holdAtMost":"20s"`)), &resp); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		check("/v1/locks/get?name=gpu", "", `"slots":[0],"holdAtMost":"20s","holdRemaining":"15s"`)
		time.Sleep(16 * time.Second)
		check("/v1/locks/release", fmt.Sprintf(`{"name":"gpu","token":%d}`, resp.Hold.Token), `"reason":"NOT_HELD"`, `"cause":"overdue"`)
		if text, _ := r.Scrape("/metrics"); !strings.Contains(text, `distlock_lost_total{cause="overdue",what="hold"} 1`) {
			t.Error("the overdue hold was not counted")
		}
	})
}

func TestRedactedLeaseKeepsSlotsWithTheirLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, `
roles: {b: {rules: [{name: b, allow: [read]}]}}
bindings: [{role: b, principals: [anonymous]}, {role: operator, principals: ["token:op"]}]`, "op")
		var hold *pb.Hold
		for _, names := range [][]string{{"a"}, {"a", "b"}} {
			var err error
			req := &pb.AcquireRequest{Names: names, Ttl: rig.Span(time.Minute), Mode: pb.Mode_MODE_SHARED, Limit: 2, HoldAtMost: rig.Span(time.Hour)}
			if hold, err = acquireUnary(g.Server, g.As(t, "token:op"), req); err != nil {
				t.Fatal(err)
			}
		}
		for _, c := range []struct {
			principal string
			want      []*pb.HeldLock
		}{{"anonymous", hold.GetLocks()[1:]}, {"token:op", hold.GetLocks()}} {
			resp, err := g.Leases().Get(g.As(t, c.principal), &pb.GetLeaseRequest{LeaseId: hold.GetLeaseId()})
			if err != nil {
				t.Fatal(err)
			}
			if got := resp.GetLease().GetHolds()[0]; !proto.Equal(&pb.Hold{Locks: got.GetLocks()}, &pb.Hold{Locks: c.want}) || got.GetHoldAtMost().AsDuration() != time.Hour {
				t.Errorf("%s sees %v, want the locks %v", c.principal, got, c.want)
			}
		}
	})
}
