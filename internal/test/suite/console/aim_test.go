package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// stopAimTimer keeps an aim from ending until the test calls endAim() in the page.
const stopAimTimer = `{
	const real = setTimeout;
	window.setTimeout = (f, ms) => new Error().stack.split('\n')[2].includes('/aim.js') ? void (window.endAim = f) : real(f, ms);
}`

// assertTrue checks a JavaScript expression without waiting.
func (p *page) assertTrue(expression string) {
	p.t.Helper()
	if !get(p, chromedp.Evaluate[bool]("Boolean("+expression+")")) {
		p.t.Fatalf("%s is false on this page:\n%s", expression, p.text())
	}
}

// TestAimKeepsRowsStill checks that neither a new row nor the health banner moves a link until the user rests.
func TestAimKeepsRowsStill(t *testing.T) {
	n := serve(t).ready()
	n.hold("target", "worker")
	p := openPage(t, n, "#/locks")
	p.waitFor("window.link = document.querySelector('.list tbody a')")
	p.do(chromedp.Evaluate[chromedp.Void](stopAimTimer))
	const (
		aim     = "link.focus(); window.box = link.getBoundingClientRect(); dispatchEvent(new Event('repaint')); link.dispatchEvent(%s)"
		mouse   = "new PointerEvent('pointermove', { clientX: box.x, clientY: box.y })"
		isStill = "link.getBoundingClientRect().y === box.y"
		paused  = "document.body.innerText.includes('Updates paused')"
	)
	for i, event := range []string{mouse, "new Event('touchstart')", "new KeyboardEvent('keydown', { key: 'Tab' })"} {
		p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(aim, event)))
		below := fmt.Sprint("under-", i) // moves nothing, so it appears at once
		n.hold(below, "worker")
		p.waitForText(below)
		n.hold(fmt.Sprint("above-", i), "worker")
		p.waitFor(paused + " || !(" + isStill + ")")
		p.assertTrue(isStill)
		p.do(chromedp.Evaluate[chromedp.Void]("endAim()"))
		p.waitForText(fmt.Sprint("above-", i))
		p.assertTrue("!" + paused)
	}
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(aim, mouse)))
	n.kill()
	p.waitForText("is unreachable")
	p.assertTrue(isStill)
}

// TestDialogsNameTargetAndKeepFocus removes each dialog's button, both before and after the dialog closes.
func TestDialogsNameTargetAndKeepFocus(t *testing.T) {
	n := serve(t).ready()
	p := openPage(t, n, "#/locks")
	for i, button := range []string{".cards button", ".cards .danger", "main > .actions .danger"} {
		hold := n.call("locks/acquire", object{"names": []string{"exports"}, "ttl": "1h", "owner": "worker"}, "")["hold"].(object)
		view := "#/lock/exports"
		if i == 2 {
			view = fmt.Sprintf("#/lease/%.0f", hold["leaseId"])
		}
		p.goTo(view)
		p.do(click(button))
		p.assertTrue(fmt.Sprintf(`/Owner\s+worker\s+Token\s+%.0f\s/.test(document.querySelector('dialog').innerText)`, hold["token"]))
		if i == 0 {
			p.press(kb.Escape)
			p.waitFor("!document.querySelector('dialog')")
		}
		n.call("leases/revoke", object{"leaseId": hold["leaseId"]}, "")
		p.waitFor(fmt.Sprintf("!document.querySelector(%q)", button))
		p.press(kb.Escape)
		p.waitFor("!document.querySelector('dialog')")
		p.assertTrue("document.activeElement.matches('main')")
	}
}

// TestPodNamesKeepBothEnds checks that the first and last characters of a long owner are on the screen.
func TestPodNamesKeepBothEnds(t *testing.T) {
	const pod = "payments-europe-settlement-reconciliation-worker-7d9f8b6c5d-x2k9p"
	const showsEnds = `(label => {
		label.scrollIntoView({ block: 'center' });
		const texts = [label, ...label.querySelectorAll('*')].map(e => e.firstChild).filter(node => node instanceof Text);
		return [[texts[0], 0], [texts.at(-1), texts.at(-1).length - 1]].every(([text, at]) => {
			const range = new Range();
			range.setStart(text, at);
			range.setEnd(text, at + 1);
			const { x, y, width, height } = range.getBoundingClientRect();
			return document.elementFromPoint(x + width / 2, y + height / 2) === text.parentNode;
		});
	})(label)`
	n := serve(t, "--data-dir", t.TempDir()).ready()
	n.hold("g/workers/1/3-0000000a", pod)
	p := openPage(t, n, "#/locks")
	p.size(360, 800)
	for _, view := range []string{"#/locks", "#/leases", "#/workers", "#/lock/g/workers/1/3-0000000a"} {
		p.goTo(view)
		p.waitFor("window.label = document.querySelector('td.who bdi, .owner bdi')")
		p.assertTrue(showsEnds)
		p.assertTrue(fmt.Sprintf("label.innerText === %q", pod))
	}
}
