package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// TestSortAndSearch checks each order and search, and that a sorted list follows changes.
func TestSortAndSearch(t *testing.T) {
	n := serve(t).ready()
	n.hold("b/Orders", "zoe")
	n.hold("c/x.y", "Web-7d9f")
	n.hold("a/xzy", "max")
	n.enqueue(object{"names": []string{"c/x.y", "d/free"}, "owner": "bob"})
	n.enqueue(object{"names": []string{"c/x.y"}, "owner": "eve"})
	p := openPage(t, n, "#/locks")
	const names = ".list td.name a"
	for _, c := range [][2]string{
		{"sort=-name", "d/free,c/x.y,b/Orders,a/xzy"}, {"sort=owner", "c/x.y,a/xzy,b/Orders,d/free"}, {"sort=-token", "a/xzy,c/x.y,b/Orders,d/free"},
		{"sort=-held", "b/Orders,c/x.y,a/xzy,d/free"}, {"search=oRD", "b/Orders"}, {"search=x.y", "c/x.y"}, {"search=(", ""}, {"search=7d9", "c/x.y"},
		{"search=x&prefix=a", "a/xzy"}, {"sort=constructor", "a/xzy,b/Orders,c/x.y,d/free"},
	} {
		p.goTo("#/locks?" + c[0])
		p.waitForAll(names, c[1])
	}

	p.do(click("th.number button"))
	p.waitFor("location.hash === '#/locks?sort=-waiters' && document.activeElement.parentNode.ariaSort === 'descending'")
	p.waitForAll(names, "c/x.y,d/free,a/xzy,b/Orders")
	n.enqueue(object{"names": []string{"b/Orders"}, "owner": "ann"})
	n.call("locks/force-release", object{"name": "a/xzy"}, "")
	n.hold("e/new", "max")
	p.waitForAll(names, "c/x.y,b/Orders,d/free,e/new")
	p.do(click("th.number button"))
	p.waitForAll(names, "e/new,b/Orders,d/free,c/x.y")

	p.goTo("#/leases?search=E&sort=-owner")
	p.waitForAll(".list td.who", "zoe,eve,Web-7d9f")
}

// TestLongTextOnPhone checks that the end of a lock name remains visible.
func TestLongTextOnPhone(t *testing.T) {
	const name = "payments/settlement/europe/germany/hamburg/batch-0042"
	n := serve(t).ready()
	const longOwner = "payments-europe-settlement-worker-7d9f8b6c5d-x2k9p:1"
	n.call("locks/acquire", object{"names": []string{name}, "ttl": "1h", "owner": longOwner, "metadata": object{"value": "x"}}, "")
	p := openPage(t, n, "#/")
	p.size(360, 800)
	const visibleEnd = `(link => {
		if (!link) return '';
		const box = link.getBoundingClientRect(), text = link.firstChild.getBoundingClientRect();
		return (text.left > box.left - 1 ? 'start' : '') + (text.right < box.right + 1 ? 'end' : '');
	})`
	for _, view := range []struct{ at, title string }{{"#/locks", "Locks"}, {"#/elections", "Elections"}} {
		p.goTo(view.at)
		p.waitForAll("h1", view.title)
		p.waitFor(visibleEnd + "(document.querySelector('td.name a')) === 'end'")
	}
}

func TestWorkers(t *testing.T) {
	const markup = "<img src=x onerror=alert(1)>"
	n := serve(t, "--in-memory").ready()
	p := openPage(t, n, "#/workers")
	p.waitForText("No workers")
	n.hold(markup+"/workers/1/3-0000000a", "worker")
	token := n.hold(markup+"/items/a", "operator")
	p.waitForText(markup + ": 1 worker, 3 items, 2 without an owner")
	p.waitForText("operator (not a member)")
	n.call("locks/release", object{"name": markup + "/items/a", "token": token}, "")
	n.hold(markup+"/workers/3/4-0000000b", "newer")
	p.waitForText("2 workers, 4 items, 4 without an owner (or more, because the workers' lists differ)")
	n.call("locks/acquire", object{"names": []string{markup + "/items/b"}, "ttl": "1h", "owner": "sick", "metadata": object{"distlock.failing": markup}}, "")
	p.waitForText("lists differ), 1 failing")
	p.waitForText("1 failing " + markup)
}

