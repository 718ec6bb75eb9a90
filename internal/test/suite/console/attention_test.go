package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
)

// runJob holds a lock once, while another host skips it, and reports an outcome.
func (n *node) runJob(name, owner string, succeeds bool) {
	n.t.Helper()
	token := n.hold(name, owner)
	n.try("locks/acquire", object{"names": []string{name}, "ttl": "1h", "owner": "app-3:1408"})
	outcome := object{"succeeded": succeeds, "detail": map[bool]string{true: "exit 0", false: "exit 9"}[succeeds]}
	n.call("locks/release", object{"name": name, "token": token, "outcome": outcome}, "")
}

// declineCards fails the work under many numbered locks.
func (n *node) declineCards(prefix string, count int) {
	n.t.Helper()
	for i := range count {
		name := fmt.Sprint(prefix, 1000+i)
		n.call("locks/release", object{"name": name, "token": n.hold(name, "shop-1:80"), "outcome": object{"detail": "CardDeclined"}}, "")
	}
}

func expectationsFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "expectations.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// waitForRecording waits until the server records the runs of jobs/backup, which must have an expectation.
func (n *node) waitForRecording() {
	n.t.Helper()
	eventually(n.t, "a success is recorded", func() bool {
		n.runJob("jobs/backup", "db-1:5120", true)
		var response json.RawMessage
		n.read("locks/expectations", "", &response)
		return bytes.Contains(response, []byte("it last succeeded"))
	})
}

const (
	heading      = ".attention h2"
	unmetNames   = ".attention .unmet a"
	failureNames = ".failures .name"
	calm         = "All checks pass"
)

// TestOverviewWithoutExpectations checks that only what is wrong by any definition needs attention.
func TestOverviewWithoutExpectations(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	n.runJob("jobs/healthy", "app-1:1", true)
	n.hold("leader", "web-1:1")
	n.enqueue(object{"names": []string{"leader"}, "owner": "standby:1"})
	n.runJob("jobs/report", "app-1:2", true)
	n.runJob("jobs/report", "app-1:3", false)
	n.hold("jobs/lost", "app-2:1")
	n.call("locks/force-release", object{"name": "jobs/lost", "by": "maria"}, "")
	n.declineCards("jobs/", 25)
	p := openPage(t, n, "")
	p.waitForAll(failureNames, "jobs/* (25 locks),jobs/lost,jobs/report")
	p.waitForAll(heading, calm)
	for _, text := range []string{"Jobs, elections and services are not checked", "lost: broken by maria", "failed: exit 9", "the latest failed: CardDeclined"} {
		p.waitForText(text)
	}
	const red = `(red => [...document.querySelectorAll('main *')].filter(e => getComputedStyle(e).color === red).length)('rgb(179, 38, 30)')`
	p.waitFor(red + " === 0")
	p.do(click(".failures .name button"))
	p.waitForAll(".failures ul > :first-child > a", "jobs/1024")
	p.waitForText("And 5 more, which distlock lock history jobs/ --failed -o wide lists.")

	n.hold("outbox/workers/1/2-0000000a", "worker:1")
	n.call("locks/acquire", object{"names": []string{"outbox/items/a"}, "ttl": "1h", "metadata": object{"distlock.failing": "TimeoutError"}}, "")
	for range 3 {
		n.call("locks/acquire", object{"names": []string{"crashes"}, "ttl": "500ms", "waitForever": true}, "")
	}
	p.waitForAll(unmetNames, "outbox,crashes")
	p.waitForAll(heading, "Needs attention (2)")
	p.waitForText("1 item failing: TimeoutError")
	p.waitFor(red + " > 0")

	n.call("locks/force-release", object{"name": "outbox/items/a"}, "")
	n.hold("outbox/items/a", "worker:1")
	n.hold("outbox/items/b", "worker:1")
	p.waitForAll(unmetNames, "crashes")
	p.waitForAll(failureNames, "jobs/* (25 locks),jobs/lost,jobs/report")
	p.do(click(".failures li:last-child .name a"))
	p.waitForAll("h1", "jobs/report")
	p.waitFor("document.querySelector('.outcomes .bad').textContent.includes('failed: exit 9')")
	p.waitFor("document.querySelector('.outcomes > :last-child').textContent.includes('by app-1:2')")
	p.waitForAll(".owner", "app-1")
}

