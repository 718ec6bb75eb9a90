package console

import (
	"fmt"
	"path/filepath"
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

func TestNeedsAttention(t *testing.T) {
	const listed = ".attention li > a"
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	n.runJob("jobs/healthy", "app-1:1", true)
	n.hold("leader", "web-1:1")
	n.enqueue(object{"names": []string{"leader"}, "owner": "standby:1"})
	p := openPage(t, n, "")
	p.waitForAll(".attention h2", "Nothing needs attention")

	n.runJob("jobs/report", "app-1:2", true)
	n.runJob("jobs/report", "app-1:3", false)
	n.hold("jobs/lost", "app-2:1")
	n.call("locks/force-release", object{"name": "jobs/lost", "by": "maria"}, "")
	n.hold("outbox/workers/1/2-0000000a", "worker:1")
	n.call("locks/acquire", object{"names": []string{"outbox/items/a"}, "ttl": "1h", "metadata": object{"distlock.failing": "TimeoutError"}}, "")
	p.waitForAll(listed, "outbox,jobs/lost,jobs/report")
	for _, text := range []string{"1 item failing: TimeoutError; 1 item without an owner", "lost: broken by maria", "failed: exit 9"} {
		p.waitForText(text)
	}

	n.runJob("jobs/lost", "app-2:2", true)
	n.call("locks/force-release", object{"name": "outbox/items/a"}, "")
	n.hold("outbox/items/a", "worker:1")
	n.hold("outbox/items/b", "worker:1")
	p.waitForAll(listed, "jobs/report")

	for i := range 25 {
		n.runJob(fmt.Sprint("orders/", i), "shop:1", false)
	}
	p.waitForText("And 6 more")
	p.do(chromedp.Click(".attention li:last-child > a")) // the newer failures have not displaced it
	p.waitForAll("h1", "jobs/report")
	p.waitFor("document.querySelector('.outcomes .bad').textContent.includes('failed: exit 9')")
	p.waitFor("document.querySelector('.outcomes > :last-child').textContent.includes('by app-1:2')")
	p.waitForAll(".owner", "app-1")
}

// TestOverviewListsNoUnrelatedLocks checks that the overview and the Workers page leave the selection to the server.
func TestOverviewListsNoUnrelatedLocks(t *testing.T) {
	n := serve(t).ready()
	n.hold("outbox/workers/1/2-0000000a", "worker:1")
	f := serveFakeHistory(t, n, nil)
	p := openPage(t, f.node, "")
	p.waitForText("2 items without an owner")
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
