package console

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// TestContentionDrillsDown goes from the overview to a prefix, back up, and to a lock's timeline.
func TestContentionDrillsDown(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	for _, name := range []string{"orders/eu/1", "ledger"} {
		n.hold(name, "web-3:17")
		n.enqueue(object{"names": []string{name}})
	}
	p := openPage(t, n, "#/overview?since=1h")
	const names = ".profile td.name"
	p.waitForAll(names, "orders/*,ledger")
	p.waitForAll(".profile td.behind", "web-3 100%,web-3 100%")
	p.waitFor("document.querySelector('.plot .color-1').getBBox().height > 0")

	p.do(click(names + " a"))
	p.waitForAll(names, "orders/eu/*")
	p.waitFor("location.hash === '#/overview?prefix=orders%2F&since=1h'")
	p.waitForAll("#command code", "distlock lock top orders/ --since 1h")
	p.do(click(".contention nav a"))
	p.waitForAll(names, "orders/*,ledger")
	p.waitFor("history.back() ?? true")
	p.waitForAll(names, "orders/eu/*")

	p.do(click(".profile td.on a"))
	p.waitForText("distlock lock history orders/eu/1 --since ")
}

// TestContentionCountsAllButStandbys selects a period that starts after both waits. Only one of them is a standby's.
func TestContentionCountsAllButStandbys(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	n.hold("scheduler", "leader")
	n.enqueue(object{"names": []string{"scheduler"}, "standby": true})
	n.hold("deploy", "ci")
	n.enqueue(object{"names": []string{"deploy"}})
	p := openPage(t, n, "#/overview?since="+time.Now().UTC().Format(time.RFC3339Nano))
	p.waitForAll(".profile td.name", "deploy")
	p.waitForAll(".profile td.behind", "ci 100%")
	p.waitForText("Not included: 1 standby.")
	p.waitFor(`!document.body.textContent.includes("signal-command-only")`)
}

// fakeProfile runs a script with a fake clock and a fake server, which sends the bodies in responses. tick lets time pass.
const fakeProfile = `import('./console/contention.js').then(async ({ContentionView}) => {
	let now = 0, hidden = false;
	performance.now = () => now;
	Object.defineProperty(document, 'hidden', {get: () => hidden, configurable: true});
	const responses = [], requests = [];
	window.fetch = (url, {signal}) => new Promise(resolve => {
		const body = url.includes('contention') && requests.push({url, signal}) && responses.shift();
		if (body) resolve({ok: !body.status, status: body.status, headers: new Headers(), json: async () => body});
	});
	const since = '2026-01-01T00:00:00Z', until = '2026-01-01T00:15:00Z';
	const row = (name, more) => ({name, waited: '10s', waits: 1, holds: 1, holders: [], workloads: [], locks: [], waitedByStep: ['10s'], ...more});
	const result = more => ({rows: [], total: row(''), since, until, gaps: [], refusals: [], entriesRead: 0, ...more});
	const view = new ContentionView({}, () => {});
	const tick = async (ms, ...bodies) => {
		now += ms;
		responses.push(...bodies);
		view.tick();
		await new Promise(resolve => setTimeout(resolve));
		return view.render().textContent;
	};
	%s;
}).then(String)`

