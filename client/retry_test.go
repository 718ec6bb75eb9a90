package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestCallWarnsOnlyWithoutServer checks that a call warns when no server has responded for a
// second, but not because it was queued on a live server for a long time.
func TestCallWarnsOnlyWithoutServer(t *testing.T) {
	type attempt struct {
		lasts, alive time.Duration // alive is when the last liveness probe succeeded; 0 for never
		err          error
	}
	const long = time.Hour
	noLeader := &Error{Code: codes.Unavailable, Reason: "NOT_LEADER", Message: "this node knows no leader"}
	broken := status.Error(codes.Unavailable, "connection reset by peer")
	closing := status.Error(codes.Canceled, "grpc: the client connection is closing") // closed by this client
	for what, test := range map[string]struct {
		warns    bool
		attempts []attempt
	}{
		"a short break after a long wait":           {false, []attempt{{0, 0, noLeader}, {long, long, broken}, {0, 0, broken}}},
		"the leader changes after a long wait":      {false, []attempt{{0, 0, noLeader}, {long, long, noLeader}, {0, 0, noLeader}}},
		"the certificate expires after a long wait": {false, []attempt{{long, long, closing}, {0, 0, broken}}},
		"the server falls silent after a long wait": {true, []attempt{{0, 0, noLeader}, {long, long - time.Second, closing}}},
		"a silent server":                           {true, []attempt{{1200 * time.Millisecond, 0, closing}, {0, 0, broken}}},
		"a server that answers no call":             {true, []attempt{{maxAttempt, maxAttempt, context.DeadlineExceeded}}},
		"members that look for a leader": {true, []attempt{
			{time.Second, time.Second, noLeader}, {time.Second, time.Second, noLeader}, {time.Second, time.Second, noLeader},
		}},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				warned := false
				c := newClient(WithOnWarning(func(Warning) { warned = true }))
				defer c.Close()
				if err := c.conns.open(nil); err != nil {
					t.Fatal(err)
				}
				err := c.conns.retry(t.Context(), 0, func(_ context.Context, conn *connection) error {
					if len(test.attempts) == 0 {
						return nil
					}
					a := test.attempts[0]
					test.attempts = test.attempts[1:]
					time.Sleep(a.alive)
					if a.alive > 0 {
						conn.received.Add(1)
					}
					time.Sleep(a.lasts - a.alive)
					if a.lasts-a.alive >= maxSilence {
						conn.markSilent(conn.received.Load())
					}
					return a.err
				})
				synctest.Wait()
				if err != nil || warned != test.warns {
					t.Errorf("warned %t; %v", warned, err)
				}
			})
		})
	}
}

// TestDroppedConnectionIsForgotten checks that the client keeps no state for a dropped
// connection, because a long-running client makes many.
func TestDroppedConnectionIsForgotten(t *testing.T) {
	c, err := New([]string{"127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	conn, err := c.conns.pick()
	if err != nil {
		t.Fatal(err)
	}
	conn.noStream.Store(true)
	conn.retire()
	if next, err := c.conns.pick(); err != nil || next == conn || next.noStream.Load() {
		t.Errorf("it remembers a closed connection; %v", err)
	}
}
