//go:build examples && linux

package web

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/distlock/distlock/client"
)

// crowdSize exceeds the threads and the connections of one instance.
const crowdSize = 24

// mistakeWindow is the time that a service gets to release a lock too early. A slow machine can only hide that mistake.
const mistakeWindow = 300 * time.Millisecond

// finishSlotsOutOfOrder keeps every slot in use in one instance, so the next request must get the slot whose work has ended.
func (d *driver) finishSlotsOutOfOrder() {
	var working []*request
	for round := range 30 {
		if len(working) == slotCount {
			i := round % slotCount
			d.expect(working[i].finish(), http.StatusOK)
			working = slices.Delete(working, i, i+1)
		}
		working = append(working, d.awaitWorking(d.slot(d.instances[0])))
	}
	for _, r := range working {
		d.expect(r.finish(), http.StatusOK)
	}
}

// exhaustPool makes the holders of different locks wait for a database connection.
func (d *driver) exhaustPool() {
	for _, in := range d.instances {
		resume := d.blockBalances()
		var crowd []*request
		for i := range crowdSize {
			crowd = append(crowd, d.deposit(in, strconv.Itoa(i)))
		}
		d.await("more holders than connections", func() bool { return d.blockedWrites() == poolSize && len(d.requestLocks()) > poolSize })
		resume()
		d.expectProgress(crowd)
	}
}

// crowdLocks fills the threads of both instances with waiters for one lock, while more requests wait for a thread.
func (d *driver) crowdLocks() {
	for _, r := range d.routes("crowded") {
		release := d.hold(r)
		var crowd []*request
		for i := range 2 * crowdSize {
			crowd = append(crowd, r.send(d.instances[i%2]))
		}
		d.awaitWaiters(r.lock, 2*threadCount)
		release()
		d.expectProgress(crowd)
	}
}

// failHalfway makes the database reject the second statement of a write.
func (d *driver) failHalfway() {
	_, err := d.db.Exec("ALTER TABLE accounts ADD CHECK (name <> 'rejected')")
	check(d.t, err)
	d.expect(d.deposit(d.instances[0], "rejected"), http.StatusInternalServerError)
}

// outlastWait holds locks for longer than requests wait.
func (d *driver) outlastWait() {
	var waiting []*request
	for _, r := range d.routes("busy") {
		release := d.hold(r)
		defer release()
		waiting = append(waiting, r.send(d.instances[0]))
	}
	for _, r := range waiting {
		d.expect(r, http.StatusServiceUnavailable)
	}
}

// leaveDuringWait disconnects waiters: some well before their grant, and some just as it arrives.
func (d *driver) leaveDuringWait() {
	stream := route{lock: "jobs/streamed", send: func(in *instance) *request { return d.stream(in, "streamed") }}
	for _, r := range append(d.routes("left"), stream) {
		for _, delay := range []time.Duration{mistakeWindow, 0} {
			release := d.hold(r)
			var waiting []*request
			for i := range 6 {
				waiting = append(waiting, r.send(d.instances[i%2]))
			}
			d.awaitWaiters(r.lock, len(waiting))
			for _, waiter := range waiting {
				d.leave(waiter)
			}
			time.Sleep(delay)
			release()
			d.awaitNoRequestLocks()
		}
	}
}

// leaveDuringWrite disconnects between the two statements of a write.
func (d *driver) leaveDuringWrite() {
	resume := d.blockBalances()
	writer := d.deposit(d.instances[0], "left")
	d.await("a half-done write", func() bool { return d.blockedWrites() == 1 })
	next := d.deposit(d.instances[1], "left")
	d.awaitWaiters(writer.lock, 1)
	d.leave(writer)
	time.Sleep(mistakeWindow)
	resume()
	d.expect(next, http.StatusOK)
}

// leaveDuringWork disconnects a request whose work continues, and so still needs its lock.
func (d *driver) leaveDuringWork() {
	holder := d.awaitWorking(d.job(d.instances[0], "left"))
	next := d.queueJob("left")
	d.leave(holder)
	time.Sleep(mistakeWindow)
	holder.finish()
	d.expect(next, http.StatusOK)
}