// TestOverviewShowsVerdicts follows a row from unmet to met, and copies the lines of the other failures into the file, which hides none.
func TestOverviewShowsVerdicts(t *testing.T) {
	const entries = "- {lock: jobs/backup, succeeds-every: 26h}\n- {lock: scheduler, vacant-at-most: 1s}\n- {prefix: shop/, refused-at-most: 5%}\n"
	file := expectationsFile(t, entries)
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data"), "--expectations", file).ready()
	n.waitForRecording()
	n.runJob("jobs/backup", "db-1:1", false)
	n.declineCards("shop/", 11)
	n.declineCards("shop/carts/", 11)
	n.runJob("shop/report", "app-1:1", false)
	p := openPage(t, n, "")
	p.waitForAll(".verdicts td.name", "scheduler,jobs/backup,shop/*")
	p.waitForAll(".verdicts td.status", "unmet,met,met")
	p.waitForAll(".unmet .rules", "vacant at most 1s")
	p.waitForText("nobody has held it exclusively for")
	p.waitForAll(failureNames, "shop/report,shop/carts/* (11 locks),shop/* (11 locks),jobs/backup")

	n.hold("scheduler", "web-1:1")
	p.waitForText("All 3 expectations are met")
	p.waitFor("document.querySelector('.expected tbody > :first-child .success time')")

	odd := []string{"true", "0x1F", "~", " a  b ", "a: b # c", `"\n'`, "a\n- b", "}, {", "\u2028\u0085\x7f\ufeff\U000e0001\U0001f600", "\u201cx\u201d"}
	listed := 1
	for _, name := range odd {
		if hold, ok := n.try("locks/acquire", object{"names": []string{name}, "ttl": "1h"})["hold"].(object); ok { // only legacy data can have the others
			n.call("locks/release", object{"name": name, "token": hold["token"], "outcome": object{}}, "")
			listed++
		}
	}
	p.waitFor(fmt.Sprintf("document.querySelectorAll('.entry-line').length === %d", listed))
	lines := get(p, chromedp.Evaluate[string](`[...document.querySelectorAll('.entry-line code')].map(e => e.innerText).join('\n')`))
	if err := os.WriteFile(file, []byte(entries+lines), 0o600); err != nil {
		t.Fatal(err)
	}
	n.reload()
	p.waitForText(fmt.Sprintf("All %d expectations are met", 3+listed))
	p.waitFor(fmt.Sprintf("!document.querySelector('.entry-line') && document.querySelectorAll(%q).length === %d", failureNames, 3+listed))
}

// fakeVerdicts opens the overview behind a proxy. respond sets the proxy's response to requests for the verdicts.
func fakeVerdicts(t *testing.T, verdicts []object) (p *page, respond func(status int, verdicts []object)) {
	var response atomic.Value
	respond = func(status int, verdicts []object) {
		response.Store(func(w http.ResponseWriter) {
			w.WriteHeader(status)
			json.NewEncoder(w).Encode(object{"verdicts": verdicts, "message": http.StatusText(status)})
		})
	}
	respond(http.StatusOK, verdicts)
	handle := func(w http.ResponseWriter, _ *http.Request) { response.Load().(func(http.ResponseWriter))(w) }
	return openPage(t, serve(t).ready().intercept(map[string]http.HandlerFunc{"/v1/locks/expectations": handle}), ""), respond
}

