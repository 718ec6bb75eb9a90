//go:build examples && linux

package web

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"
)

// outlastTTL blocks a pool's worth of writes in the database for longer than their TTL. They must succeed,
// and one more request must give up its wait for a connection.
func (d *driver) outlastTTL() {
	in, resume := d.instances[0], d.blockBalances()
	var slow []*request
	for i := range poolSize {
		slow = append(slow, d.deposit(in, fmt.Sprint("slow", i)))
	}
	d.await("the writes to block", func() bool { return d.blockedWrites() == poolSize })
	outlasted := time.After(depositTTL * 8 / 5)
	d.expect(d.deposit(in, "excess"), http.StatusServiceUnavailable)
	<-outlasted
	resume()
	for _, r := range slow {
		d.expect(r, http.StatusOK)
	}
}

// overload gives one instance more callers than its pool can serve within their wait for a connection. No lock is contended.
// Once the first callers have been refused, it must still complete half of what the pool allows.
func (d *driver) overload() {
	const (
		transaction = 800 * time.Millisecond // long, so that a busy machine matters little
		callers     = 12 * poolSize
		window      = 6 * time.Second
		possible    = int64(poolSize * window / transaction)
	)
	_, err := d.db.Exec(fmt.Sprintf(`
		CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(%v); RETURN NEW; END';
		CREATE TRIGGER slow BEFORE INSERT ON deposits FOR EACH ROW EXECUTE FUNCTION slow()`, transaction.Seconds()))
	check(d.t, err)

	var flows []*traffic
	for group := range slices.Chunk(make([]route, callers), poolSize) { // not all at once, because their timeouts would then leave gaps
		for i := range group {
			group[i] = d.depositRoute("overload" + strconv.Itoa(len(flows)*poolSize+i))
		}
		flows = append(flows, d.startTraffic(d.instances[0], group))
		defer flows[len(flows)-1].stop()
		time.Sleep(maxWait * poolSize / callers)
	}
	successes := func() (n int64) {
		for _, flow := range flows {
			n += flow.successes.Load()
		}
		return n
	}
	time.Sleep(maxWait)
	before := successes()
	time.Sleep(window)
	completed := successes() - before
	d.t.Logf("under overload, %d of %d possible requests succeeded", completed, possible)
	if completed < possible/2 {
		d.t.Errorf("want at least %d", possible/2)
	}
	_, err = d.db.Exec("DROP TRIGGER slow ON deposits")
	check(d.t, err)
}