// leaveDuringStream checks that a stream keeps its lock until its reader leaves.
func (d *driver) leaveDuringStream() {
	stream := d.awaitWorking(d.stream(d.instances[0], "streamed"))
	vacate := d.occupy(stream, "0")
	next := d.queueJob("streamed")
	time.Sleep(mistakeWindow)
	vacate()
	d.leave(stream)
	d.awaitNoRequestLocks()
	d.expect(next, http.StatusOK)
}

// abandonManyStreams leaves streams between other requests. With Python's threaded client, it continues until
// the garbage collector has finalized one on the client's own thread.
func (d *driver) abandonManyStreams() {
	in, abandoned := d.instances[1], 0
	abandon := func() {
		abandoned++
		d.leave(d.awaitWorking(d.stream(in, fmt.Sprint("stream-", abandoned))))
		for range abandoned % 4 {
			d.expect(d.job(in, "between").finish(), http.StatusOK)
		}
	}
	for range 2 * threadCount {
		abandon()
	}
	if d.prefix == threaded {
		d.await("a stream to be finalized on the client's thread", func() bool {
			abandon()
			return string(d.expect(d.post(in, "/finalized"), http.StatusOK).body) != "0"
		})
		d.t.Logf("abandoned %d streams", abandoned)
	}
}

// route sends requests that all need one lock, and whose work ends by itself.
type route struct {
	lock    string
	options []client.AcquireOption // with these, a hold excludes every request
	send    func(*instance) *request
}

func (d *driver) routes(name string) []route {
	allSlots := []client.AcquireOption{client.Limit(slotCount), client.Permits(slotCount)}
	return []route{
		d.depositRoute(name),
		{lock: "jobs/" + name, send: func(in *instance) *request { return d.job(in, name).finish() }},
		{lock: "slots", options: allSlots, send: func(in *instance) *request { return d.slot(in).finish() }},
	}
}

func (d *driver) depositRoute(name string) route {
	return route{lock: "accounts/" + name, send: func(in *instance) *request { return d.deposit(in, name) }}
}

func (d *driver) hold(r route) (release func()) {
	lock, err := d.locks.Acquire(d.t.Context(), r.lock, append(r.options, client.Wait(hangTimeout))...)
	check(d.t, err)
	return func() { check(d.t, lock.Release(d.t.Context())) }
}

func (d *driver) awaitWaiters(lock string, n int) {
	d.t.Helper()
	d.await(fmt.Sprintf("%d waiters for %s", n, lock), func() bool { return d.lockInfo(lock).WaiterCount >= n })
}

// queueJob makes the second instance wait for a held lock, so that an early release causes an overlap.
func (d *driver) queueJob(name string) *request {
	d.t.Helper()
	r := d.job(d.instances[1], name).finish()
	d.awaitWaiters(r.lock, 1)
	return r
}

// expectProgress requires that each request succeeds or times out, and that some succeed.
func (d *driver) expectProgress(crowd []*request) {
	d.t.Helper()
	for _, r := range crowd {
		d.expect(r, http.StatusOK, http.StatusServiceUnavailable)
	}
	if !slices.ContainsFunc(crowd, func(r *request) bool { return r.status == http.StatusOK }) {
		d.t.Fatalf("none of %d requests like %s succeeded", len(crowd), crowd[0].path)
	}
}

// blockBalances stops every write after it has inserted its deposit, and before it stores the balance.
func (d *driver) blockBalances() (resume func()) {
	tx, err := d.db.BeginTx(d.t.Context(), nil)
	check(d.t, err)
	_, err = tx.Exec("SET LOCAL lock_timeout = '1min'; LOCK TABLE accounts IN SHARE MODE")
	check(d.t, err)
	return func() { check(d.t, tx.Rollback()) }
}

// blockedWrites counts the transactions that have inserted a deposit and are blocked.
func (d *driver) blockedWrites() int {
	return d.count(`pg_locks WHERE relation = 'deposits'::regclass AND mode = 'RowExclusiveLock' AND pg_blocking_pids(pid) <> '{}'`)
}
