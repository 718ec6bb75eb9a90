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
		fmt.Fprint(w, `{"entries":[],"gaps":[]}`)
	}})
	p := openPage(t, n, "#/locks")
	p.waitFor("(send => window.fetch = (url, o) => (url.includes('contains=slow') && (window.slow = o.signal), send(url, o)))(fetch)")
	p.goTo("#/locks?search=slow")
	p.waitFor("window.slow")
	p.goTo("#/locks?search=other")
	p.waitFor("slow.reason.name === 'AbortError'")
}

// TestSearchFoldsByPrefix checks that neither live nor finished invoices bury a job, and that a folded row leads to its locks.
func TestSearchFoldsByPrefix(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	n.declineCards("invoices/", 120)
	n.runJob("jobs/nightly-invoice", "cron", true)
	for i := range 30 {
		n.hold(fmt.Sprint("invoice-drafts/", i), "web")
	}
	p := openPage(t, n, "#/locks?search=invoice")
	p.waitForAll(".list td.name a, .finished li > a", "invoice-drafts/* (30 locks),invoices/* (120 locks),jobs/nightly-invoice")
	p.checkAccessibility("the folded results")
	p.do(click("#search"))
	p.press(kb.ArrowDown, kb.ArrowDown, kb.Enter)
	p.waitFor("document.querySelector('[name=prefix]').value === 'invoices/' && document.querySelectorAll('.finished li').length === 50")
	p.do(click(".finished p button"))
	p.waitFor("document.querySelectorAll('.finished li').length === 100")
}

// TestSlowSearchShowsProgress gets many empty pages, as from a server whose history is not cached.
func TestSlowSearchShowsProgress(t *testing.T) {
	resume := make(chan struct{})
	n := serve(t).ready().intercept(map[string]http.HandlerFunc{"/v1/locks/history": func(w http.ResponseWriter, r *http.Request) {
		const page = `{"filter":"locks","since":"2025-01-01T00:00:00Z","gaps":[],%s}`
		if token := r.FormValue("pageToken"); len(token) < 30 {
			fmt.Fprintf(w, page, fmt.Sprintf(`"entries":[],"nextPageToken":"%sx","searchedTo":"orders/%d"`, token, len(token)))
			return
		}
		select {
		case <-resume:
			fmt.Fprintf(w, page, `"entries":[{"name":"zone/invoice","owner":"cron"}]`)
		case <-r.Context().Done():
		}
	}})
	p := openPage(t, n, "#/locks?search=invoice")
	p.waitForText("Searching the history… at orders/29")
	p.assertTrue("!document.querySelector('#notice p')")
	close(resume)
	p.waitForAll(".finished li > a", "zone/invoice")
}
