package console

import (
	"context"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// TestZoomIsNotPaused keeps an aim from ending, so a zoom that waits for that never appears.
func TestZoomIsNotPaused(t *testing.T) {
	for name, zoom := range map[string]func(*page){"keyboard": zoomByKeyboard, "touch": zoomByTouch} {
		t.Run(name, func(t *testing.T) {
			p := openPlot(t)
			p.waitForText("All checks pass")
			p.do(chromedp.Evaluate[chromedp.Void](stopAimTimer))
			zoom(p)
			p.waitFor(zoomedIn + " && document.querySelector('[name=until]') && document.querySelector('.plot path')")
		})
	}
}

func zoomByKeyboard(p *page) {
	p.tabTo("Refresh")
	p.press(kb.Tab, kb.Tab)
	p.do(chromedp.KeyEvent(kb.ArrowRight, chromedp.KeyModifiers(chromedp.ModifierShift)))
	p.press(kb.Enter)
}

func zoomByTouch(p *page) {
	box := get(p, chromedp.Evaluate[[]float64]("(({x, width, bottom}) => [x, width, bottom - 5])(document.querySelector('.area').getBoundingClientRect())"))
	at := func(step float64) []*input.TouchPoint {
		return []*input.TouchPoint{{X: box[0] + box[1]*(step+0.5)/4, Y: box[2]}}
	}
	for _, touch := range []input.DispatchTouchEventParams{
		{Type: "touchStart", TouchPoints: at(1)}, {Type: "touchMove", TouchPoints: at(2)}, {Type: "touchEnd", TouchPoints: []*input.TouchPoint{}},
	} {
		get(p, func(ctx context.Context, t *chromedp.Target) (cdp.Empty, error) {
			return cdp.Call(ctx, t, input.DispatchTouchEvent, touch)
		})
	}
}

func TestHeaderFitsSmallPhone(t *testing.T) {
	n, token := serveTeam(t)
	p := openPage(t, n, "#/leases")
	p.signIn(token)
	p.waitForText("alice")
	const fits = `[...document.querySelectorAll('.top :is(a, button)')].every(control => {
		const { left, right, top, height } = control.getBoundingClientRect();
		return [left + 2, right - 2].every(x => control.contains(document.elementFromPoint(x, top + height / 2)));
	}) && document.documentElement.scrollWidth <= innerWidth`
	for _, width := range []int64{600, 441, 360, 320} {
		p.size(width, 640)
		p.assertTrue(fits)
	}
	p.checkAccessibility("the header on a small phone")
	p.do(click("#search"))
	p.waitFor("location.hash === '#/locks' && document.activeElement.name === 'search'")
}