func TestContentionWithFakeServer(t *testing.T) {
	p := openPage(t, serve(t).ready(), "#/cluster")
	for _, c := range []struct{ name, script, want string }{
		{"progress", "return tick(0, {continueToken: 'a', entriesRead: 5000})", "Reading the history: 5,000 entries"},
		{"continuation", "await tick(0, {continueToken: 'a'}); return requests[1].url === requests[0].url + '&continueToken=a'", "true"},
		{"leaving", "await tick(0); view.close(); return requests[0].signal.aborted", "true"},
		{"another period", "await tick(0); view.render().querySelector('select').onchange({target: {value: '1h'}}); return requests[0].signal.aborted", "true"},
		{"hidden tab", "hidden = true; await tick(0); return requests.length", "0"},
		{"cheap", "await tick(0, result()); await tick(4999); const n = requests.length; await tick(1); return [n, requests.length]", "1,2"},
		{"costly", "await tick(0, result({entriesRead: 2e6})); await tick(599e3); const n = requests.length; await tick(1e3); return [n, requests.length]", "1,2"},
		{"costly failure", "await tick(0, {continueToken: 'a', entriesRead: 2e6}, {status: 503}); await tick(599e3); return requests.length", "2"},
		{"failed refresh", "await tick(0, result()); return tick(5000, {status: 503, message: 'no leader'})", "Failed to refresh: no leader"},
		{"older waits", "return tick(0, result({total: row('', {olderWaits: 3})}))", "3 older waits"},
		{"counted period", `return !/gap|too low|short hold/.test(await tick(0, result({rows: [row('a')], total: row('', {countedHolds: 7, tooLow: false}),
			gaps: [{since, counted: 7}]}))) && !view.render().querySelector('.missing')`, "true"},
		{"too low", "return tick(0, result({rows: [row('a')], total: row('', {tooLow: true})}))", "figures are too low"},
		{"standbys", "return tick(0, result({total: row('', {standbys: 12})}))", "12 standbys"},
		{"shared blame", `const worst = {lock: 'a', since, until, token: 7}, workloads = [{name: 'checkout', waited: '0.7s'}];
			await tick(0, result({rows: [row('a', {worst, workloads, sharedBy: 41, noHolder: '1s'})]}));
			const cell = view.render().querySelector('td.behind');
			return [cell.textContent, decodeURIComponent(cell.querySelector('a').hash).split('&').at(-1)]`, "41 holders 90%,token=7"},
		{"workload", "return tick(0, result({rows: [row('a', {holders: [{name: 'db-0', waited: '1s'}], " +
			"workloads: [{name: 'audit-*', waited: '8.4s'}]})]}))", "audit-* 84%"},
		{"main lock", `return tick(0, result({rows: [row('a/', {isPrefix: true, worst: {lock: 'a/1', since, until},
			locks: [{name: 'a/1', waited: '1s'}]})]}))`, "a/1 10%"},
		{"lock of another holder", `return /Mostly on/.test(await tick(0, result({rows: [row('a/', {isPrefix: true, worst: {lock: 'a/2', since, until},
			workloads: [{name: 'web', waited: '6s'}], locks: [{name: 'a/1', waited: '4s'}]})]})))`, "false"},
		{"minor lock", `return /Mostly on/.test(await tick(0, result({rows: [row('a/', {isPrefix: true, worst: {lock: 'a/1', since, until},
			locks: [{name: 'a/1', waited: '0.9s'}]})]})))`, "false"},
		{"other rows", "return tick(0, result({rows: [...'abcdefg'].map(name => row(name)), total: row('', {waited: '70s'})}))", "Other rows waited 10s"},
		{"worst moment", `const worst = {lock: 'a/1', since, until: '2026-01-01T00:00:02.0005Z', token: 7}, workloads = [{name: 'audit-*', waited: '9s'}];
			await tick(0, result({rows: [row('a/', {isPrefix: true, worst, workloads}), row('a/1', {worst, workloads})]}));
			const links = [...view.render().querySelectorAll('.profile a')].map(a => decodeURIComponent(a.hash)).slice(1);
			return [links.length, ...new Set(links)]`, "3,#/lock/a/1?since=2026-01-01T00:00:00.000Z&until=2026-01-01T00:00:02.001Z&token=7"},
		{"gap", "return tick(0, result({rows: [row('a')], gaps: [{since}]}))", "has a gap"},
		{"refusals", "return tick(0, result({refusals: [{name: 'job', count: 9, since}]}))", "job (9 since"},
		{"lock-delay", "return tick(0, result({rows: [row('a', {workloads: [{name: 'web', waited: '1s'}], noHolder: '9s'})]}))", "no holder 90%"},
		{"colors", `for (const names of ['abcdef', 'gfedca']) await tick(5000, result({rows: [...names].map(name => row(name))}));
			return [...view.render().querySelectorAll('.swatch')].map(e => e.className.at(-1))`, "2,6,5,4,3,1"},
	} {
		if got := get(p, chromedp.Evaluate[string](fmt.Sprintf(fakeProfile, c.script), chromedp.EvalAwaitPromise)); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q in it", c.name, got, c.want)
		}
	}
}

func TestPastAndFuturePeriods(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	n.hold("deploy", "ci")
	n.enqueue(object{"names": []string{"deploy"}})
	p := openPage(t, n, "#/overview")
	p.waitForText("(1 still open)")
	p.do(click(".profile td.behind a"))
	p.waitForText("and 1 request waited in this period")

	at := func(d time.Duration) string { return time.Now().Add(d).UTC().Format(time.RFC3339Nano) }
	p.goTo("#/overview?since=" + at(-time.Hour) + "&until=" + at(0))
	p.waitForText("(1 open at the end of the period)")
	for _, view := range []string{"#/overview", "#/lock/deploy"} {
		p.goTo(view + "?since=" + at(time.Hour) + "&until=" + at(2*time.Hour))
		p.waitForText("The period has not begun yet.")
	}
}
