package console

import (
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

func TestTimelineStaysWhenWaitersArrive(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	const top = "document.querySelector('.timeline').getBoundingClientRect().top"
	for _, width := range []int64{1280, 390} {
		name := fmt.Sprint("job", width)
		n.hold(name, "alice")
		p := openPage(t, n, "#/lock/"+name)
		p.size(width, 800)
		staysWith := func(waiters int) {
			t.Helper()
			p.waitFor("window.before = " + top)
			for range 3 {
				n.enqueue(object{"names": []string{name}, "owner": "bob"})
			}
			p.waitFor(fmt.Sprintf("document.querySelectorAll('.queue li').length === %d && document.querySelector('.graph svg')", waiters))
			p.assertTrue("Math.abs(" + top + " - before) <= 1")
		}
		p.bars("^alice")
		staysWith(3)

		p.do(chromedp.Reload()) // the queue is now above the timeline
		p.bars("^bob")
		p.waitFor("document.querySelector('.graph svg') && (scrollBy(0, " + top + " - 300) ?? true)")
		staysWith(6)

		n.call("locks/close", object{"name": name, "duration": "1h", "by": "carol"}, "") // the closure is listed above the timeline
		p.waitForText("carol")
		p.assertTrue("Math.abs(" + top + " - before) <= 1")
	}
}

// TestTimelineStaysBelowGrowingQueue uses a window that is tall enough to show the timeline without scrolling.
func TestTimelineStaysBelowGrowingQueue(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	const top = "document.querySelector('.timeline').getBoundingClientRect().top"
	n.hold("job", "alice")
	n.enqueue(object{"names": []string{"job"}, "owner": "bob"})
	p := openPage(t, n, "#/lock/job")
	p.size(1280, 1400)
	p.bars("^bob")
	p.waitFor("document.querySelector('.graph svg') && (window.before = " + top + ")")
	for range 5 {
		n.enqueue(object{"names": []string{"job"}, "owner": "carol"})
	}
	p.waitForMatch(".parties section:last-child h2", `^Waiters \(first 1 of 6\)$`)
	p.waitForMatch(".graph", "carol")
	p.assertTrue("[...document.querySelectorAll('.timeline ~ .halves .queue li')].map(li => li.dataset.place).join() === '2,3,4,5,6'")
	p.assertTrue("scrollY === 0 && Math.abs(" + top + " - before) <= 1")
}

func TestNothingCoversCommand(t *testing.T) {
	p := openPlot(t)
	p.waitFor("window.heading = document.querySelector('.profile th').getBoundingClientRect()")
	p.size(1280, get(p, chromedp.Evaluate[int64]("Math.round(heading.bottom)")))
	p.waitFor("document.elementFromPoint(heading.left + 5, innerHeight - 10).closest('#command')")
}

func TestDetailsLeaveChartVisibleOnPhone(t *testing.T) {
	var entries []fakeEntry
	for i := range 12 {
		entries = append(entries, fakeEntry{owner: fmt.Sprint("web-", i), granted: time.Duration(20-i) * time.Minute, ended: time.Minute})
	}
	p := openPage(t, serveFakeHistory(t, serve(t).ready(), entries).node, "#/lock/job")
	p.size(390, 700)
	p.bars("^web-0")
	const box = "document.querySelector(%q).getBoundingClientRect()"
	details, chart := fmt.Sprintf(box, ".details"), fmt.Sprintf(box, ".chart")
	p.waitFor("document.querySelector('.entry').dispatchEvent(new PointerEvent('pointerover'))")
	p.waitForMatch(".details", "^web-0")
	p.assertTrue(details + ".top >= " + chart + ".bottom")
	p.waitFor("document.querySelector('.entry').click() ?? true")
	p.assertTrue(details + ".bottom <= " + fmt.Sprintf(box, "#command") + ".top")
}
