package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"go.uber.org/zap"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/connerr"
	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/transport"
)

// transferLeadership transfers leadership to another member if this node is the leader. It gives
// up when ctx is done.
func (s *Server) transferLeadership(ctx context.Context) {
	done := make(chan error, 1)
	go func() {
		_, err := s.replica.TransferLeadership("")
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil && !errors.Is(err, lease.ErrNotLeader) {
			s.cfg.Logger.Info("leadership transfer failed", zap.Error(err))
		}
	case <-ctx.Done():
		s.cfg.Logger.Warn("leadership transfer timed out")
	}
}

// movePerConnection is the time that a stopping member gives each of its clients.
const movePerConnection = 2 * time.Millisecond

// letClientsMove keeps a member with many clients serving for up to half of the drain timeout. They find the
// new leader at their next renewal, and reconnect to the member that was restarted before this one. Otherwise
// a quick rolling update would leave all of them without a connection at the same time.
func (s *Server) letClientsMove(ctx context.Context) {
	const fewConnections = 250
	connections := s.transport.Load().Connections
	if connections <= fewConnections {
		return
	}
	select {
	case <-s.cfg.Clock.After(min(time.Duration(connections)*movePerConnection, s.cfg.DrainTimeout/2)):
	case <-ctx.Done():
	}
}

// joinRetryInterval is the delay between attempts to join the cluster.
const joinRetryInterval = 200 * time.Millisecond

// deniedRetryInterval is the delay after the cluster denies the join request. It is long because
// an operator has to add the node, and every attempt adds a line to the cluster's audit log.
const deniedRetryInterval = time.Minute

// join brings this node into the role that its flags specify. The node is added as a learner, and
// requests promotion to voter once it has caught up. join returns nil when that is done or ctx is
// canceled, and an error if the cluster rejects the node permanently.
func (s *Server) join(ctx context.Context) error {
	lastReason, added := "", false
	isNew := func(text string) bool { // each reason is logged only once
		prev := lastReason
		lastReason = text
		return text != prev
	}
	var retryAt time.Time // the earliest time for the next join request
	for {
		role := s.replica.Role()
		if s.replica.IsUnknown() {
			role = ""
		}
		switch {
		case role == "" && s.cfg.Join != "" && !added && !s.cfg.Clock.Now().Before(retryAt): // join only once: a later removal is deliberate
			err := s.requestJoin(ctx)
			if ctx.Err() != nil {
				return nil
			}
			if added = err == nil; !added {
				failure := connerr.Parse(status.Convert(err))
				text := failure.Message
				if failure.Kind == connerr.Closed { // which is how a peer port treats non-members
					text = "the server closed the connection: either it is still starting, or this is its --peer-address; --join requires the client address (its --port)"
				}
				switch code := status.Code(err); {
				case code == codes.PermissionDenied, code == codes.Unauthenticated:
					retryAt = s.cfg.Clock.Now().Add(deniedRetryInterval)
					if isNew(text) {
						s.cfg.Logger.Info(fmt.Sprintf("waiting to be added by an operator: distlock cluster add %s %s (%s: %s)", s.replica.NodeID(), s.cfg.PeerAddress, s.cfg.Join, text))
					}
				case isPermanent(err):
					return fmt.Errorf("cannot join the cluster at %s: %s", s.cfg.Join, text)
				default:
					if isNew(text) {
						s.cfg.Logger.Warn("cannot join the cluster yet; retrying", zap.String("join", s.cfg.Join), zap.String("error", text), s.joinAdvice(failure.Kind))
					}
				}
			}
		case role == "":
		case role == lease.RoleLearner && s.cfg.Join != "":
			if s.finishJoining(ctx) {
				return nil
			}
		default:
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(joinRetryInterval):
		}
	}
}

