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

	"github.com/distlock/distlock/internal/auth"
	"github.com/distlock/distlock/internal/test/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// failing is a manager that answers everything with an error.
type failing struct {
	judge
	err error
}

func (f *failing) Do(context.Context, lease.Operation) (lease.Reply, error) {
	return lease.Reply{Err: f.err}, f.err
}

// TestTheAuditHasWhatMayBeDone: a break whose outcome nobody knows is there, by each
// way on which that is heard, and none that was not made.
func TestTheAuditHasWhatMayBeDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unknown := fmt.Errorf("%w: %w", lease.ErrOutcomeUnknown, lease.ErrStopping)
		force := func() lease.Operation { return &lease.ForceReleaseRequest{Name: "a", By: "ticket"} }
		single := func(op lease.Operation, err error) func(*gate) {
			return func(g *gate) {
				executor{m: &failing{judge{leads: true}, err}}.execute(g.as(t.Context(), callOn(&conn{peer: true}, "token:op")), op)
			}
		}
		forwarded := func(method string, req any) func(*gate) {
			return func(g *gate) { forwards(g, &forgetful{}, method, req) }
		}
		const line = `"verb":"force","name":"a","outcome":"allowed","reason":"OUTCOME_UNKNOWN"`
		for what, c := range map[string]struct {
			ask  func(*gate)
			want []string
		}{
			"a single call":      {single(force(), unknown), []string{line}},
			"one that was left":  {single(force(), context.DeadlineExceeded), []string{line}},
			"one not made":       {single(force(), &lease.NotLeaderError{}), nil},
			"a lock's deletion":  {single(&lease.UndeclareRequest{Name: "a"}, unknown), []string{line, strings.Replace(line, "force", "declare", 1)}},
			"an acquisition":     {single(&lease.AcquireRequest{Names: []string{"a"}}, unknown), nil},
			"forwarded":          {forwarded(pb.LockService_ForceRelease_FullMethodName, &pb.ForceReleaseRequest{Name: "a"}), []string{line}},
			"forwarded deletion": {forwarded(original.Distlock_DeleteLock_FullMethodName, &original.Lock{Key: "a"}), []string{line, strings.Replace(line, "force", "declare", 1)}},
			"on a stream": {func(g *gate) {
				c, _ := g.authenticate(callOn(&conn{peer: true}, "token:op"))
				done := pendingBreaks{audit: g.Audit}
				done.add(7, c.breakEvent(force()))
				done.resolve(&lease.Reply{Tag: 7, Err: unknown})
			}, []string{line}},
		} {
			audited(t, what, c.ask, c.want...)
		}
	})
}

// audited checks that the audit has these lines, and no others, after somebody has
// asked for something.
func audited(t *testing.T, what string, ask func(*gate), lines ...string) {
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

// forwards makes a call of an operator at a member that does not lead.
func forwards(g *gate, to Cluster, method string, req any) {
	f := newForwarder(to, nil, g, context.Background(), nil, time.Minute)
	f.unary(g.as(context.Background(), callOn(&conn{identity: auth.Identity{Principal: "token:op"}}, "")), req, &grpc.UnaryServerInfo{FullMethod: method}, elsewhere)
}

// dying is a leader that dies when it is asked for something, and the connection to
// it, which is refused from then on. After some attempts nobody leads.
type dying struct {
	Cluster
	conn  *grpc.ClientConn
	tries int
}

func (d *dying) Leader(context.Context, int) (grpc.ClientConnInterface, context.Context, error) {
	if d.tries++; d.tries%10 == 0 {
		return nil, nil, lease.ErrNotLeader
	}
	return d.conn, context.Background(), nil
}

// TestALostLeaderIsOneLineOfTheAudit: a member asks a leader that has died again and
// again. One of these attempts may have done something, and none that was refused a
// connection.
func TestALostLeaderIsOneLineOfTheAudit(t *testing.T) {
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
		leader := &dying{conn: dial(t, l.Addr().String())}
		defer leader.conn.Close()
		recall := func(g *gate) {
			forwards(g, leader, pb.LockService_Recall_FullMethodName, &pb.RecallRequest{Name: "a"})
		}
		audited(t, "it dies", recall, `"verb":"force","name":"a","outcome":"allowed","reason":"OUTCOME_UNKNOWN"`)
		<-served
		audited(t, "it is dead", recall)
	})
}