func verdict(kind, name string, isMet bool) object {
	return object{"kind": kind, "name": name, "rules": "succeeds every 26h", "met": isMet, "reason": name + " has a reason"}
}

// TestOverviewIsCalmOnlyAfterChecking renders the table once for each thing that can keep the page from checking.
func TestOverviewIsCalmOnlyAfterChecking(t *testing.T) {
	met := []object{verdict("lock", "job", true)}
	p, respond := fakeVerdicts(t, met)
	const unknown = "Health is unknown"
	const script = `Promise.all([import('./console/attention.js'), import('./console/api.js')]).then(([{attention, metExpectations}, {Failure}]) => {
		const failure = status => new Failure({message: 'HTTP ' + status}, status);
		const app = {pulse: {status: {leader: 'n1'}}, may: () => true};
		const verdicts = {value: [{kind: 'lock', name: 'job', rules: '', declared: true, met: true}], fetchedAt: Date.now()};
		%s;
		const sections = [attention, metExpectations].flatMap(part => part(app, verdicts)() || []);
		return sections.flatMap(e => [...e.querySelectorAll('header :is(h2, p), td.status')]).map(e => e.textContent).join('|');
	})`
	for change, want := range map[string]string{
		"":                                "^" + calm + `\|The one expectation is met\.\|met$`,
		"app.may = () => false":           "^" + calm + ".*only the locks that you may read",
		"verdicts.failure = failure(403)": "^" + unknown + ".*HTTP 403.*unknown$",
		"app.pulse.status.leader = ''":    "^" + unknown + `\|unknown$`,
		"verdicts.fetchedAt -= 60000":     `^Checking\|unknown$`,
		"verdicts.value[0].met = false; verdicts.failure = failure(503)": "^Needs attention.*may be out of date.*unmet$",
	} {
		if got := get(p, chromedp.Evaluate[string](fmt.Sprintf(script, change), chromedp.EvalAwaitPromise)); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("after %q, the table says %q, want %q", change, got, want)
		}
	}
	p.waitForAll(heading, calm)
	respond(http.StatusServiceUnavailable, nil)
	p.waitForAll(heading, unknown)
	respond(http.StatusOK, met)
	p.waitForAll(heading, calm)
}

// TestFailuresInOneMillisecond checks the order of holds whose ends a JavaScript date cannot tell apart.
func TestFailuresInOneMillisecond(t *testing.T) {
	const script = `import('./console/failures.js').then(({otherFailures}) => {
		const endedAt = '2026-01-01T00:00:00.001Z', hold = (name, token) => ({name, token, grantedAt: endedAt, endedAt, cause: 'released', outcome: {}});
		const failed = {value: {entries: [hold('a', '9'), hold('b', '10')], since: endedAt, gaps: []}};
		return [...otherFailures(failed, {value: []}, () => {})().querySelectorAll('.name')].map(e => e.textContent).join();
	})`
	if got := get(openPage(t, serve(t).ready(), "#/cluster"), chromedp.Evaluate[string](script, chromedp.EvalAwaitPromise)); got != "b,a" {
		t.Errorf("rows = %s, want b,a", got)
	}
}

// TestSlowPollIsRepeated checks that one slow response, as during a failover, does not delay the next check by minutes.
func TestSlowPollIsRepeated(t *testing.T) {
	const script = `import('./console/poll.js').then(async ({Poll}) => {
		let now = 0, calls = 0;
		performance.now = () => now;
		const poll = new Poll(async () => [calls++, now += 9000], 2000, () => {}, 5000);
		await poll.tick();
		await poll.tick();
		return calls;
	})`
	if calls := get(openPage(t, serve(t).ready(), "#/cluster"), chromedp.Evaluate[int](script, chromedp.EvalAwaitPromise)); calls != 2 {
		t.Errorf("calls = %d, want 2", calls)
	}
}

