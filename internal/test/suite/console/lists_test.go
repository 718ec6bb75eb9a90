package console

import (
	"testing"

	"github.com/chromedp/chromedp"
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

	p.do(chromedp.Click("th.number button"))
	p.waitFor("location.hash === '#/locks?sort=-waiters' && document.activeElement.parentNode.ariaSort === 'descending'")
	p.waitForAll(names, "c/x.y,d/free,a/xzy,b/Orders")
	n.enqueue(object{"names": []string{"b/Orders"}, "owner": "ann"})
	n.call("locks/force-release", object{"name": "a/xzy"}, "")
	n.hold("e/new", "max")
	p.waitForAll(names, "c/x.y,b/Orders,d/free,e/new")
	p.do(chromedp.Click("th.number button"))
	p.waitForAll(names, "e/new,b/Orders,d/free,c/x.y")

	p.goTo("#/leases?search=E&sort=-owner")
	p.waitForAll(".list td.who", "zoe,eve,Web-7d9f")
}