// TestWhatReachedNobodyIsNotInDoubt: a force-release is not repeated when its answer was
// lost, and was not done where no leader heard of it.
func TestWhatReachedNobodyIsNotInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dead := &dying{conn: dial(t, "127.0.0.1:1")}
		defer dead.conn.Close()
		f := newForwarder(dead, nil, newGate(Access{}, nil), context.Background(), nil, time.Minute)
		_, err := f.anonymous(context.Background(), &pb.ForceReleaseRequest{Name: "a"}, &grpc.UnaryServerInfo{FullMethod: pb.LockService_ForceRelease_FullMethodName}, elsewhere)
		if !notLeading(err) || errors.Is(err, lease.ErrOutcomeUnknown) || dead.tries < 2 {
			t.Errorf("after %d tries: %v", dead.tries, err)
		}
	})
}

// leases is a manager that knows whose every lease is.
type leases struct {
	judge
	of    string
	ended bool
}

func (l *leases) StaleLease(id lease.ID) (info lease.LeaseInfo, err error) {
	if l.ended {
		return info, &lease.Refusal{Reason: machine.ReasonLeaseEnded, Lease: id, Ended: &machine.Ended{Principal: l.of}}
	}
	info.Principal = l.of
	return info, nil
}

// TestTheNextLeaderHasItInItsAudit: what is done again, after an answer was lost, is in
// the audit of the leader that does it. A release may have been done before, and is
// answered alike; one of what the caller has itself breaks nothing.
func TestTheNextLeaderHasItInItsAudit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		again := func(m Manager, method string, req any) func(*gate) {
			return func(g *gate) {
				g.m = m
				forwards(g, &forgetful{does: true}, method, req)
			}
		}
		release := func(of string, ended bool) func(*gate) {
			return again(&leases{of: of, ended: ended}, pb.LockService_Release_FullMethodName, &pb.ReleaseRequest{LeaseId: 7, Token: 5})
		}
		audited(t, "a recall", again(nil, pb.LockService_Recall_FullMethodName, &pb.RecallRequest{Name: "a", Token: 5}))
		audited(t, "a member", again(nil, pb.ClusterService_AddMember_FullMethodName, &pb.AddMemberRequest{Id: "n4"}))
		const line = `"verb":"force","lease":7,"outcome":"allowed","reason":"OUTCOME_UNKNOWN"`
		audited(t, "another's release", release("token:ci", false), line)
		audited(t, "another's release, done", release("token:ci", true), line)
		audited(t, "an own release", release("token:op", false))
		audited(t, "an own release, done", release("token:op", true))
		audited(t, "an own request", again(nil, pb.LockService_Abandon_FullMethodName, &pb.AbandonRequest{RequestId: 3}))
	})
}

// TestTheAuditHasForwardedChangesOfMembers: also when the leader's answer is lost.
func TestTheAuditHasForwardedChangesOfMembers(t *testing.T) {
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
			audited(t, note, func(g *gate) { forwards(g, &forgetful{}, c.method, c.req) },
				`"verb":"admin","member":"n4","outcome":"allowed","reason":"OUTCOME_UNKNOWN","from":":0","note":"`+note+`"`)
		}
	})
}

// TestAChangeOfMembersMayBeDone: one whose outcome nobody knows has not failed. One
// that was refused has, and so has a backup that was cut off.
func TestAChangeOfMembersMayBeDone(t *testing.T) {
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
			audited(t, c.what, func(g *gate) {
				callerOf(g.as(t.Context(), callOn(&conn{peer: true}, "token:op"))).auditAdmin(c.what, "n4", c.err)
			}, c.want)
		}
	})
}

// TestAServerThatStopsBreaksNothing: it refuses what it is asked for before it tries
// that, and the audit does not say that it may be done.
func TestAServerThatStopsBreaksNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		op := &lease.ForceReleaseRequest{Name: "a"}
		audited(t, "a single call", func(g *gate) {
			executor{m: &failing{judge{leads: true}, lease.ErrStopping}}.execute(g.as(t.Context(), callOn(&conn{peer: true}, "token:op")), op)
		})
		audited(t, "on a stream", func(g *gate) {
			c, _ := g.authenticate(callOn(&conn{peer: true}, "token:op"))
			done := pendingBreaks{audit: g.Audit}
			done.add(7, c.breakEvent(op))
			done.resolve(&lease.Reply{Tag: 7, Err: lease.ErrStopping})
		})
	})
}