// TestServerFiltersLargeLists checks that a filtered list of many locks downloads few of them, and stays correct.
func TestServerFiltersLargeLists(t *testing.T) {
	n := serve(t, "--in-memory").ready()
	for batch := range 201 {
		var names []string
		for i := range 50 {
			names = append(names, fmt.Sprintf("bulk/%03d/%02d", batch, i))
		}
		n.call("locks/acquire", object{"names": names, "ttl": "1h", "owner": "bulk"}, "")
	}
	token := n.hold("late", "zoe")
	n.enqueue(object{"names": []string{"late"}, "owner": "bob"})
	p := openPage(t, n, "#/")
	p.waitForText("10,051 locks")
	p.goTo("#/locks?waiting=yes")
	p.waitForText("1 of 10,051 locks")
	n.enqueue(object{"names": []string{"bulk/007/07"}, "owner": "eve"}) // its holder is not in the cache
	p.waitForAll(".list td.who", "bulk,zoe")

	p.goTo("#/elections")
	p.waitForText("No elections")
	n.call("locks/set-metadata", object{"name": "late", "token": token, "metadata": object{"value": "10.0.0.7"}}, "")
	p.waitForAll(".list td.name a", "late")
	const downloaded = "performance.getEntriesByType('resource').filter(r => r.name.includes('locks/list')).reduce((n, r) => n + r.decodedBodySize, 0)"
	if bytes := get(p, chromedp.Evaluate[int](downloaded)); bytes == 0 || bytes > 200_000 {
		t.Errorf("the lists downloaded %d bytes, want only the matching locks", bytes)
	}

	p.goTo("#/locks")
	p.waitFor("document.querySelector('.head [role=status]')?.textContent === '10,051 locks'")
}

// TestFiltersAppearOnRequest also checks that a filter in use is shown, and stays while the user empties it.
func TestFiltersAppearOnRequest(t *testing.T) {
	p := openPage(t, serve(t).ready(), "#/locks")
	waitForFields := func(want string) {
		t.Helper()
		p.waitFor(fmt.Sprintf("[...document.querySelectorAll('.filters input')].map(e => e.name).join() === %q", want))
	}
	waitForFields("search")
	p.tabTo("Filters")
	p.press(kb.Enter)
	waitForFields("search,prefix,owner,principal,waiting")
	p.checkAccessibility("all filters")
	p.press(kb.Enter)
	waitForFields("search")
	p.goTo("#/locks?owner=x")
	waitForFields("search,owner")
	p.press(kb.Tab, kb.Backspace)
	p.waitFor("location.hash === '#/locks' && document.activeElement.name === 'owner'")
}

func TestHeaderOnPhone(t *testing.T) {
	p := openPage(t, serve(t).ready(), "#/locks")
	p.size(360, 800)
	p.waitForHealth("cluster healthy", "")
	p.assertTrue("(menu => menu.scrollWidth <= menu.clientWidth && menu.firstChild.offsetTop === menu.lastChild.offsetTop)(document.querySelector('.menu'))")
	p.assertTrue("!document.querySelector('.me').checkVisibility()")
}

func TestReleasedLease(t *testing.T) {
	n := serve(t).ready()
	hold := n.call("locks/acquire", object{"names": []string{"a"}, "ttl": "1h"}, "")["hold"].(object)
	p := openPage(t, n, fmt.Sprintf("#/lease/%.0f", hold["leaseId"]))
	p.waitForText("TTL left")
	n.call("locks/release", object{"name": "a", "token": hold["token"]}, "")
	p.waitForText("This lease ended normally.")

	lease := n.call("leases/grant", object{"ttl": "1h"}, "")["leaseId"]
	n.call("leases/revoke", object{"leaseId": lease, "own": true}, "")
	p.goTo(fmt.Sprintf("#/lease/%.0f", lease))
	p.waitFor("document.querySelector('.nothing')?.innerText.startsWith('Ended')")
}
