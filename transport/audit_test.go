package transport

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// failingManager fails every operation with err.
type failingManager struct {
	authzManager
	err error
}

func (f *failingManager) Do(context.Context, lease.Operation) (lease.Reply, error) {
	return lease.Reply{Err: f.err}, f.err
}

// TestAuditRecordsUnknownOutcomes checks that a break with an unknown outcome is audited on
// every path, and that a break that definitely did not happen is not.
func TestAuditRecordsUnknownOutcomes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unknown := fmt.Errorf("%w: %w", lease.ErrOutcomeUnknown, lease.ErrStopping)
		force := func() lease.Operation { return &lease.ForceReleaseRequest{Name: "a", By: "ticket"} }
		single := func(op lease.Operation, err error) func(*gate) {
			return func(g *gate) {
				executor{m: &failingManager{authzManager{leads: true}, err}}.execute(g.as(t.Context(), callOn(&conn{peer: true}, "token:op")), op)
			}
		}
		forwarded := func(method string, req any) func(*gate) {
			return func(g *gate) { forwardAsOperator(g, &lossyLeader{}, method, req) }
		}
		const line = `"verb":"force","name":"a","outcome":"allowed","reason":"OUTCOME_UNKNOWN"`
		for what, c := range map[string]struct {
			ask  func(*gate)
			want []string
		}{
			"a unary call":       {single(force(), unknown), []string{line}},
			"a timed-out call":   {single(force(), context.DeadlineExceeded), []string{line}},
			"a rejected call":    {single(force(), &lease.NotLeaderError{}), nil},
			"a lock's deletion":  {single(&lease.UndeclareRequest{Name: "a"}, unknown), []string{line, strings.Replace(line, "force", "declare", 1)}},
			"an acquisition":     {single(&lease.AcquireRequest{Names: []string{"a"}}, unknown), nil},
			"forwarded":          {forwarded(pb.LockService_ForceRelease_FullMethodName, &pb.ForceReleaseRequest{Name: "a"}), []string{line}},
			"forwarded deletion": {forwarded(original.Distlock_DeleteLock_FullMethodName, &original.Lock{Key: "a"}), []string{line, strings.Replace(line, "force", "declare", 1)}},
			"on a stream": {func(g *gate) {
				c, _ := g.authenticate(callOn(&conn{peer: true}, "token:op"))
				done := pendingBreaks{audit: g.Audit}
				done.add(7, pendingBreak{7, c.breakEvent(force())})
				done.resolve(&lease.Reply{Tag: 7, Err: unknown})
			}, []string{line}},
			"as its stream ends": {func(g *gate) {
				c, _ := g.authenticate(callOn(&conn{peer: true}, "token:op"))
				ended := pendingBreaks{audit: g.Audit}
				ended.close()
				ended.add(7, pendingBreak{7, c.breakEvent(force())})
			}, []string{line}},
		} {
			checkAudit(t, what, c.ask, c.want...)
		}
	})
}

// checkAudit checks that the given function writes exactly these lines to the audit log.
func checkAudit(t *testing.T, what string, ask func(*gate), lines ...string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "audit")
	audit, err := auth.OpenAudit(path, clockwork.NewFakeClock(), zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	g := gateOf(t, true, "bindings: [{role: operator, principals: [\"token:op\"]}]\n")
	g.Audit = audit
	ask(g)
	if err := audit.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil || strings.Count(string(text), "\n") != len(lines) {
		t.Errorf("%s: %v, want %d lines:\n%s", what, err, len(lines), text)
	}
	for _, want := range lines {
		if !strings.Contains(string(text), want) {
			t.Errorf("%s: %s is not in\n%s", what, want, text)
		}
	}
}

// forwardAsOperator makes an operator's call at a follower.
func forwardAsOperator(g *gate, to Cluster, method string, req any) {
	f := newForwarder(to, nil, g, context.Background(), nil, time.Minute)
	f.unary(g.as(context.Background(), callOn(&conn{identity: auth.Identity{Principal: "token:op"}}, "")), req, &grpc.UnaryServerInfo{FullMethod: method}, notLeaderHandler)
}

// dyingLeader is a leader that crashes on its first call and refuses connections afterwards.
// After a few attempts it reports that there is no leader.
type dyingLeader struct {
	Cluster
	conn  *grpc.ClientConn
	tries int
}