// joinAdvice returns a log field that says how to fix a TLS failure, and no field for other errors.
func (s *Server) joinAdvice(kind connerr.Kind) zap.Field {
	var advice string
	switch kind {
	case connerr.ServerRequiresTLS:
		advice = "the --join server requires TLS: restart this member with --tls-cert, --tls-key and --tls-client-ca, which also verifies that server, " +
			"and with that server's --policy, or else --tls-client-auth none; or "
	case connerr.UnknownAuthority:
		advice = "restart this member with a --tls-client-ca that includes the CA of the --join server; or "
	case connerr.CertificateRequired:
		advice = "the --join server requires a client certificate, which a joining server does not send: "
	case connerr.ServerLacksTLS:
		advice = "the --join server does not use TLS: restart this member without --tls-cert; or "
	default:
		return zap.Skip()
	}
	return zap.String("advice", fmt.Sprintf("%shave an operator run 'distlock cluster add %s %s'", advice, s.replica.NodeID(), s.cfg.PeerAddress))
}

// isPermanent reports whether the cluster has rejected this node permanently. A rejection because
// too few members are reachable is temporary, as is an error from a proxy without a backend.
func isPermanent(err error) bool {
	s := status.Convert(err)
	for _, d := range s.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetMetadata()["temporary"] != "" {
			return false
		}
	}
	switch s.Code() {
	case codes.FailedPrecondition, codes.InvalidArgument:
		return true
	case codes.Unimplemented:
		return connerr.Parse(s).Kind != connerr.NotGRPC
	}
	return false
}

// dialJoin returns a connection to the member at cfg.Join.
func (s *Server) dialJoin() (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+s.cfg.Join, grpc.WithTransportCredentials(s.tls.clientCredentials()), grpc.WithDisableServiceConfig(),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return s.cfg.Dial(ctx, "tcp", address) }))
}

// maxAnnounceInterval is the longest delay between two announcements of a joining node.
const maxAnnounceInterval = 10 * time.Second

// announce contacts the cluster's members until this node has received their log, so that they can
// reach it before DNS has its address. It repeats that, because members restart and change.
func (s *Server) announce(ctx context.Context) error {
	for delay := joinRetryInterval; s.replica.NeedsAnnouncing(); delay = min(2*delay, maxAnnounceInterval) {
		s.replica.Announce(s.requestMembers(ctx))
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(delay):
		}
	}
	return nil
}

// requestMembers returns the members of the cluster at cfg.Join, which needs no permission. It
// returns none after an error, and leaves reporting it to join.
func (s *Server) requestMembers(ctx context.Context) (members []lease.Member) {
	conn, err := s.dialJoin()
	if err != nil {
		return nil
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	resp, _ := pb.NewClusterServiceClient(conn).Status(ctx, &pb.StatusRequest{})
	for _, m := range resp.GetMembers() {
		members = append(members, lease.Member{ID: m.GetId(), Incarnation: m.GetIncarnation(), PeerAddress: m.GetPeerAddress()})
	}
	return members
}

// requestJoin asks the member at cfg.Join to add this node.
func (s *Server) requestJoin(ctx context.Context) error {
	conn, err := s.dialJoin()
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	resp, err := pb.NewClusterServiceClient(conn).AddMember(ctx, &pb.AddMemberRequest{
		Id: s.replica.MemberID(), PeerAddress: s.cfg.PeerAddress, ClusterId: s.replica.ClusterID(),
	})
	if err != nil {
		return err
	}
	return s.replica.Joined(resp.GetClusterId())
}

// finishJoining waits briefly until a leader has contacted this learner. Unless it is to stay a learner, it then
// requests its promotion, which succeeds once it has caught up.
func (s *Server) finishJoining(ctx context.Context) (done bool) {
	wait, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, _, err := s.replica.Leader(wait, 0)
	if s.cfg.Learner {
		return err == nil
	}
	if err == nil && conn != nil { // conn is nil if this node is the leader
		_, err = pb.NewClusterServiceClient(conn).PromoteMember(transport.AsMember(ctx), &pb.PromoteMemberRequest{Id: s.replica.MemberID()})
	}
	if err == nil {
		s.cfg.Logger.Info("joined as a voter", zap.String("cluster", s.replica.ClusterID()))
	}
	return err == nil
}
