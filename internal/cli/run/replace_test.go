//go:build linux || darwin

package run

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/cmdline"
	"github.com/distlock/distlock/internal/cli/remote"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestReplacementFailsClosed checks that a run gives up if it cannot see whether a newer one has overtaken it.
func TestReplacementFailsClosed(t *testing.T) {
	const policy = `
roles: {deploy: {rules: [{prefix: "", allow: [acquire, read]}, {prefix: watchable/, allow: [watch]}]}}
bindings: [{role: deploy, principals: ["*"]}]
`
	breakWatches := func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		if method == pb.LockService_Watch_FullMethodName {
			return nil, status.Error(codes.Unimplemented, "no route")
		}
		return open(ctx, desc, cc, method, opts...)
	}
	for name, want := range map[string]string{"job": "allow watch in the policy", "watchable/job": "watching it failed"} {
		synctest.Test(t, func(t *testing.T) {
			s := rig.StartWithPolicy(t, policy)
			c, err := client.New([]string{s.Addr().String()}, client.WithDialOptions(grpc.WithContextDialer(memnet.Dial), grpc.WithStreamInterceptor(breakWatches)))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			r := &runner{runOptions: &runOptions{Flags: remote.Flags{Timeout: time.Second}, names: []string{name}}}
			if _, err := r.requestReplacement(t.Context(), c); err == nil || cmdline.ExitCode(err) != cmdline.ExitFailed || !strings.Contains(err.Error(), want) {
				t.Errorf("replacing %s = %v, want exit code 1 and %q", name, err, want)
			}
			if k, err := c.Get(t.Context(), name); err != nil || k.HolderCount != 0 {
				t.Errorf("lock = %+v (%v), want it free", k, err)
			}
		})
	}
}

// TestIncompleteWatchAfterRecall checks that a process manager does not restart a run that may have been overtaken.
func TestIncompleteWatchAfterRecall(t *testing.T) {
	w := &handoverWatch{changed: make(chan struct{}), events: []client.Event{{Kind: client.EventRecalled}}}
	close(w.changed)
	if err := w.checkOrder(nil); cmdline.ExitCode(err) != cmdline.ExitReplaced {
		t.Errorf("error = %v, want exit code 77", err)
	}
}