// TestOverviewWithManyVerdicts shows the largest file on a phone.
func TestOverviewWithManyVerdicts(t *testing.T) {
	verdicts := []object{verdict("member", "n2", false), verdict("lock", strings.Repeat("long", 100)+"\u202e<b>", false)}
	for i := range 999 {
		verdicts = append(verdicts, verdict("lock", fmt.Sprint("jobs/", i), true))
	}
	p, _ := fakeVerdicts(t, verdicts)
	p.size(360, 800)
	const rows = "document.querySelectorAll('.expected tbody tr').length"
	p.waitForAll(heading, "Needs attention (2)")
	p.waitFor(rows + " === 20 && document.documentElement.scrollWidth <= 360")
	p.waitForAll(".unmet:first-child a[href='#/cluster']", "member n2")
	p.waitForText(`long\u202e<b> has a reason`)
	p.do(click(".expected .actions button"))
	p.waitFor(rows + " === 999")
	p.do(chromedp.SendKeys(".expected input", "/998"))
	p.waitForAll(".expected td.name", "jobs/998")
	p.waitForAll(heading, "Needs attention (2)")
}

// TestFold runs the cases of internal/fold.
func TestFold(t *testing.T) {
	cases, err := os.ReadFile("../../../fold/testdata/cases.json")
	if err != nil {
		t.Fatal(err)
	}
	const script = `import('./console/fold.js').then(({fold}) => %s.flatMap(({name, locks, want}) => {
		const fill = (text, i) => text.replace('#', i).replace('@', String.fromCharCode(97 + i));
		const holds = locks.flatMap(([name, principal, length]) => Array.from({length}, (_, i) => ({name: fill(name, i), principal: fill(principal, i)})));
		const got = fold(holds).map(({prefix, holds}) => holds.length > 1 ? prefix + '*' + holds.length : prefix).sort().join(' ');
		return got === want ? [] : name + ': rows = ' + got + ', want ' + want;
	}))`
	for _, wrong := range get(openPage(t, serve(t).ready(), ""), chromedp.Evaluate[[]string](fmt.Sprintf(script, cases), chromedp.EvalAwaitPromise)) {
		t.Error(wrong)
	}
}

// TestOverviewListsNoUnrelatedLocks checks that the overview and the Workers page leave the selection to the server.
func TestOverviewListsNoUnrelatedLocks(t *testing.T) {
	n := serve(t).ready()
	n.hold("outbox/workers/1/2-0000000a", "worker:1")
	f := serveFakeHistory(t, n, nil)
	p := openPage(t, f.node, "")
	p.waitForText("No client is waiting")
	p.goTo("#/workers")
	p.waitForText("outbox: 1 worker")
	for _, u := range f.requested("locks/list") {
		if q := u.Query(); q.Get("prefix")+q.Get("waiting")+q.Get("contains") == "" && q.Get("pageSize") != "1" {
			t.Errorf("the page requested %s", u)
		}
	}
}

// TestNamesFitOnPhone checks that a name, an owner and an error of ordinary length are shown in full.
func TestNamesFitOnPhone(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	n.seedJobs()
	p := openPage(t, n, "")
	p.size(360, 800)
	for view, says := range map[string]string{"#/locks": "outbox/workers/", "#/workers": "TimeoutError"} {
		p.goTo(view)
		p.waitForText(says)
		const cut = "[...document.querySelectorAll('.list td, .list td a')].filter(e => e.scrollWidth > e.clientWidth + 1).map(e => e.textContent)"
		if texts := get(p, chromedp.Evaluate[[]string](cut)); len(texts) > 0 {
			t.Errorf("%s cuts %q", view, texts)
		}
	}
}

