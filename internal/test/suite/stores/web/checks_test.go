//go:build examples && linux

package web

import (
	"net/http"
	"strings"
	"time"

	"github.com/distlock/distlock/client"
)

// serveWork is the work of a request. The service must hold the request's lock for this whole call.
func (d *driver) serveWork(_ http.ResponseWriter, call *http.Request) {
	found, _ := d.requests.Load(call.PathValue("id"))
	r := found.(*request)
	vacate := d.occupy(r, call.PathValue("slot"))
	defer vacate()
	close(r.working)
	select {
	case <-r.finished:
		time.Sleep(2 * time.Millisecond) // lets even the shortest work overlap
	case <-d.t.Context().Done():
	}
}

// occupy records that a request is using a slot of its lock, and reports an overlap. An exclusive lock has only slot 0.
func (d *driver) occupy(r *request, slot string) (vacate func()) {
	key := "slot " + slot + " of " + r.lock
	other, isInUse := d.occupants.LoadOrStore(key, r)
	if isInUse {
		d.t.Errorf("%s overlaps %s in %s", r.path, other.(*request).path, key)
	}
	return func() { d.occupants.CompareAndDelete(key, r) }
}

// reportLostHolds reports every hold of a live instance that the server had to end.
// Otherwise a TTL or a maximum hold time would hide a leak.
func (d *driver) reportLostHolds() {
	for event, err := range d.locks.Watch(d.t.Context(), "", 0) {
		switch {
		case d.t.Context().Err() != nil:
			return
		case err != nil:
			d.t.Errorf("the watch failed: %v", err)
		case event.Kind != client.EventEnded:
		case d.wasKilled(event.Owner):
		case event.Cause != client.CauseReleased && event.Cause != client.CauseRevoked: // a client may revoke its own lease
			d.t.Errorf("the hold of %s ended as %s, want a release", event.Name, event.Cause)
		}
	}
}

// requestLocks lists the locks with holders or waiters, except the long holds.
func (d *driver) requestLocks() (names []string) {
	for lock, err := range d.locks.List(d.t.Context(), "") {
		check(d.t, err)
		if !strings.HasPrefix(lock.Name, "long/") {
			names = append(names, lock.Name)
		}
	}
	return names
}

func (d *driver) awaitNoRequestLocks() {
	d.t.Helper()
	d.await("all requests to release their locks", func() bool {
		d.collectStreams()
		return len(d.requestLocks()) == 0
	})
}

// collectStreams runs Python's garbage collector, because nothing else closes an abandoned threaded generator.
func (d *driver) collectStreams() {
	if d.prefix == threaded {
		for _, in := range d.instances {
			d.expect(d.post(in, "/collect"), http.StatusOK)
		}
	}
}

func (d *driver) lockInfo(name string) client.LockInfo {
	info, err := d.locks.Get(d.t.Context(), name)
	check(d.t, err)
	return info
}

// checkLongHold checks that both the server and the instance consider the long hold intact.
func (d *driver) checkLongHold(in *instance) {
	d.t.Helper()
	if got := d.lockInfo(in.longLock()).HolderCount; got != 1 {
		d.t.Errorf("%s has %d holders, want 1", in.longLock(), got)
	}
	d.expect(d.post(in, "/"+in.longLock()), http.StatusOK)
}

// checkDeposits compares the database with the answers. A deposit without an answer may be stored, but only as a whole.
func (d *driver) checkDeposits() {
	var acknowledged, refused []string
	for _, value := range d.requests.Range {
		r := value.(*request)
		<-r.done
		switch {
		case !strings.HasPrefix(r.lock, "accounts/"):
		case r.status == http.StatusOK:
			acknowledged = append(acknowledged, r.id)
		case r.status != 0:
			refused = append(refused, r.id)
		}
	}
	const stored = "deposits WHERE id = ANY($1)"
	if got := d.count(stored, acknowledged); got != len(acknowledged) {
		d.t.Errorf("%d of %d acknowledged deposits are stored, want all", got, len(acknowledged))
	}
	if got := d.count(stored, refused); got != 0 {
		d.t.Errorf("%d of %d refused deposits are stored, want none", got, len(refused))
	}
	const unbalanced = `accounts FULL JOIN (SELECT account AS name, count(*) AS total FROM deposits GROUP BY account) totals USING (name)
		WHERE coalesce(balance, 0) <> coalesce(total, 0)`
	if got := d.count(unbalanced); got != 0 {
		d.t.Errorf("%d balances differ from the number of their deposits, want none", got)
	}
	d.t.Logf("%d requests; %d deposits were acknowledged and %d refused", d.lastID.Load(), len(acknowledged), len(refused))
}

func (d *driver) count(from string, args ...any) (n int) {
	check(d.t, d.db.QueryRow("SELECT count(*) FROM "+from, args...).Scan(&n))
	return n
}