func (d *dyingLeader) Leader(context.Context, int) (grpc.ClientConnInterface, context.Context, error) {
	if d.tries++; d.tries%10 == 0 {
		return nil, nil, lease.ErrNotLeader
	}
	return d.conn, context.Background(), nil
}

// TestLostLeaderIsAuditedOnce checks a member that keeps retrying at a crashed leader. Only the
// attempt that reached the leader may have had an effect; those that failed to connect did not.
func TestLostLeaderIsAuditedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var s *grpc.Server
		s = grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			go s.Stop()
			<-stream.Context().Done()
			return nil
		}))
		served := make(chan error, 1)
		go func() { served <- s.Serve(l) }()
		leader := &dyingLeader{conn: dial(t, l.Addr().String())}
		defer leader.conn.Close()
		recall := func(g *gate) {
			forwardAsOperator(g, leader, pb.LockService_Recall_FullMethodName, &pb.RecallRequest{Name: "a"})
		}
		checkAudit(t, "it dies", recall, `"verb":"force","name":"a","outcome":"allowed","reason":"OUTCOME_UNKNOWN"`)
		<-served
		checkAudit(t, "it is dead", recall)
	})
}

// TestUnsentRequestHasDefiniteOutcome checks that a force-release that reached no leader is
// retried and reported as not executed, unlike one whose response was lost.
func TestUnsentRequestHasDefiniteOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dead := &dyingLeader{conn: dial(t, "127.0.0.1:1")}
		defer dead.conn.Close()
		f := newForwarder(dead, nil, newGate(Access{}, nil), context.Background(), nil, time.Minute)
		_, err := f.anonymous(context.Background(), &pb.ForceReleaseRequest{Name: "a"}, &grpc.UnaryServerInfo{FullMethod: pb.LockService_ForceRelease_FullMethodName}, notLeaderHandler)
		if !isNotLeader(err) || errors.Is(err, lease.ErrOutcomeUnknown) || dead.tries < 2 {
			t.Errorf("after %d tries: %v", dead.tries, err)
		}
	})
}

// leaseOwnerManager attributes every lease to one principal.
type leaseOwnerManager struct {
	authzManager
	of    string
	ended bool
}

func (l *leaseOwnerManager) PrincipalOf(lease.ID) (string, bool) { return l.of, !l.ended }

func (l *leaseOwnerManager) StaleLease(id lease.ID) (info lease.LeaseInfo, err error) {
	if l.ended {
		return info, &lease.Refusal{Reason: machine.ReasonLeaseEnded, Lease: id, Ended: &machine.Ended{Principal: l.of}}
	}
	info.Principal = l.of
	return info, nil
}

// TestRetryIsAuditedByNextLeader checks that a forwarding member leaves the audit of a retry to
// the leader that executes it. The exception is a release, which succeeds even if it was already
// done. Releasing the caller's own hold breaks nothing and is not audited.
func TestRetryIsAuditedByNextLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		again := func(m Manager, method string, req any) func(*gate) {
			return func(g *gate) {
				g.m = m
				forwardAsOperator(g, &lossyLeader{retrySucceeds: true}, method, req)
			}
		}
		release := func(of string, ended bool) func(*gate) {
			return again(&leaseOwnerManager{of: of, ended: ended}, pb.LockService_Release_FullMethodName, &pb.ReleaseRequest{LeaseId: 7, Token: 5})
		}
		checkAudit(t, "a recall", again(nil, pb.LockService_Recall_FullMethodName, &pb.RecallRequest{Name: "a", Token: 5}))
		checkAudit(t, "a member", again(nil, pb.ClusterService_AddMember_FullMethodName, &pb.AddMemberRequest{Id: "n4"}))
		const line = `"verb":"force","lease":7,"outcome":"allowed","reason":"OUTCOME_UNKNOWN"`
		checkAudit(t, "another's release", release("token:ci", false), line)
		checkAudit(t, "another's release, done", release("token:ci", true), line)
		checkAudit(t, "an own release", release("token:op", false))
		checkAudit(t, "an own release, done", release("token:op", true))
		checkAudit(t, "an own request", again(nil, pb.LockService_Abandon_FullMethodName, &pb.AbandonRequest{RequestId: 3}))
	})
}

