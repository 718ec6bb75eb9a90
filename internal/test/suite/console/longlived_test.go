package console

import (
	"context"
	"fmt"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/heapprofiler"
	"github.com/chromedp/chromedp"
)

// setHidden moves the tab to the background, or back.
func (p *page) setHidden(hidden bool) {
	p.t.Helper()
	const script = `Object.defineProperty(document, 'hidden', { value: %t, configurable: true });
		document.dispatchEvent(new Event('visibilitychange'))`
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(script, hidden)))
}

// TestReturnFromBackground checks that a tab replays only a few missed events, and that
// all parts of a lock's page become current either way.
func TestReturnFromBackground(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	token := n.hold("job", "alice")
	p := openPage(t, n, "#/lock/job")
	waitForHolder := func(owner string) {
		t.Helper()
		p.waitFor(fmt.Sprintf("['.cards', '.timeline', '.events'].every(part => document.querySelector(part).textContent.includes(%q))", owner))
	}
	waitForHolder("alice")
	p.do(chromedp.Evaluate[chromedp.Void](`{
		const original = fetch;
		window.reloads = 0;
		window.fetch = (url, options) => {
			if (url.includes('locks/list')) reloads++;
			return original(url, options);
		};
	}`))
	for _, c := range []struct {
		owner          string
		holds, reloads int
	}{{"bob", 0, 0}, {"carol", 1_100, 1}} {
		p.setHidden(true)
		n.fill(c.holds) // two revisions each
		n.call("locks/release", object{"name": "job", "token": token}, "")
		token = n.hold("job", c.owner)
		p.setHidden(false)
		waitForHolder(c.owner)
		if got := get(p, chromedp.Evaluate[int]("reloads")); got != c.reloads {
			t.Errorf("reloads after %d missed holds = %d, want %d", c.holds, got, c.reloads)
		}
	}
}

func TestLockPageForgetsFormerHolders(t *testing.T) {
	n := serve(t).ready()
	p := openPage(t, n, "#/lock/job")
	p.do(chromedp.Evaluate[chromedp.Void](`{
		const original = Response.prototype.json;
		window.leases = {};
		Response.prototype.json = async function () {
			const body = await original.call(this);
			if (body.lease) leases[body.lease.owner] = new WeakRef(body.lease);
			return body;
		};
	}`))
	token := n.hold("job", "alice")
	p.waitFor("leases.alice")
	n.call("locks/release", object{"name": "job", "token": token}, "")
	n.hold("job", "bob")
	eventually(t, "the former holder's lease is garbage collected", func() bool {
		get(p, func(ctx context.Context, t *chromedp.Target) (cdp.Empty, error) {
			return cdp.Call(ctx, t, heapprofiler.CollectGarbage, cdp.Empty{})
		})
		return get(p, chromedp.Evaluate[bool]("!leases.alice.deref()"))
	})
}
