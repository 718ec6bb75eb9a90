package console

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// enqueue makes a request that waits until the server exits.
func (n *node) enqueue(request object) {
	n.t.Helper()
	request["waitForever"] = true
	if request["leaseId"] == nil {
		request["ttl"] = "1h"
	}
	before := n.status().Waiters
	go n.try("locks/acquire", request)
	eventually(n.t, "the request waits", func() bool { return n.status().Waiters > before })
}

// waitForAll waits until the texts of the elements that match a selector, joined by commas, are want.
func (p *page) waitForAll(selector, want string) {
	p.t.Helper()
	p.waitFor(fmt.Sprintf("[...document.querySelectorAll(%q)].map(e => e.textContent).join() === %q", selector, want))
}

// TestOverview checks the three rankings, with events from before and after the page was opened.
func TestOverview(t *testing.T) {
	n := serve(t).ready()
	for _, name := range []string{"busy", "oldest", "past", "broken"} {
		n.hold(name, "alice")
	}
	for _, name := range []string{"oldest", "busy", "busy"} {
		n.enqueue(object{"names": []string{name}, "owner": "bob"})
	}
	n.try("locks/acquire", object{"names": []string{"past"}, "ttl": "1h", "wait": "10ms"})
	n.call("locks/force-release", object{"name": "broken", "by": "<b>maria"}, "")
	n.call("locks/release", object{"name": "released", "token": n.hold("released", "alice")}, "")

	p := openPage(t, n, "")
	const waits, contended, losses = ".halves > :first-child li > a", ".halves > :last-child li > a", "main > section:last-child li > a"
	p.waitForAll(waits, "oldest,busy")
	p.waitForAll(contended, "busy,oldest,past")
	p.waitForAll(losses, "broken")
	p.waitForText("1 loss in the last")
	p.waitForText("Failed jobs and lost holds are not listed here, because this server keeps no lock history")
	p.waitForText("force-released by <b>maria")

	n.call("locks/acquire", object{"names": []string{"expires"}, "ttl": "500ms"}, "")
	n.call("locks/force-release", object{"name": "oldest"}, "")
	p.waitForAll(waits, "busy")
	p.waitForText("3 losses in the last")

	p.goTo("#/lock/past")
	p.do(click("main .danger"), chromedp.SendKeys("dialog [name=reason]", "stuck"), chromedp.SendKeys("dialog [name=typed]", "past"+kb.Enter))
	p.goTo("#/overview")
	p.waitForText("force-released by anonymous, reason: stuck")
}

// TestOverviewLooksFurtherBack checks that the page replays only recent events unless the user asks for more.
func TestOverviewLooksFurtherBack(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	n.hold("broken", "alice")
	n.call("locks/force-release", object{"name": "broken"}, "")
	n.fill(8_100) // two revisions each
	p := openPage(t, n, "#/overview")
	p.waitForText("No losses in the last")
	p.waitFor("(button => button?.click() ?? !button)(document.querySelector('main > section:last-child button'))") // it ignores clicks while it loads
	p.waitForText("1 loss in the last")
}
