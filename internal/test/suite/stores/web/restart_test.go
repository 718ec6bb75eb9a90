//go:build examples && linux

package web

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// restartUnderTraffic sends SIGTERM to an instance that has a waiter, a holder, and a holder whose caller has left.
// All three must finish under their locks.
func (d *driver) restartUnderTraffic() {
	old, other := d.instances[0], d.instances[1]
	d.checkLongHold(old)
	restarted := d.startTraffic(old, d.routes("traffic"))
	steady := d.startTraffic(other, d.routes("traffic"))
	defer restarted.stop()
	defer steady.stop()
	d.awaitSuccesses(restarted)
	d.awaitSuccesses(steady)

	holder, orphan := d.awaitWorking(d.job(old, "drained")), d.awaitWorking(d.job(old, "orphaned"))
	d.leave(orphan)
	afterHolder, afterOrphan := d.queueJob("drained"), d.queueJob("orphaned")
	waiter := d.job(old, "drained").finish()
	d.awaitWaiters(waiter.lock, 2)

	restarted.mayBeDown.Store(true)
	check(d.t, old.cmd.Process.Signal(syscall.SIGTERM))
	d.await("the instance to stop listening", func() bool { return !old.isListening() })
	time.Sleep(mistakeWindow)
	d.expect(holder.finish(), http.StatusOK)
	d.expectProgress([]*request{afterHolder, waiter})
	time.Sleep(mistakeWindow)
	orphan.finish()
	d.expect(afterOrphan, http.StatusOK, http.StatusServiceUnavailable)
	d.await("the instance to exit", func() bool { return isClosed(old.exited) })
	d.await("the release of its long hold", func() bool { return d.lockInfo(old.longLock()).HolderCount == 0 })

	d.instances[0] = d.start(old.port)
	d.awaitReady(d.instances[0])
	d.awaitSuccesses(restarted)
	d.awaitSuccesses(steady)
}

// traffic is a steady flow of requests to one port.
type traffic struct {
	successes atomic.Int64
	mayBeDown atomic.Bool // allows requests to get no answer
	stop      func()
}

// startTraffic starts one caller for each route.
func (d *driver) startTraffic(in *instance, routes []route) *traffic {
	ctx, cancel := context.WithCancel(d.t.Context())
	var callers sync.WaitGroup
	flow := &traffic{stop: func() {
		cancel()
		callers.Wait()
	}}
	for _, route := range routes {
		callers.Go(func() {
			for ctx.Err() == nil {
				r := route.send(in)
				<-r.done
				switch {
				case r.status == http.StatusOK:
					flow.successes.Add(1)
				case r.status == http.StatusServiceUnavailable:
				case r.status == 0 && flow.mayBeDown.Load():
				default:
					d.t.Errorf("%s: status %d, want 200 or 503; error %v, body %q", r.path, r.status, r.err, r.body)
				}
				time.Sleep(20 * time.Millisecond) // leaves CPU time for the instance that starts
			}
		})
	}
	return flow
}

func (d *driver) awaitSuccesses(flow *traffic) {
	d.t.Helper()
	want := flow.successes.Load() + 30
	d.await("the traffic to succeed", func() bool { return flow.successes.Load() >= want })
}
