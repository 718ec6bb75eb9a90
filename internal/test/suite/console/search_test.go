package console

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/chromedp/chromedp/kb"
)

func TestSearchFindsLiveAndFinishedLocks(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	finish := func(name string) { n.call("locks/force-release", object{"name": name, "by": "maria"}, "") }
	for _, name := range []string{"a/invoice", "invoice", "jobs/Invoice-export", "other"} {
		n.hold(name, "cron")
		finish(name)
	}
	n.hold("a/invoice", "web")
	p := openPage(t, n, "#/leases")
	p.waitForText("TTL left")
	p.press("/", kb.Backspace, "VOICE") // the driver types the key even if the page handles it
	p.waitForAll(".finished li > a", "invoice,jobs/Invoice-export")
	p.waitForText("lost: broken by maria")
	p.checkAccessibility("#/locks?search=VOICE")
	for _, step := range [][2]string{
		{kb.ArrowDown, "a/invoice"}, {kb.ArrowDown, "invoice"}, {kb.ArrowUp, "a/invoice"}, {kb.Escape, "VOICE"}, {kb.Escape, ""},
	} {
		p.press(step[0])
		p.waitFor(fmt.Sprintf("(document.activeElement.value ?? document.activeElement.textContent) === %q", step[1]))
	}
	p.press("invoice", kb.Enter) // Enter waits for the results, and prefers the exact name
	p.waitFor("location.hash === '#/lock/invoice'")

	p.goTo("#/locks?search=a/inv&since=all")
	p.waitForText("No finished lock has")
	finish("a/invoice")
	p.waitFor("document.querySelector('.finished li')")
}

func TestSearchWithoutHistory(t *testing.T) {
	n := serve(t).ready()
	n.hold("invoice", "web")
	p := openPage(t, n, "#/locks?search=voice")
	p.waitForText("Only live locks were searched: this server keeps no lock history")
	p.waitForAll(".list td.name a", "invoice")
}

func TestSearchAbortsSupersededRequest(t *testing.T) {
	n := serve(t).ready().intercept(map[string]http.HandlerFunc{"/v1/locks/history": func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("contains") == "slow" {
			<-r.Context().Done()
		}
		fmt.Fprint(w, `{"entries":[]}`) // as from a leader that ignores the filter
	}})
	p := openPage(t, n, "#/locks")
	p.waitFor("(send => window.fetch = (url, o) => (url.includes('contains=slow') && (window.slow = o.signal), send(url, o)))(fetch)")
	p.goTo("#/locks?search=slow")
	p.waitFor("window.slow")
	p.goTo("#/locks?search=other")
	p.waitFor("slow.reason.name === 'AbortError'")
	p.waitForText("the leader is too old to search its history")
}
