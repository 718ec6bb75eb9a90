package client

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// need is the level that a server must report before the client sends it something. A
// server ignores fields that it does not know: it would report success for something
// else. The zero need is for what an older server refuses, or may ignore.
type need struct {
	level uint32
	what  string
}

// reported is the level for what every server knows that reports one. The first build
// reports none. Later ones say themselves what their cluster's level is too low for.
const reported = 1

// newer lists the requests and fields that servers of the first build lack. A field that a
// later build adds needs the newest level that its server knows, unless it may be ignored.
var newer = map[string]need{
	"AcquireRequest.attempt":       {}, // the server undoes the request when its call ends
	"AcquireRequest.permits":       {reported, "permits"},
	"ReleaseRequest.request_id":    {}, // a late repeat may be told that the hold has ended
	"ReleaseRequest.to_lease_id":   {reported, "hand-overs"},
	"AbandonRequest.request_ids":   {}, // refused without a request_id: see abandonMany
	"AbandonRequest.end_lease":     {}, // the same: see endLease
	"ListRequest.owner":            {reported, "lists by owner"},
	"ListRequest.principal":        {reported, "lists by principal"},
	"KeepAliveRequest.request_ids": {}, // the wait lives as long as its call
	"KeepAliveRequest.recalls":     {}, // there are none
	"SetMetadataRequest":           {reported, "changes of metadata"},
	"RecallRequest":                {reported, "recalls"},
	"HealthRequest":                {}, // UNIMPLEMENTED
	"WhoAmIRequest":                {}, // UNIMPLEMENTED
}

// newest returns what in a request needs a level, as a key of newer; "" for nothing.
func newest(req proto.Message) string {
	switch r := req.(type) {
	case *pb.AcquireRequest:
		if r.GetPermits() > 1 {
			return "AcquireRequest.permits"
		}
	case *pb.ReleaseRequest:
		if r.GetToLeaseId() != 0 {
			return "ReleaseRequest.to_lease_id"
		}
	case *pb.ListRequest:
		if r.GetOwner() != "" {
			return "ListRequest.owner"
		}
		if r.GetPrincipal() != "" {
			return "ListRequest.principal"
		}
	case *pb.SetMetadataRequest:
		return "SetMetadataRequest"
	case *pb.RecallRequest:
		return "RecallRequest"
	}
	return ""
}

// newestIn is newest for an operation.
func newestIn(op *pb.Operation) string {
	switch call := op.GetCall().(type) {
	case *pb.Operation_Acquire:
		return newest(call.Acquire)
	case *pb.Operation_Release:
		return newest(call.Release)
	case *pb.Operation_SetMetadata:
		return newest(call.SetMetadata)
	case *pb.Operation_Recall:
		return newest(call.Recall)
	}
	return ""
}

const levelTooLow = "LEVEL_TOO_LOW"

// serverLevel is the level that the server on a connection reports. A grpc.ClientConn
// connects again by itself, perhaps to another build.
type serverLevel struct {
	connected atomic.Int64  // how often
	turn      chan struct{} // buffered, one: the call that has put something in may use what follows
	asked     int64         // connected, when the server said its level; 0 for never
	level     uint32
}

// counting counts the connections that a grpc.ClientConn makes, and notes that the client
// has made one.
type counting struct {
	credentials.TransportCredentials
	connected *atomic.Int64
	reached   *atomic.Bool
}

// ClientHandshake implements credentials.TransportCredentials.
func (c counting) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c.connected.Add(1)
	c.reached.Store(true)
	return c.TransportCredentials.ClientHandshake(ctx, authority, raw)
}

// Clone implements credentials.TransportCredentials.
func (c counting) Clone() credentials.TransportCredentials {
	return counting{c.TransportCredentials.Clone(), c.connected, c.reached}
}

// checkLevel refuses to send what the server on a connection does not know. It asks the
// server once for each connection.
func (c *connection) checkLevel(ctx context.Context, newest string) error {
	if newest == "" {
		return nil
	}
	s := &c.level
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
	need := newer[newest]
	rises := s.level > 0 && s.level < need.level
	if before := s.connected.Load(); s.asked == 0 || s.asked != before || rises || c.GetState() != connectivity.Ready {
		ctx, cancel := context.WithTimeout(ctx, c.pool.attemptTimeout())
		defer cancel()
		said, err := c.admin().Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return err
		}
		s.asked, s.level = s.connected.Load(), said.GetLevel()
		if s.asked > before+1 { // which of them has answered?
			s.asked = 0
		}
	}
	if s.level >= need.level {
		return nil
	}
	return &Error{
		Reason: levelTooLow, Code: codes.Unavailable, lasting: s.level == 0,
		Message: fmt.Sprintf("%s need a server at level %d, and this one is at level %d: upgrade it", need.what, need.level, s.level),
	}
}
