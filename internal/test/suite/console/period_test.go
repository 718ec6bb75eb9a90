package console

import (
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// TestTimelinePeriod selects a preset and a custom period, which the URL keeps across a reload.
func TestTimelinePeriod(t *testing.T) {
	const h = time.Hour
	f := serveFakeHistory(t, serve(t).ready(), []fakeEntry{
		{"old", 0, 100 * h, 99 * h, nil}, {"night", 0, 7 * h, 5 * h, object{"cause": "expired"}}, {"recent", 0, h / 2, h / 4, nil},
	})
	p := openPage(t, f.node, "#/lock/job")
	set := func(field, value string) {
		t.Helper()
		p.waitFor(fmt.Sprintf("(e => e && (e.value = %q, e.dispatchEvent(new Event('change'))))(document.querySelector('.period [name=%s]'))", value, field))
	}
	local := func(ago time.Duration) string { return fakeNow.Add(-ago).Format("2006-01-02T15:04") }
	p.waitForAll(".owner", "night,recent")
	set("period", "1h")
	p.waitForAll(".owner", "recent")
	set("period", "168h")
	p.waitForAll(".owner", "old,night,recent")
	p.waitForText("distlock lock history job --since 168h")
	p.goTo("#/lock/job?since=1h")
	p.waitFor("document.querySelector('.period select')?.value === '1h'")
	p.goTo("#/lock/job?since=168h")
	p.waitForAll(".owner", "old,night,recent")

	set("period", "custom")
	set("until", local(6*h))
	p.waitForAll(".owner", "old,night")
	set("since", local(h))
	p.waitForText("The period must end after it starts.")
	set("since", local(8*h))
	p.do(chromedp.Reload())
	p.waitForAll(".owner", "night")
	p.waitFor(fmt.Sprintf("document.querySelector('[name=until]')?.value === %q && !document.querySelector('.entry .lost')", local(6*h)))

	p.goTo("#/lock/job?since=nonsense&until=1")
	p.waitForText("Holds and waits in the last 24 hours.")
}
