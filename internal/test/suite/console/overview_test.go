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

// TestOverview checks the longest waits and the losses, with events from before and after the page was opened.
func TestOverview(t *testing.T) {
	n := serve(t).ready()
	for _, name := range []string{"busy", "oldest", "past", "broken"} {
		n.hold(name, "alice")
	}
	for _, name := range []string{"oldest", "busy", "busy"} {
		n.enqueue(object{"names": []string{name}, "owner": "bob"})
	}
	n.call("locks/force-release", object{"name": "broken", "by": "<b>maria"}, "")
	n.call("locks/release", object{"name": "released", "token": n.hold("released", "alice")}, "")

	p := openPage(t, n, "")
	const waits, losses = ".halves > :first-child li > a", ".halves > :last-child li > a"
	p.waitForAll(waits, "oldest,busy")
	p.waitForText("Past waits are unknown: this server keeps no lock history")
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
	p.waitFor("(button => button?.click() ?? !button)(document.querySelector('.halves > :last-child button'))") // it ignores clicks while it loads
	p.waitForText("1 loss in the last")
}

func TestStandbysRankLast(t *testing.T) {
	n := serve(t, "--expectations", expectationsFile(t, "- {lock: declared, vacant-at-most: 1m}")).ready()
	n.call("locks/acquire", object{"names": []string{"elected"}, "ttl": "1h", "metadata": object{"value": "a:80"}}, "")
	n.enqueue(object{"names": []string{"elected"}, "standby": true})
	for _, name := range []string{"declared", "deploy"} {
		n.take(name, object{"ttl": "1h", "metadata": object{"value": "v1"}}) // a holder's value makes nobody a standby
		n.enqueue(object{"names": []string{name}})
	}
	p := openPage(t, n, "")
	p.waitForAll(".halves > :first-child li:first-child > a", "deploy")
	p.waitForText("is a standby")
}

// TestWelcome checks that only a server that has never granted a lock shows the welcome.
func TestWelcome(t *testing.T) {
	for _, args := range [][]string{{"--in-memory"}, {"--data-dir", filepath.Join(t.TempDir(), "data")}} {
		n := serve(t, args...).ready()
		p := openPage(t, n, "")
		p.pollFaster()
		p.waitForAll("main h2", "Welcome to distlock")
		n.runJob("job", "app-1:1", true)
		p.waitForAll(heading, calm)
	}
}
