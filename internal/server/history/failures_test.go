package history

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// run holds a lock once. how is ok, fail, lose (a failure that reports a loss), release (without an outcome), break or hold.
func (r *rig) run(name, how string) {
	r.Helper()
	c := r.request(how, name)
	hold := r.apply(c).Results[0].Hold
	switch how {
	case "ok", "fail":
		r.apply(&machine.Release{Caller: c.Caller, Name: name, Token: hold.Token, Outcome: &machine.WorkOutcome{Succeeded: how == "ok"}})
	case "lose":
		r.apply(&machine.Release{Caller: c.Caller, Name: name, Token: hold.Token, Outcome: &machine.WorkOutcome{Detail: "lost: overdue"}})
	case "release":
		r.apply(&machine.Release{Caller: c.Caller, Name: name, Token: hold.Token})
	case "break":
		r.apply(&machine.ForceRelease{Caller: c.Caller, Name: name})
	}
}

// checkFiltered compares the name and owner of each selected entry.
func (r *rig) checkFiltered(when string, q Query, want string) {
	r.Helper()
	var got []string
	for _, e := range r.query(q).Entries {
		got = append(got, e.Name+"="+e.Owner)
	}
	if strings.Join(got, " ") != want {
		r.Errorf("%s: entries = %.300q, want %q", when, strings.Join(got, " "), want)
	}
}

// forgetFailures leaves the file as a release without the failures bucket would.
func (r *rig) forgetFailures(change func(*txn) error) {
	r.Helper()
	r.Close(r.Context())
	f := file{cfg: r.cfg}
	if err := f.open(); err != nil {
		r.Fatal(err)
	}
	err := f.update(func(t *txn) error {
		t.HasFailures = false
		return change(t)
	})
	f.close()
	if err != nil {
		r.Fatal(err)
	}
	r.start()
}

func TestFailedLocks(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		// Each lock is named after its runs.
		for _, name := range []string{
			"ok", "release", "hold", "fail", "ok,fail", "fail,ok", "fail,release", "fail,hold", "fail,break,release",
			"break", "break,ok", "break,release", "break,hold", "break,fail",
		} {
			for how := range strings.SplitSeq(name, ",") {
				r.run(name, how)
			}
		}
		r.run("outbox/workers/1/3-0000000a", "break")
		const want = "break=break break,fail=fail fail=fail fail,break,release=break fail,hold=fail fail,release=fail ok,fail=fail"
		all := Query{Filter: Failed, Limit: 2}
		r.checkFiltered("at first", all, want)
		r.checkFiltered("by prefix", Query{Filter: Failed, Prefix: "break"}, "break=break break,fail=fail")
		r.checkFiltered("by name", Query{Filter: Failed, Name: "fail"}, "fail=fail")
		r.checkFiltered("since later", Query{Filter: Failed, Since: now() + 1}, "")
		r.restart()
		r.checkFiltered("after a restart", all, want)
		r.forgetFailures(func(t *txn) error { return t.tx.DeleteBucket(failuresBucket) })
		r.checkFiltered("after an upgrade", all, want)
		r.forgetFailures(func(t *txn) error {
			key := appendKey(nil, "ok")
			return t.failures.Put(key, encode(key, (&failure{Entry: Entry{End: now()}}).code))
		})
		r.checkFiltered("after a rollback and another upgrade", all, want)
	})
}

func TestNextGrantEndsAReportedLoss(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		for _, name := range []string{"lose", "lose,release", "lose,hold", "fail,lose,release"} {
			for how := range strings.SplitSeq(name, ",") {
				r.run(name, how)
			}
		}
		const want = "fail,lose,release=lose lose=lose"
		r.checkFiltered("at first", Query{Filter: Failed}, want)
		r.restart()
		r.checkFiltered("after a restart", Query{Filter: Failed}, want)
	})
}

func TestFailuresExpire(t *testing.T) {
	withRig(t, func(c *Config) { c.MaxAge = time.Hour }, func(r *rig) {
		r.run("job", "fail")
		r.pass(time.Hour + 2*trimInterval)
		r.cfg.MaxAge = 24 * time.Hour // it would be listed if it were still in the file
		r.restart()
		r.checkFiltered("after the age limit", Query{Filter: Failed}, "")
	})
}

// TestFailureOutlastsBusyService fills the smallest file with the failures of many other locks.
func TestFailureOutlastsBusyService(t *testing.T) {
	withRig(t, func(c *Config) { c.MaxBytes = MinBytes }, func(r *rig) {
		r.run("jobs/nightly", "fail")
		failedAt := now()
		for i := range 500 {
			r.run(fmt.Sprint("orders/", i), "fail")
			r.pass(time.Millisecond)
		}
		page := r.query(Query{Filter: Failed})
		if len(page.Entries) > 200 || page.Since <= failedAt {
			r.Errorf("%d failures, complete since %d; want at most 200, and a start after %d", len(page.Entries), page.Since, failedAt)
		}
		r.churn(8_000, 100*time.Millisecond, func(i int) string { return fmt.Sprint("orders/", i) })
		if tokens := r.tokens("jobs/nightly"); len(tokens) > 0 {
			r.Fatalf("the job's entries %v were not dropped", tokens)
		}
		r.checkFiltered("failed", Query{Filter: Failed, Prefix: "jobs/"}, "jobs/nightly=fail")
		r.checkFiltered("latest", Query{Filter: Latest, Name: "jobs/nightly"}, "jobs/nightly=fail")
	})
}

