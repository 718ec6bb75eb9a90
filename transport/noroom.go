package transport

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/proto/wire"
)

// noRoomToWait explains why a call must not wait for a lock, or returns "" if it may. Waiting calls
// get only a share of the HTTP connections, and of one gRPC connection's calls, so that they cannot
// block renewals and releases.
func (c *call) noRoomToWait() string {
	conn := c.conn
	if conn.limited == nil || conn.inMemory { // from a member or the gateway
		return c.header(wire.NoRoomKey)
	}
	streams := int(conn.server.cfg.MaxStreams)
	if limit := streams - streams/100; conn.limited.Calls() > limit {
		return fmt.Sprintf("this connection has reached its limit of %d waiting calls; wait for fewer locks at once, or use several connections", limit)
	}
	return ""
}

// withNoRoom passes the result of noRoomToWait on to the leader.
func withNoRoom(ctx context.Context, why string) context.Context {
	if why == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, wire.NoRoomKey, why)
}

// noRoomError is the error of an Acquire that had no room to wait.
type noRoomError struct {
	why    string
	queued bool // the request is in the queue; otherwise nothing changed
}

func (e *noRoomError) Error() string {
	if e.queued {
		return "retry with the same request ID to keep the queue position: " + e.why
	}
	return e.why
}

// explainNoRoom converts the manager's error for an Acquire that had no room to wait.
func explainNoRoom(ctx context.Context, why string, err error) error {
	if why == "" {
		return err
	}
	queued := errors.Is(err, context.Canceled) && ctx.Err() == nil
	if queued || errors.Is(err, lease.ErrNoRoom) {
		return &noRoomError{why, queued}
	}
	return err
}
