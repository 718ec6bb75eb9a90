//go:build linux || darwin

package run

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/supervise"
	"github.com/distlock/distlock/internal/test/kit/rig"
)

// TestRunIsReplacedOnlyBySuccessor checks when a recalled run exits with 77.
func TestRunIsReplacedOnlyBySuccessor(t *testing.T) {
	for name, x := range map[string]struct {
		result                                      supervise.Result
		mayFinish                                   bool // the recall's signal is SIGCONT
		isCanceled, isRetried, isBroken, cannotRead bool
		want                                        bool
	}{
		"stopped":                    {want: true},
		"allowed to finish":          {mayFinish: true},
		"terminated at the deadline": {mayFinish: true, result: supervise.Result{Asked: true}, want: true},
		"killed at the deadline":     {mayFinish: true, result: supervise.Result{Killed: true}, want: true},
		"successor canceled":         {isCanceled: true},
		"successor retried":          {isCanceled: true, isRetried: true, want: true},
		"lock no longer held":        {isCanceled: true, isBroken: true, want: true},
		"lock unreadable":            {isCanceled: true, cannotRead: true, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &freeze{T: t, endpoints: []string{rig.Start(t, withBubbleClock).Addr().String()}}
				old := f.connect(client.WithOwner("v1"))
				newer := f.connect(client.WithOwner("v2"))
				lock, err := old.Acquire(t.Context(), "prod")
				f.check(err)
				replace := func(ctx context.Context) {
					_, _ = newer.Acquire(ctx, "prod", client.Replace(client.RecallRequest{Within: time.Hour}))
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				go replace(ctx)
				<-lock.Recalled()
				go func() { _, _ = newer.Acquire(t.Context(), "prod") }() // an ordinary waiter is no successor
				if x.isCanceled {
					cancel()
				}
				synctest.Wait()
				if x.isRetried {
					go replace(t.Context())
				}
				if x.isBroken {
					f.check(newer.Admin().RevokeLease(t.Context(), lock.LeaseID(), client.RevokeRequest{}))
				}
				synctest.Wait()
				r := &runner{runOptions: &runOptions{replace: time.Minute}, wasAskedToStop: !x.mayFinish}
				if x.cannotRead {
					old.Close()
				}
				if got := r.isReplaced(old, lock, x.result); got != x.want {
					t.Errorf("isReplaced = %t, want %t", got, x.want)
				}
			})
		})
	}
}