// TestShrinkKeepsJob lets a job fail before a service does so many times, under names that begin alike.
func TestShrinkKeepsJob(t *testing.T) {
	for _, c := range []struct {
		job, principal string
		service        func(i int) string
	}{
		{"prod/jobs/report", "shop", func(i int) string { return fmt.Sprint("prod/orders/", i) }},
		{"jobs/db2", "ops", func(i int) string { return fmt.Sprint("jobs/", i) }},
		{"jobs/report", "shop", func(i int) string { return "tiles" + strings.Join(strings.Split(fmt.Sprintf(":%03d", i), ""), "/") }}, // never folded
	} {
		l := &failureList{byName: make(map[string]*failure), changed: make(map[string]struct{}), maxBytes: 100 * entryBytes}
		l.failed(Entry{Name: c.job, Holder: Holder{Principal: c.principal}})
		for i := range 500 {
			l.failed(Entry{Name: c.service(i), Holder: Holder{Principal: "shop"}, End: int64(i + 1)})
		}
		if l.bytes > overfill*l.maxBytes {
			t.Errorf("the list has %d bytes before a write, want at most %d", l.bytes, overfill*l.maxBytes)
		}
		l.shrink() // as a write does
		if l.byName[c.job] == nil || len(l.byName) > 100 {
			t.Errorf("%s = %v among %d failures, want it among at most 100", c.job, l.byName[c.job], len(l.byName))
		}
	}
}

func TestShrinkKeepsJobAmongManyPrincipals(t *testing.T) {
	l := &failureList{byName: make(map[string]*failure), changed: make(map[string]struct{}), maxBytes: 100 * entryBytes}
	l.failed(Entry{Name: "prod/jobs/report", Holder: Holder{Principal: "ops"}})
	for i := range 500 {
		l.failed(Entry{Name: fmt.Sprint("prod/orders/", i), Holder: Holder{Principal: fmt.Sprint("pod-", i)}, End: int64(i + 1)})
	}
	if l.byName["prod/jobs/report"] == nil {
		t.Error("the job was dropped for a service whose every pod has its own principal")
	}
}

func TestFailuresFitLoweredLimit(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		for i := range 1500 {
			r.run(fmt.Sprint(strings.Repeat("n", 500), i), "fail")
		}
		r.pass(flushInterval)
		r.snapshot, r.cfg.MaxBytes = len(r.log), MinBytes
		r.restart()
		r.pass(2 * trimInterval)
		if size := r.fileSize(); size > MinBytes || !r.Status().Recording {
			r.Errorf("the file has %d bytes, and the status is %+v; want at most %d, and recording", size, r.Status(), MinBytes)
		}
	})
}

func TestCountedSuccessEndsFailure(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.churn(int(burst/perHold)+100, 0, func(int) string { return "busy" })
		r.run("busy", "fail")
		r.run("busy", "ok")
		r.pass(flushInterval)
		r.checkFiltered("at a high rate", Query{Filter: Failed}, "")
	})
}

func TestLatestKeepsExclusiveHoldBehindSharedOnes(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.run("job", "release")
		for _, owner := range []string{"reader1", "reader2"} {
			r.pass(time.Minute)
			c := r.request(owner, "job")
			c.Mode = machine.Shared
			hold := r.apply(c).Results[0].Hold
			r.apply(&machine.Release{Caller: c.Caller, Name: "job", Token: hold.Token, Outcome: &machine.WorkOutcome{Succeeded: true}})
			r.checkFiltered("after "+owner, Query{Filter: Latest, Name: "job"}, "job=release job="+owner)
		}
	})
}

func TestLatestHolds(t *testing.T) {
	withRig(t, func(c *Config) { c.MaxAge = time.Hour }, func(r *rig) {
		for _, step := range []struct{ how, want string }{
			{"release", "job=release"}, {"ok", "job=ok"}, {"fail", "job=ok job=fail"}, {"fail", "job=ok job=fail"},
			{"release", "job=ok job=fail job=release"}, {"ok", "job=ok"}, {"break", "job=ok job=break"}, {"hold", "job=ok job=break"},
		} {
			r.pass(time.Minute) // every second run starts a segment
			r.run("job", step.how)
			r.run("job2", "ok")
			r.checkFiltered("after "+step.how, Query{Filter: Latest, Name: "job"}, step.want)
		}
	})
}
