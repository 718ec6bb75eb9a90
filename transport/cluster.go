package transport

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/internal/server/bound"
	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

type clusterService struct {
	pb.UnimplementedClusterServiceServer
	cfg     *Config
	work    workers
	forward *forwarder
	backups bound.Count // in progress
}

// Status returns this node's own view, whether or not it is the leader.
func (s *clusterService) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	st, node := s.cfg.Manager.Status(), s.cfg.Node()
	out := &pb.StatusResponse{
		Version: node.Version, NodeId: node.ID, ClusterId: node.ClusterID, Term: st.Term, Revision: st.Revision,
		LastToken: st.LastToken, Leases: int64(st.Leases), Locks: int64(st.Locks), Waiters: int64(st.Waiters),
		InMemory: node.InMemory, StartedAt: timestamppb.New(node.StartedAt), Level: uint32(st.Level), History: historyStatus(s.cfg.History),
	}
	for _, t := range node.Terms {
		out.Terms = append(out.Terms, &pb.Term{Term: t.Term, Leader: t.Leader, SeenAt: timestamppb.New(t.SeenAt)})
	}
	if r := node.Restored; r != nil {
		out.Restored = &pb.Restored{
			At: timestamppb.New(r.At), ClusterId: r.ClusterID, TokensAbove: uint64(r.TokensAbove),
		}
		if !r.BackupAt.IsZero() {
			out.Restored.BackupAt = timestamppb.New(r.BackupAt)
		}
		if st.Grace > 0 {
			out.Restored.GraceRemaining = durationpb.New(st.Grace.Round(time.Millisecond))
		}
	}
	if s.cfg.Cluster == nil {
		out.Leader = node.ID
		out.Members = []*pb.Member{{Id: node.ID, ClientAddress: node.ClientAddress, Role: lease.RoleVoter, Leader: true, Healthy: true, Version: node.Version, Policy: callerOf(ctx).gate.Policy().Hash()}}
		return out, nil
	}
	var list []lease.Member
	s.work.yield(func() { list, out.Leader, out.Term = s.cfg.Cluster.Members(ctx) })
	for _, m := range list {
		member := &pb.Member{
			Id: m.ID, ClientAddress: m.ClientAddress, PeerAddress: m.PeerAddress, Role: m.Role, Leader: m.Leader,
			Healthy: m.Healthy, AppliedIndex: m.AppliedIndex, Incarnation: m.Incarnation, Version: m.Version, Policy: m.Policy, Trouble: m.Trouble,
		}
		if m.SyncTime > 0 {
			member.SyncTime = durationpb.New(m.SyncTime)
		}
		out.Members = append(out.Members, member)
	}
	if len(list) > 1 {
		out.Settings = CompareSettings(list)
		callerOf(ctx).redactSettings(out.Settings)
	}
	return out, nil
}

// Health reports the health of this node only.
func (s *clusterService) Health(ctx context.Context, r *pb.HealthRequest) (out *pb.HealthResponse, err error) {
	c := callerOf(ctx)
	if err := c.auditDenial(c.mayAdminister()); err != nil {
		return nil, err
	}
	if s.cfg.Health == nil {
		return s.UnimplementedClusterServiceServer.Health(ctx, r)
	}
	s.work.yield(func() {
		out = s.cfg.Health(r.GetDigestIndex())
		byLock, byPrincipal := s.cfg.Manager.Refusals()
		out.RefusedLocks, out.RefusedPrincipals = c.visibleRefusals(byLock), c.visibleRefusals(byPrincipal)
		out.AuthFailures = c.gate.sustainedFailures()
	})
	return out, nil
}

// WhoAmI returns the caller's rights under this node's policy.
func (s *clusterService) WhoAmI(ctx context.Context, _ *pb.WhoAmIRequest) (*pb.WhoAmIResponse, error) {
	c := callerOf(ctx)
	token := c.tokenIdentity()
	out := &pb.WhoAmIResponse{Principal: c.principal, Issuer: token.Issuer}
	if !token.Expires.IsZero() {
		out.TokenExpiresAt = timestamppb.New(token.Expires)
	}
	for verb, name := range auth.VerbNames() {
		for _, p := range c.rights.Allowed(auth.Verb(verb)) {
			out.Allowed = append(out.Allowed, &pb.Allowed{Verb: name, Name: p.Name, Prefix: p.Prefix})
		}
	}
	return out, nil
}

// changeMembers authorizes, runs and audits a membership change. It frees the worker while
// fn runs.
func (s *clusterService) changeMembers(ctx context.Context, req any, fn func(Cluster) error) (err error) {
	c := callerOf(ctx)
	if err := c.rejectAsLeader(c.mayAdminister()); err != nil {
		return err
	}
	if s.cfg.Cluster == nil {
		return &lease.MemberError{Msg: "an in-memory server cannot be part of a cluster; start it without --in-memory"}
	}
	s.work.yield(func() { err = fn(s.cfg.Cluster) })
	if !isNotLeader(err) {
		note, member := membershipChange(req)
		c.auditAdmin(note, member, err)
	}
	return err
}

// membershipChange returns the audit note and the member for a membership change, and empty
// strings for any other request.
func membershipChange(req any) (note, member string) {
	switch r := req.(type) {
	case *pb.AddMemberRequest:
		return "add", r.GetId()
	case *pb.PromoteMemberRequest:
		return "promote", r.GetId()
	case *pb.RemoveMemberRequest:
		return "remove", r.GetId()
	case *pb.TransferLeadershipRequest:
		return "transfer", r.GetId()
	}
	return "", ""
}

func (s *clusterService) AddMember(ctx context.Context, r *pb.AddMemberRequest) (*pb.AddMemberResponse, error) {
	out := &pb.AddMemberResponse{}
	return out, s.changeMembers(ctx, r, func(c Cluster) (err error) {
		out.ClusterId, err = c.AddMember(r.GetId(), r.GetPeerAddress(), r.GetClusterId())
		return err
	})
}

func (s *clusterService) PromoteMember(ctx context.Context, r *pb.PromoteMemberRequest) (*pb.PromoteMemberResponse, error) {
	return &pb.PromoteMemberResponse{}, s.changeMembers(ctx, r, func(c Cluster) error { return c.PromoteMember(r.GetId()) })
}

func (s *clusterService) RemoveMember(ctx context.Context, r *pb.RemoveMemberRequest) (*pb.RemoveMemberResponse, error) {
	return &pb.RemoveMemberResponse{}, s.changeMembers(ctx, r, func(c Cluster) error { return c.RemoveMember(r.GetId()) })
}

func (s *clusterService) TransferLeadership(ctx context.Context, r *pb.TransferLeadershipRequest) (*pb.TransferLeadershipResponse, error) {
	out := &pb.TransferLeadershipResponse{}
	return out, s.changeMembers(ctx, r, func(c Cluster) (err error) {
		out.Leader, err = c.TransferLeadership(r.GetId())
		return err
	})
}
