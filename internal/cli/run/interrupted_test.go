//go:build linux || darwin

package run

import (
	"context"
	"os"
	"strconv"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/cmdline"
	"github.com/distlock/distlock/internal/cli/remote"
	"github.com/distlock/distlock/internal/cli/supervise"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestSignalStartsLockDelay checks which commands start their lock-delay at once. The run needs no verb force for that.
func TestSignalStartsLockDelay(t *testing.T) {
	const policy = `
roles: {job: {rules: [{prefix: "", allow: [acquire, read]}]}}
bindings: [{role: job, principals: ["*"]}]
`
	terminated := supervise.Result{Code: 143, Signal: syscall.SIGTERM}
	for name, x := range map[string]struct {
		result                                        supervise.Result
		isRecalled, isShared, isService, underSystemd bool
		atLeast                                       time.Duration
		hasMinHold                                    bool
		wasStopped, wasWarned                         bool
		wantsDelay                                    bool
	}{
		"SIGTERM":                    {result: terminated, wantsDelay: true},
		"SIGSEGV":                    {result: supervise.Result{Code: 139, Signal: syscall.SIGSEGV}, wantsDelay: true},
		"exit 130":                   {result: supervise.Result{Code: 130}, wantsDelay: true},
		"exit 137":                   {result: supervise.Result{Code: 137}, wantsDelay: true},
		"exit 143":                   {result: supervise.Result{Code: 143}, wantsDelay: true},
		"watchdog killed":            {result: supervise.Result{Code: cmdline.ExitLost, WatchdogDied: true}, wantsDelay: true},
		"minimum hold time":          {result: terminated, atLeast: time.Second, hasMinHold: true, wantsDelay: true},
		"hold time that a run keeps": {result: terminated, atLeast: time.Second, wantsDelay: true},
		"exit 129":                   {result: supervise.Result{Code: 129}, wantsDelay: true},
		"exit 159":                   {result: supervise.Result{Code: 159}, wantsDelay: true},
		"exit 1 after a stop":        {result: supervise.Result{Code: 1}, wasStopped: true, wantsDelay: true},
		"exit 1 after a warning":     {result: supervise.Result{Code: 1}, wasStopped: true, wasWarned: true},
		"exit 128":                   {result: supervise.Result{Code: 128}},
		"exit 160":                   {result: supervise.Result{Code: 160}},
		"exit 1":                     {result: supervise.Result{Code: 1}},
		"exit 255":                   {result: supervise.Result{Code: 255}},
		"recalled":                   {result: terminated, isRecalled: true},
		"shared":                     {result: terminated, isShared: true},
		"service":                    {result: terminated, isService: true},
		"under systemd":              {result: terminated, underSystemd: true},
	} {
		t.Run(name, func(t *testing.T) {
			if x.underSystemd {
				t.Setenv("SYSTEMD_EXEC_PID", strconv.Itoa(os.Getpid()))
			}
			synctest.Test(t, func(t *testing.T) {
				f := &freeze{T: t, endpoints: []string{rig.StartWithPolicy(t, policy).Addr().String()}}
				c := f.connect()
				opts := []client.AcquireOption{client.LockDelay(time.Minute)}
				if x.isShared {
					opts = append(opts, client.Shared())
				}
				if x.hasMinHold {
					opts = append(opts, client.AtLeast(time.Minute))
				}
				lock, err := c.Acquire(t.Context(), "job", opts...)
				f.check(err)
				if x.isRecalled {
					f.check(c.Recall(t.Context(), "job", client.RecallRequest{}))
					<-lock.Recalled()
				}
				options := &runOptions{Flags: remote.Flags{Timeout: time.Second}, signalCommandOnly: x.isService, holdAtLeast: x.atLeast}
				options.request.Shared = x.isShared
				r := &runner{runOptions: options, hasMinHold: x.hasMinHold, wasAskedToStop: x.wasStopped, wasWarned: x.wasWarned}
				r.warn = syscall.SIGUSR1
				granted := time.Now()

				err = r.finish(c, lock, x.result, granted)

				if code := cmdline.ExitCode(err); code != x.result.Code {
					t.Errorf("exit code = %d (%v), want %d", code, err, x.result.Code)
				}
				if waited := time.Since(granted); waited < x.atLeast {
					t.Errorf("the run exited after %v, want at least %v", waited, x.atLeast)
				}
				k, err := c.Get(t.Context(), "job")
				f.check(err)
				if k.HolderCount != 0 || (k.DelayRemaining > 0) != x.wantsDelay {
					t.Errorf("lock = %+v, want no holder, and a lock-delay: %t", k, x.wantsDelay)
				}
			})
		})
	}
}

// TestFailedRevocationLeavesLockToExpire checks that a run never falls back to a release, which would skip the delay.
func TestFailedRevocationLeavesLockToExpire(t *testing.T) {
	dropRevocations := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if revocation, isRevocation := req.(*pb.RevokeRequest); isRevocation {
			if !revocation.GetOwn() {
				t.Error("the revocation lacks own, so it would be audited as forced")
			}
			return status.Error(codes.Unavailable, "lost")
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	synctest.Test(t, func(t *testing.T) {
		f := &freeze{T: t, endpoints: []string{rig.Start(t, withBubbleClock).Addr().String()}}
		c := f.connect(client.WithUnary(), client.WithDialOptions(grpc.WithUnaryInterceptor(dropRevocations)))
		lock, err := c.Acquire(t.Context(), "job", client.LockDelay(time.Minute))
		f.check(err)
		r := &runner{runOptions: &runOptions{Flags: remote.Flags{Timeout: time.Second}}}
		if code := cmdline.ExitCode(r.finish(c, lock, supervise.Result{Code: 143}, time.Now())); code != 143 {
			t.Errorf("exit code = %d, want 143", code)
		}
		if !r.settled {
			t.Error("closing the client would release the lock")
		}
		if k, err := c.Get(t.Context(), "job"); err != nil || k.HolderCount != 1 {
			t.Errorf("lock = %+v (%v), want it still held", k, err)
		}
	})
}
