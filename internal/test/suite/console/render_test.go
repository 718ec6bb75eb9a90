package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// TestUpdatesKeepFocus checks that a control survives content that appears in front of it.
// A control that the page replaces loses the focus, and any click in progress.
func TestUpdatesKeepFocus(t *testing.T) {
	for name, control := range map[string]struct{ selector, opens string }{
		"holder's button": {".cards .danger", "Break the hold on orders"},
		"graph's button":  {".graph button", "Recall rates"},
		"graph's link":    {".graph a[href='#/lock/rates']", "distlock lock get rates"},
	} {
		t.Run(name, func(t *testing.T) {
			n := serve(t).ready()
			n.hold("rates", "import")
			lease := n.call("leases/grant", object{"ttl": "1h", "owner": "billing"}, "")["leaseId"]
			n.call("locks/acquire", object{"names": []string{"orders"}, "leaseId": lease}, "")
			n.enqueue(object{"names": []string{"rates"}, "leaseId": lease})
			n.enqueue(object{"names": []string{"orders"}, "owner": "report"})
			p := openPage(t, n, "#/lock/orders")
			p.waitFor("document.querySelector('.graph button')")
			p.do(chromedp.Focus(control.selector))

			n.call("locks/recall", object{"name": "orders", "within": "1h", "by": "maria"}, "")
			p.waitForText("maria has recalled this lock")
			n.enqueue(object{"names": []string{"orders"}, "owner": "mailer"})
			p.waitFor("document.querySelector('.graph').textContent.includes('mailer')")

			if !get(p, chromedp.Evaluate[bool](fmt.Sprintf("document.activeElement.matches(%q)", control.selector))) {
				t.Fatalf("%s lost the focus", control.selector)
			}
			p.press(kb.Enter)
			p.waitForText(control.opens)
		})
	}
}

// TestRenderKeepsElements shows, hides or moves parts of a view. Each time, the result must equal a
// fresh rendering, and the button must be the same element, with the focus.
func TestRenderKeepsElements(t *testing.T) {
	const script = `(async () => {
		const { h, render } = await import('/console/dom.js'), { facts } = await import('/console/views.js');
		const button = () => h('p', {}, h('button', {}, 'Go'));
		const view = shown => %s;
		const parent = document.body.appendChild(h('div'));
		render(parent, view(false));
		const first = parent.querySelector('button');
		first.focus();
		return [true, true, false].flatMap(shown => {
			render(parent, view(shown));
			const want = h('div', {}, view(shown)).innerHTML;
			if (parent.innerHTML !== want) return 'HTML = ' + parent.innerHTML + ', want ' + want;
			return document.activeElement === first ? [] : 'the button lost the focus in ' + want;
		});
	})()`
	p := openPage(t, serve(t).ready(), "#/locks")
	for _, view := range []string{
		`[shown && h('p', {}, 'note'), button()]`,
		`[shown && h('div', {}, 'note'), button()]`,
		`[shown && 'note', button()]`,
		`[shown ? [h('p'), h('p')] : [], button()]`,
		`[h(shown ? 'p' : 'div'), button()]`,
		`(shown ? ['a', 'a', 'b'] : ['b']).map(key => h('div', { key }, key === 'b' && button()))`,
		`(shown ? ['c', 'b', 'a'] : ['a', 'b', 'c']).map(key => h('div', { key }, key, key === 'c' && button()))`,
		`facts([shown && ['Slot', '1'], ['Lease', button()]])`,
	} {
		for _, problem := range get(p, chromedp.Evaluate[[]string](fmt.Sprintf(script, view), chromedp.EvalAwaitPromise)) {
			t.Errorf("%s: %s", view, problem)
		}
	}
}