// TestUnansweredCleanupIsNotAudited checks that an operator's call with an unknown outcome is
// audited only if it names another principal's lease, which may have ended in the meantime.
func TestUnansweredCleanupIsNotAudited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const line = `"verb":"force","lease":7,"outcome":"allowed","reason":"OUTCOME_UNKNOWN"`
		for method, req := range map[string]any{
			pb.LeaseService_Revoke_FullMethodName: &pb.RevokeRequest{LeaseId: 7, Own: true},
			pb.LockService_Release_FullMethodName: &pb.ReleaseRequest{LeaseId: 7, Token: 5},
			pb.LockService_Abandon_FullMethodName: &pb.AbandonRequest{LeaseId: 7, EndLease: true},
		} {
			for owner, want := range map[string][]string{"token:op": nil, "token:ci": {line}, auth.Anonymous: {line}} {
				for _, ended := range []bool{false, true} {
					what := fmt.Sprintf("%s, lease of %s, ended: %t", method, owner, ended)
					leases := &leaseOwnerManager{authzManager{leads: true}, owner, ended}
					checkAudit(t, "at the leader: "+what, func(g *gate) {
						g.m = leases
						executor{m: &failingManager{err: lease.ErrOutcomeUnknown}}.do(g.as(t.Context(), callOn(&conn{peer: true}, "token:op")), req)
					}, want...)
					checkAudit(t, "forwarded: "+what, func(g *gate) {
						g.m = leases
						forwardAsOperator(g, &lossyLeader{}, method, req)
					}, want...)
				}
			}
		}
	})
}

// TestAuditRecordsForwardedMembershipChanges covers changes whose response was lost.
func TestAuditRecordsForwardedMembershipChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for note, c := range map[string]struct {
			method string
			req    any
		}{
			"add":      {pb.ClusterService_AddMember_FullMethodName, &pb.AddMemberRequest{Id: "n4"}},
			"promote":  {pb.ClusterService_PromoteMember_FullMethodName, &pb.PromoteMemberRequest{Id: "n4"}},
			"remove":   {pb.ClusterService_RemoveMember_FullMethodName, &pb.RemoveMemberRequest{Id: "n4"}},
			"transfer": {pb.ClusterService_TransferLeadership_FullMethodName, &pb.TransferLeadershipRequest{Id: "n4"}},
		} {
			checkAudit(t, note, func(g *gate) { forwardAsOperator(g, &lossyLeader{}, c.method, c.req) },
				`"verb":"admin","member":"n4","outcome":"allowed","reason":"OUTCOME_UNKNOWN","from":":0","note":"`+note+`"`)
		}
	})
}

// TestAuditOutcomeOfAdminActions checks that a membership change with an unknown outcome is not
// recorded as failed, while a rejected change and an interrupted backup are.
func TestAuditOutcomeOfAdminActions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			what string
			err  error
			want string
		}{
			{"add", fmt.Errorf("%w: the leadership was lost", lease.ErrOutcomeUnknown), `"outcome":"allowed","reason":"OUTCOME_UNKNOWN"`},
			{"add", &lease.MemberError{Msg: "it does not answer"}, `"outcome":"failed","reason":"it does not answer"`},
			{backupNote, context.Canceled, `"outcome":"failed","reason":"context canceled"`},
		} {
			checkAudit(t, c.what, func(g *gate) {
				callerOf(g.as(t.Context(), callOn(&conn{peer: true}, "token:op"))).auditAdmin(c.what, "n4", c.err)
			}, c.want)
		}
	})
}

// TestStoppingServerAuditsNoBreak checks that a request that a stopping server rejects without
// trying it is not audited as possibly executed.
func TestStoppingServerAuditsNoBreak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		op := &lease.ForceReleaseRequest{Name: "a"}
		checkAudit(t, "a unary call", func(g *gate) {
			executor{m: &failingManager{authzManager{leads: true}, lease.ErrStopping}}.execute(g.as(t.Context(), callOn(&conn{peer: true}, "token:op")), op)
		})
		checkAudit(t, "on a stream", func(g *gate) {
			c, _ := g.authenticate(callOn(&conn{peer: true}, "token:op"))
			done := pendingBreaks{audit: g.Audit}
			done.add(7, pendingBreak{7, c.breakEvent(op)})
			done.resolve(&lease.Reply{Tag: 7, Err: lease.ErrStopping})
		})
	})
}
