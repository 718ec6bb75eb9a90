package console

import (
	"testing"

	"github.com/chromedp/chromedp/kb"
)

func TestNextSearchLeavesFoldedRow(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	n.declineCards("shop/invoices/", 30)
	n.runJob("shop/backup", "cron", true)
	n.runJob("mail/backup", "cron", true)
	p := openPage(t, n, "#/cluster")
	for filter, want := range map[string]string{"": "mail/backup,shop/backup", "&prefix=shop/": "shop/backup"} {
		p.goTo("#/locks?search=invoice" + filter)
		p.waitForAll(".finished li > a", "shop/invoices/* (30 locks)")
		p.do(click(".finished li > a"))
		p.waitFor("document.querySelectorAll('.finished li').length === 30")
		p.do(click("#search"))
		p.press("backup")
		p.waitForAll(".finished li > a", want)
	}
	p.goTo("#/locks?search=backup&prefix=web/")
	p.waitForText("No finished lock with the prefix “web/” has “backup” in its name")
}

func TestSearchIgnoresSurroundingSpaces(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	n.hold("a/nightly report", "web")
	n.runJob("nightly report", "cron", true)
	p := openPage(t, n, "#/locks?search=+report+")
	p.waitForAll(".list td.name a, .finished li > a", "a/nightly report,nightly report")
	p.do(click("#search"))
	p.press(" nightly report ", kb.Enter)
	p.waitForAll("h1", "nightly report")
}
