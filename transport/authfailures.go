package transport

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/internal/server/auth"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// authenticateNew authenticates a call that has just arrived, and counts a failure. Credentials that expire during
// a call or connection do not count, because healthy clients then reconnect with new ones. A JWT that the
// server has not seen before waits for a turn.
func (g *gate) authenticateNew(ctx context.Context, call *call) (caller, error) {
	if token, _ := bearerToken(call.headers["authorization"]); g.Authenticator.IsCostly(token) {
		take := g.signatures.Take
		if call.conn.isAdmitted.Load() { // such as a holder whose token was replaced
			take = g.signatures.TakeFurther
		}
		endTurn, err := take(ctx)
		if err != nil {
			return caller{gate: g, call: call}, err
		}
		defer endTurn()
	}
	c, err := g.authenticate(call)
	rejected, ok := errors.AsType[*auth.AuthError](err)
	if ok && rejected.Reason != auth.CertificateExpired && rejected.Reason != auth.IssuerUnavailable { // the latter is the server's failure
		g.failures.Add(auth.Failure{At: time.Now(), Reason: rejected.Reason, From: c.from()})
	}
	return c, err
}

func (g *gate) sustainedFailures() (list []*pb.AuthFailures) {
	for _, s := range g.failures.Sustained(time.Now()) {
		list = append(list, &pb.AuthFailures{
			Reason: s.Last.Reason, Count: s.Count, Since: timestamppb.New(s.Since), LastAt: timestamppb.New(s.Last.At), LastFrom: s.Last.From,
		})
	}
	return list
}
