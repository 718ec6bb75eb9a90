package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/transport"
)

// handOver hands the leadership over, if this node has it. It gives up when ctx
// ends.
func (s *Server) handOver(ctx context.Context) {
	done := make(chan error, 1)
	go func() {
		_, err := s.replica.TransferLeadership("")
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil && !errors.Is(err, lease.ErrNotLeader) {
			s.cfg.Logger.Info("the leadership was not handed over", zap.Error(err))
		}
	case <-ctx.Done():
		s.cfg.Logger.Warn("the leadership was not handed over in time")
	}
}

// joinRetryInterval is how long a node waits before it asks the cluster again.
const joinRetryInterval = 200 * time.Millisecond

// deniedRetryInterval is how long it waits when it may not add itself: an operator
// has to, and each question is a line in the cluster's audit.
const deniedRetryInterval = time.Minute

// join makes this node the kind of member that its flags ask for: it gets
// itself added as a learner, and asks to become a voter once it has caught up.
// It ends when that is done, or with ctx; it fails when the cluster refuses for
// good.
func (s *Server) join(ctx context.Context) error {
	said, added := "", false
	news := func(text string) bool { // a reason is logged once
		was := said
		said = text
		return text != was
	}
	var again time.Time // not before it may ask to be added
	for {
		role := s.replica.Role()
		switch {
		case role == "" && s.cfg.Join != "" && !added && !s.cfg.Clock.Now().Before(again): // once: if it is removed meanwhile, that was meant
			err := s.askToJoin(ctx)
			if ctx.Err() != nil {
				return nil
			}
			if added = err == nil; !added {
				text := status.Convert(err).Message()
				if hungUp(text) { // each time in other words, with another port of this machine
					text = "it closes the connection: it is starting, or this is its --peer-address; --join needs the address for clients, with its --port"
				}
				switch code := status.Code(err); {
				case code == codes.PermissionDenied, code == codes.Unauthenticated:
					again = s.cfg.Clock.Now().Add(deniedRetryInterval)
					if news(text) {
						s.cfg.Logger.Info(fmt.Sprintf("waits to be added by an operator: distlock cluster add %s %s (%s: %s)", s.replica.NodeID(), s.cfg.PeerAddress, s.cfg.Join, text))
					}
				case final(err):
					return fmt.Errorf("cannot join the cluster at %s: %s", s.cfg.Join, text)
				default:
					if news(text) {
						s.cfg.Logger.Warn("cannot join the cluster yet: trying again", zap.String("join", s.cfg.Join), zap.String("error", text))
					}
				}
			}
		case role == "":
		case role == lease.RoleLearner && s.cfg.Join != "" && !s.cfg.Learner:
			s.askForVote(ctx)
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

// final reports whether the cluster refuses to add this node for good. A refusal because
// too few members answer is not, nor what a proxy says that has no server.
func final(err error) bool {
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
		return !strings.Contains(s.Message(), "unexpected HTTP status code")
	}
	return false
}

// hungUp reports whether a call failed because the connection was accepted, and then
// closed. So a port for members answers all but members.
func hungUp(text string) bool {
	return strings.HasSuffix(strings.TrimRight(text, `"`), "EOF") || strings.Contains(text, "broken pipe") || strings.Contains(text, "connection reset by peer")
}

// askToJoin asks the member that the flags name to add this node.
func (s *Server) askToJoin(ctx context.Context) error {
	conn, err := grpc.NewClient("passthrough:///"+s.cfg.Join, grpc.WithTransportCredentials(s.secure.asClient()), grpc.WithDisableServiceConfig(),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return s.cfg.Dial(ctx, "tcp", address) }))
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

// askForVote asks the leader to promote this learner, which it does once the learner has caught up.
func (s *Server) askForVote(ctx context.Context) {
	conn, _, err := s.replica.Leader(ctx, 0)
	if err == nil && conn != nil { // nil: this node leads
		_, err = pb.NewClusterServiceClient(conn).PromoteMember(transport.AsMember(ctx), &pb.PromoteMemberRequest{Id: s.replica.MemberID()})
	}
	if err == nil {
		s.cfg.Logger.Info("joined as a voter", zap.String("cluster", s.replica.ClusterID()))
	}
}