// TestSlowGrantsHaveAPeak renders one grant between two polls.
func TestSlowGrantsHaveAPeak(t *testing.T) {
	p := openPage(t, serve(t).ready(), "#/cluster")
	const script = `Promise.all([import('./console/cluster.js'), fetch('v1/cluster/status').then(r => r.json())]).then(([{cluster}, status]) => {
		const samples = [{at: 0, waiters: 0, grants: 0}, {at: 2010, waiters: 0, grants: 0.4975}];
		return cluster({pulse: {status, samples}, may: () => true}).render().find(e => e?.className === 'plots').querySelector('small').textContent;
	})`
	if got := get(p, chromedp.Evaluate[string](script, chromedp.EvalAwaitPromise)); got != "peak 0.5 in the last 2s" {
		t.Errorf("caption = %q, want a peak of 0.5", got)
	}
}

// TestJobPageShowsVerdict follows a job through a success and a canceled run, whose card stays after shared holds.
func TestJobPageShowsVerdict(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir(), "--expectations", expectationsFile(t, "- {lock: jobs/backup, never-fails: true}\n")).ready()
	n.waitForRecording()
	p := openPage(t, n, "#/lock/jobs%2Fbackup")
	const results = ".outcomes dt + dd"
	p.waitForAll(results, "met,succeeded: exit 0")

	n.call("locks/release", object{"name": "jobs/backup", "token": n.hold("jobs/backup", "canceled:1")}, "")
	p.waitForMatch(".outcomes", `unmet.*its last run, by canceled:1, .*Last outcomenone reported.*by canceled:1Last success`)
	p.checkAccessibility("an unmet job")

	for _, outcome := range []object{nil, {"succeeded": true}} {
		hold := n.take("jobs/backup", object{"ttl": "1h", "mode": "shared"})
		n.call("locks/release", object{"name": "jobs/backup", "token": hold["token"], "outcome": outcome}, "")
		p.do(chromedp.Reload())
		p.waitForMatch(".outcomes", `unmet.*Last outcomenone reported.*by canceled:1Last success`)
	}
	p.assertTrue("!document.querySelector('.outcomes .mark.held')")
}

// TestPagesShowVerdictOnPrefix follows an unmet prefix to its list, and from there to a lock.
func TestPagesShowVerdictOnPrefix(t *testing.T) {
	const entries = "- {prefix: shop/, waits-at-most: 1s}\n- {prefix: mail/, waits-at-most: 1h}\n"
	n := serve(t, "--data-dir", t.TempDir(), "--expectations", expectationsFile(t, entries)).ready()
	n.hold("shop/cart", "ann")
	n.enqueue(object{"names": []string{"shop/cart"}})
	p := openPage(t, n, "")
	for _, step := range []struct{ link, title string }{{unmetNames, "Locks"}, {".lock-name a", "shop/cart"}} {
		p.do(click(step.link))
		p.waitForAll("h1", step.title)
		p.waitForAll(".outcomes dt", "Expected of shop/*: waits at most 1s")
		p.waitForMatch(".outcomes .bad", "unmet.*shop/cart has 1 waiter")
		p.checkAccessibility("an unmet prefix on " + step.title)
	}
}

func TestWorkersPageShowsVerdictOnGroup(t *testing.T) {
	p, _ := fakeVerdicts(t, []object{verdict("group", "outbox", false), verdict("group", "mail", true)})
	p.do(click(unmetNames))
	p.waitForAll(".outcomes dd", "unmet,outbox has a reason")
}

// TestVerdictsShowLocalTimes includes a client's text that only looks like a time.
func TestVerdictsShowLocalTimes(t *testing.T) {
	closed := verdict("lock", "job", false)
	closed["reason"] = `lock "job" is closed by dana until 2031-03-12T09:00:00Z ("not until 2031-13-45T09:00:00Z")`
	p, _ := fakeVerdicts(t, []object{closed})
	const want = `closed by dana until Mar 1\d, 2031 \d\d:\d\d:00 \("not until 2031-13-45T09:00:00Z"\)$`
	p.waitForMatch("td.reason", want)
	p.do(click(unmetNames))
	p.waitForMatch(".outcomes dd", want)
}
