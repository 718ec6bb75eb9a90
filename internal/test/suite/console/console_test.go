package console

import (
	"cmp"
	"compress/gzip"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unicode"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/network"
	tab "github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/performance"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/escape"
	"github.com/distlock/distlock/internal/test/kit/usertext"
)

// views lists the URLs of the list, cluster and lease views, with each view's title and the
// noun that it counts.
var views = []struct{ at, title, counts string }{
	{"#/", "Overview", ""},
	{"#/locks", "Locks", "lock"}, {"#/leases", "Leases", "lease"}, {"#/elections", "Elections", "leader"}, {"#/cluster", "Cluster", ""}, {"#/lease/1", "Lease 1", ""},
	{"#/workers", "Workers", ""},
}

var many = flag.Int("many", 10_000, "largest number of locks for TestAnyNumberOfLocks, at least 1000; docs/console.md has timings for 100000")

// TestAnyNumberOfLocks checks that the DOM stays small however many locks, leases and leaders
// there are, and that the End key reaches the last one.
func TestAnyNumberOfLocks(t *testing.T) {
	for _, locks := range []int{0, 1, 1_000, *many} {
		t.Run(fmt.Sprint(locks), func(t *testing.T) {
			n := serve(t).ready()
			n.fill(locks)
			began := time.Now()
			p := openPage(t, n, "#/locks")
			count := cmp.Or(map[int]string{0: "0 %ss", 1: "1 %s"}[locks], fmt.Sprintf("%d,%03d %%ss", locks/1_000, locks%1_000))
			p.waitFor(fmt.Sprintf("document.querySelector('main').innerText.includes(%q) && !document.body.innerText.includes('oading ')", fmt.Sprintf(count, "lock")))
			t.Logf("%d locks are shown after %v, with %v of script", locks, time.Since(began).Round(time.Millisecond), p.scriptTime().Round(time.Millisecond))
			for _, v := range views {
				p.goTo(v.at)
				p.waitFor(fmt.Sprintf("document.querySelector('h1')?.textContent === %q && !document.querySelector('main').innerText.includes('Loading l')", v.title))
				if v.counts != "" {
					p.waitForText(fmt.Sprintf(count, v.counts))
				}
				if n := get(p, chromedp.Evaluate[int]("document.querySelectorAll('*').length")); n > 1_500 {
					t.Errorf("%s has %d elements", v.at, n)
				}
			}
			if locks == 0 {
				return
			}
			last := fmt.Sprintf("lock-%06d", locks)
			p.goTo("#/locks")
			p.waitFor("document.querySelector('.list a')")
			before, began := p.scriptTime(), time.Now()
			p.press(kb.ArrowDown, kb.End)
			p.waitFor(fmt.Sprintf("document.activeElement.textContent === %q", last))
			p.press(kb.Enter)
			p.waitFor(fmt.Sprintf("document.querySelector('h1').textContent === %q", last))
			t.Logf("the last one is open after %v, with %v of script", time.Since(began).Round(time.Millisecond), (p.scriptTime() - before).Round(time.Millisecond))
			p.goTo("#/locks")
			p.waitFor("document.querySelector('.list a')")
			painting := get(p, chromedp.Evaluate[float64](`(() => { const t = performance.now(); for (let i = 0; i < 20; i++) { scrollTo(0, i * 999); dispatchEvent(new Event("repaint")) } return (performance.now() - t) / 20 })()`))
			t.Logf("scrolling takes %.1fms", painting)
			for _, view := range []string{"#/locks?sort=-token", "#/locks?sort=-name", "#/locks?search=" + last[4:], "#/elections?sort=held"} {
				p.goTo("#/cluster")
				p.waitFor("!document.querySelector('.list')")
				before := p.scriptTime()
				p.goTo(view)
				p.waitFor("document.querySelector('.list a')")
				t.Logf("%s takes %v of script", view, (p.scriptTime() - before).Round(time.Millisecond))
			}
		})
	}
}

// TestPageScriptTime checks the script time for 1,000 locks, which is about 50 ms on an idle
// machine. To tolerate load, it takes the fastest of five runs and allows ten times that.
func TestPageScriptTime(t *testing.T) {
	n := serve(t).ready()
	n.fill(1_000)
	var took []time.Duration
	for range 5 {
		p := openPage(t, n, "#/locks")
		p.waitFor("document.querySelector('.head [role=status]')?.textContent === '1,000 locks'")
		took = append(took, p.scriptTime())
	}
	slices.Sort(took)
	t.Logf("the pages of 1,000 locks took %v of script", took)
	if took[0] == 0 || took[0] > 500*time.Millisecond {
		t.Errorf("the fastest took %v", took[0])
	}
}

// TestElectionListIsCached checks that a paint does not rescan all locks if nothing changed.
func TestElectionListIsCached(t *testing.T) {
	n := serve(t).ready()
	n.fill(1_000)
	p := openPage(t, n, "#/elections")
	p.waitForText("1,000 leaders")
	const searches = `(() => {
		const {filter} = Array.prototype;
		let long = 0;
		Array.prototype.filter = function (...how) { long += this.length >= 1000; return filter.apply(this, how) };
		try { dispatchEvent(new Event("repaint")) } finally { Array.prototype.filter = filter }
		return long })()`
	p.waitFor("document.querySelector('.list') && " + searches + " === 0")
}

// scriptTime returns the CPU time of the page's scripts since it was opened. It excludes other
// work on the machine.
func (p *page) scriptTime() time.Duration {
	p.t.Helper()
	return get(p, func(ctx context.Context, t *chromedp.Target) (time.Duration, error) {
		all, err := cdp.Call(ctx, t, performance.GetMetrics, cdp.Empty{})
		for _, m := range all.Metrics {
			if m.Name == "ScriptDuration" {
				return time.Duration(m.Value * float64(time.Second)), err
			}
		}
		return 0, err
	})
}

func (p *page) press(keys ...string) {
	p.t.Helper()
	for _, key := range keys {
		p.do(chromedp.KeyEvent(key))
	}
}

func TestSlotsAndHoldLimit(t *testing.T) {
	n := serve(t).ready()
	p := openPage(t, n, "#/lock/gpu")
	p.waitForText("This lock is not held")
	acquire := func(permits int, atMost string) {
		n.call("locks/acquire", map[string]any{"names": []string{"gpu"}, "ttl": "1h", "mode": "shared", "limit": 4, "permits": permits, "holdAtMost": atMost}, "")
	}
	const fact = `[...document.querySelectorAll('.facts dt')].find(dt => dt.textContent === %q)?.nextSibling.textContent`
	acquire(2, "2h")
	p.waitFor(fmt.Sprintf(fact+" === '0, 1'", "Slots"))
	p.waitFor(fmt.Sprintf(fact+".match(/^1h\\d+m of 2h$/)", "Hold time left"))
	acquire(1, "100ms")
	p.waitForText("overdue, token")
}

// TestMinHold checks that a lock still shows as closed after an overlapping lock-delay has ended.
func TestMinHold(t *testing.T) {
	n := serve(t).ready()
	p := openPage(t, n, "#/lock/cron")
	p.waitForText("This lock is not held")
	n.call("locks/acquire", map[string]any{"names": []string{"cron"}, "ttl": "100ms", "lockDelay": "10ms", "holdAtLeast": "1h"}, "")
	p.waitForText("lock-delay ended")
	p.waitForText("closed for another")
	n.call("locks/force-release", map[string]any{"name": "cron"}, "")
	p.waitForText("minimum hold time ended")
}

// TestChangesAppearPromptly logs how long changes take to appear, which is under 500 ms on an
// idle machine. To tolerate load, it allows the fastest change ten times that.
func TestChangesAppearPromptly(t *testing.T) {
	n := serve(t).ready()
	n.fill(1_000)
	p := openPage(t, n, "#/locks")
	p.waitForText("1,000 locks")
	var seen []time.Duration
	const within = 5 * time.Second
	for i := range 10 {
		name := fmt.Sprintf("a-%d", i)
		began := time.Now()
		hold := n.call("locks/acquire", map[string]any{"names": []string{name}, "ttl": "1m", "owner": "somebody"}, "")["hold"].(map[string]any)
		p.waitForText(name)
		seen = append(seen, time.Since(began))
		n.call("locks/release", map[string]any{"name": name, "token": hold["token"]}, "")
		p.waitFor(fmt.Sprintf("!document.body.innerText.includes(%q)", name))
	}
	slices.Sort(seen)
	if seen[0] > within {
		t.Errorf("the fastest of %d changes was seen after %v", len(seen), seen[0])
	}
	t.Logf("of %d changes the first was seen after %v, half after %v, and the last after %v", len(seen), seen[0].Round(time.Millisecond), seen[len(seen)/2-1].Round(time.Millisecond), seen[len(seen)-1].Round(time.Millisecond))
}

// TestFailover checks that the page keeps working when the leader dies, and shows its data as
// stale while its own server is down.
func TestFailover(t *testing.T) {
	nodes, leader := cluster(t)
	at := nodes[(leader+1)%3]
	take := func(name string) {
		t.Helper()
		request := map[string]any{"names": []string{name}, "ttl": "5m", "owner": "somebody", "requestId": fmt.Sprint(rand.Int64())}
		eventually(t, name+" is held", func() bool { return at.try("locks/acquire", request)["hold"] != nil })
	}
	take("before")
	p := openPage(t, at, "#/cluster")
	eventually(t, "a follower shows the cluster's grants", func() bool {
		for range 5 {
			nodes[leader].hold(fmt.Sprint("z-", rand.Int64()), "somebody")
		}
		return regexp.MustCompile(`Grants per second\s*[1-9]`).MatchString(p.text())
	})
	p.goTo("#/locks")
	p.waitForText("before")
	nodes[leader].kill()
	take("after")
	p.waitForText("after")
	p.goTo("#/cluster")
	p.waitForText("down")
	p.goTo("#/locks")

	at.kill()
	p.waitForText("Reconnecting")
	p.waitFor("document.body.classList.contains('old') && document.body.innerText.includes('after')")
	at.start()
	nodes[leader].start()
	at.ready()
	take("at last")
	p.waitForText("at last")
	p.waitFor("!document.body.innerText.includes('Reconnecting')")

	p.goTo("#/cluster")
	p.do(click("main .actions button"))
	next := get(p, chromedp.Evaluate[string]("document.querySelector('dialog h2').textContent.match(/Transfer leadership to (.*)/)[1]"))
	p.do(chromedp.Click("dialog .main"))
	p.waitFor("!document.querySelector('dialog')")
	p.waitForText("leader " + next)
}

// TestTermHistory checks that a page opened after an election shows every term that its server
// has seen, with the exact time in a tooltip.
func TestTermHistory(t *testing.T) {
	nodes, leader := cluster(t)
	n := nodes[leader]
	next := fmt.Sprintf("n%d", (leader+1)%3+1)
	n.call("cluster/transfer-leadership", map[string]any{"id": next}, "")
	p := openPage(t, n, "#/cluster")
	eventually(t, "the page shows all terms", func() bool {
		var status struct {
			Terms []struct {
				Term   uint64
				Leader string
				SeenAt time.Time
			}
		}
		n.read("cluster/status", "", &status)
		var want []string
		for _, term := range slices.Backward(status.Terms) {
			want = append(want, fmt.Sprintf("%d: %s, %s", term.Term, term.Leader, term.SeenAt.UTC().Format("2006-01-02T15:04:05.000Z")))
		}
		const shown = "[...document.querySelectorAll('.terms li')].map(l => l.firstChild.data + l.querySelector('time').title.split('\\n')[1])"
		return len(want) > 1 && slices.Equal(get(p, chromedp.Evaluate[[]string](shown)), want)
	})
}

// TestOwnerFilterLabelsRole checks that each lock in an owner's list is labeled as held or awaited.
func TestOwnerFilterLabelsRole(t *testing.T) {
	n := serve(t).ready()
	n.seedShop()
	p := openPage(t, n, "#/locks?owner=billing-1:4711")
	const rows = "[...document.querySelectorAll('.list tbody .name')].map(c => c.textContent).join()"
	p.waitFor(rows + " === 'waiting customers/7,holding orders/42'")
	p.goTo("#/locks?prefix=orders/4")
	p.waitFor(rows + " === 'orders/42'")
}

// TestTruncatedLists covers the API's limit of 100 listed holders, waiters or holds. The page
// must show full counts, note the truncation, and find unlisted entries by owner.
func TestTruncatedLists(t *testing.T) {
	n := serve(t).ready()
	c := n.client()
	lease, err := c.Grant(t.Context(), 10*time.Minute, client.Owner("hoarder"))
	if err != nil {
		t.Fatal(err)
	}
	for i := range 150 {
		if _, err := c.Acquire(t.Context(), "pool", client.Limit(200), client.TTL(10*time.Minute), client.Owner(fmt.Sprint("holder-", i))); err != nil {
			t.Fatal(err)
		}
		if _, err := lease.Acquire(t.Context(), fmt.Sprintf("hoard/%03d", i)); err != nil {
			t.Fatal(err)
		}
	}
	p := openPage(t, n, "#/lock/pool")
	p.waitForText("held, shared, 150 of at most 200")
	p.waitForText("and 50 more")
	p.waitFor("document.querySelectorAll('.cards .left').length === 100") // each holder's remaining TTL

	var waiting sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer waiting.Wait()
	defer cancel()
	for i := range 130 {
		waiting.Go(func() {
			c.Acquire(ctx, "pool", client.Limit(200), client.Permits(200), client.TTL(10*time.Minute), client.Owner(fmt.Sprint("waiter-", i)))
		})
	}
	p.waitForText("Waiters (130)")
	p.waitForText("and 30 more")
	p.waitFor("document.querySelectorAll('.queue li').length === 100")
	p.waitFor("[...document.querySelectorAll('.graph text')].map(b => b.textContent).join().match(/128 more.*148 more/)") // in addition to 2 regular boxes

	for _, owner := range []string{"holder-149", "holder-0", "waiter-0", "waiter-64", "waiter-129"} { // regardless of arrival order
		p.goTo("#/locks?owner=" + owner)
		p.waitFor("document.querySelectorAll('.list tbody a[href=\"#/lock/pool\"]').length === 1")
	}
	p.goTo("#/locks?owner=nobody")
	p.waitForText("No matching locks")

	p.goTo(fmt.Sprint("#/lease/", lease.ID()))
	p.waitForText("Holds (150)")
	p.waitForText("and 50 more")
	p.do(click("main .danger"))
	p.waitForText("hoarder will immediately lose at least 150 locks: hoard/000, ")
	p.waitForText("hoard/009 and 140 more")
}

// TestHandTypedLockURLs opens locks by URLs that are not fully escaped.
func TestHandTypedLockURLs(t *testing.T) {
	n := serve(t).ready()
	p := openPage(t, n, "#/lock/50%")
	for at, name := range map[string]string{"50%": "50%", "50%é": "50%é", "a+b&c=d/e": "a+b&c=d/e", "%2525%2Fa": "%25/a"} {
		n.call("locks/acquire", map[string]any{"names": []string{name}, "ttl": "5m"}, "")
		p.goTo("#/lock/" + at)
		p.waitFor(fmt.Sprintf("document.querySelector('h1')?.textContent === %q && document.querySelector('.mark.held')", name))
	}
}

// TestBreakRequiresEscapedName checks that a name with hidden characters must be typed as displayed.
func TestBreakRequiresEscapedName(t *testing.T) {
	n := serve(t).ready()
	n.call("locks/acquire", map[string]any{"names": []string{"orders/1"}, "ttl": "5m"}, "")
	p := openPage(t, n, "#/locks")
	for _, name := range []string{"orders/\u200b1", "orders/\u202e1", " d  e\ufe0f", `C:\temp`, "שלום"} {
		typed := escape.Value(name)
		n.call("locks/acquire", map[string]any{"names": []string{name}, "ttl": "5m"}, "")
		p.goTo("#/lock/" + url.PathEscape(name))
		p.waitFor(fmt.Sprintf("document.querySelector('h1').textContent === %q && document.querySelector('main .danger')", typed))
		p.do(click("main .danger"), chromedp.SendKeys("dialog [name=typed]", "orders/1"))
		p.waitFor("document.querySelector('dialog .danger').disabled")
		p.do(chromedp.Evaluate[chromedp.Void]("document.querySelector('dialog [name=typed]').value = ''"), chromedp.SendKeys("dialog [name=typed]", typed+kb.Enter))
		p.waitFor("!document.querySelector('dialog')")
		p.waitForText("force-released by anonymous")
	}
}

// TestUserTextIsEscaped checks that pages display user-supplied text in full and never interpret it.
func TestUserTextIsEscaped(t *testing.T) {
	n := serve(t).ready()
	var names []string
	for i, text := range usertext.Samples {
		names = append(names, text)
		request := map[string]any{"names": names[i:], "ttl": "1h", "owner": text, "metadata": map[string]any{text: text, "value": text}}
		if n.try("locks/acquire", request)["hold"] == nil { // only legacy data can have such names
			names[i] = fmt.Sprint("plain", i)
			n.call("locks/acquire", request, "")
		}
		n.call("locks/recall", map[string]any{"name": names[i], "within": "1h", "by": text, "reason": text}, "")
	}
	p := openPage(t, n, "#/locks")
	check := func(what string, texts ...string) {
		t.Helper()
		for _, text := range texts {
			// Each value must be in an element that isolates its text direction.
			p.waitFor(fmt.Sprintf("[...document.querySelectorAll('bdi')].some(e => e.textContent === %q)", escape.Value(text)))
		}
		all := get(p, chromedp.Evaluate[string](`document.title + document.body.textContent + [...document.querySelectorAll(":not(time)[title]")].map(e => e.title).join("")`))
		if at := strings.IndexFunc(strings.ReplaceAll(all, "\n", " "), escape.Hidden); at >= 0 {
			t.Errorf("%s has a hidden character: %q", what, all[max(at-40, 0):min(at+40, len(all))])
		}
		if get(p, chromedp.Evaluate[bool]("document.querySelector('body script, b[title]') !== null")) {
			t.Errorf("%s has an injected element", what)
		}
	}
	for _, view := range []string{"#/locks", "#/leases", "#/elections"} {
		p.goTo(view)
		check(view, usertext.Samples...)
	}
	for i, name := range names {
		p.goTo("#/lock/" + url.PathEscape(name))
		p.waitFor(fmt.Sprintf("document.querySelector('h1')?.textContent === %q && document.querySelector('.note') && document.querySelector('.pair')", escape.Value(name)))
		check("the lock page", name, usertext.Samples[i])
		p.do(click("main .danger"))
		p.waitFor("document.querySelector('dialog[open]')")
		check("the break dialog", name)
		p.press(kb.Escape)
		p.waitFor("!document.querySelector('dialog')")
	}
}

// TestCommands runs the commands at the bottom of the pages, for names that look like flags.
func TestCommands(t *testing.T) {
	n := serve(t).ready()
	n.call("locks/acquire", map[string]any{"names": []string{"-x"}, "ttl": "5m", "owner": "-o", "metadata": map[string]any{"value": "10.0.0.7:80"}}, "")
	p := openPage(t, n, "#/locks")
	for _, c := range []struct{ at, want string }{
		{"#/lock/-x", "distlock lock get -- -x"},
		{"#/locks?prefix=-", "distlock lock ls -- -"},
		{"#/locks?prefix=-x&owner=-o", "distlock lock ls --owner -o -- -x"},
		{"#/elections?prefix=-x", "distlock lock ls -o wide -- -x | grep value="},
		{"#/locks?search=-X", "distlock lock ls | grep -iF -- -X"},
		{"#/leases?owner=-o", "distlock lease ls --owner -o"},
	} {
		p.goTo(c.at)
		p.waitFor(fmt.Sprintf("document.querySelector('#command code').textContent === %q", c.want))
		shell := exec.Command("sh", "-c", "distlock() { "+binary+" \"$@\"; }; "+c.want)
		shell.Env = append(os.Environ(), "DISTLOCK_ENDPOINTS="+n.grpc)
		if out, err := shell.CombinedOutput(); err != nil || !strings.Contains(string(out), "-x") {
			t.Errorf("%s: %v, %s", c.want, err, out)
		}
	}
}

// TestCommandsQuoteNames checks that a shell parses each copied command back to the exact name,
// and that no command contains characters that a terminal would interpret.
func TestCommandsQuoteNames(t *testing.T) {
	p := openPage(t, serve(t).ready(), "#/locks")
	var ascii strings.Builder
	for r := range rune(0x80) {
		ascii.WriteRune(r + 1)
	}
	names := []string{
		ascii.String(), "a\x15$(reboot)\rtouch x", "orders/\u200b1", "txt\u202egpj", "a\u009b2J", "--force\x1b", "-x", "=1+1", "~", "a  b ", `it's "$HOME" \n %s !!`, "日本\u3000語", "\n\na", "🔒\ufe0f",
	}
	for _, name := range names {
		p.goTo("#/lock/" + url.PathEscape(name))
		p.waitFor(fmt.Sprintf("document.querySelector('h1')?.textContent === %q", escape.Value(name)))
		command := get(p, chromedp.Evaluate[string]("document.querySelector('#command code').textContent"))
		if strings.ContainsFunc(command, escape.Hidden) {
			t.Errorf("%+q has hidden characters", command)
		}
		for _, shell := range []string{"sh", "bash"} {
			out, err := exec.Command(shell, "-c", `distlock() { printf '%s\0' "$@"; }; `+command).CombinedOutput()
			if args := strings.Split(string(out), "\x00"); err != nil || args[max(len(args)-2, 0)] != name || strings.HasPrefix(name, "-") != slices.Contains(args, "--") {
				t.Errorf("%s parsed %+q from %s for %+q, %v", shell, args, command, name, err)
			}
		}
	}
	for _, name := range []string{"a\x00b", "a\n"} {
		p.goTo("#/lock/" + url.PathEscape(name))
		p.waitForText("No equivalent command")
		p.waitFor("!document.querySelector('#command button')")
	}
}

// TestHiddenCharacters checks that the pages escape the same characters as the command line,
// among the code points that both the browser and Go know.
func TestHiddenCharacters(t *testing.T) {
	p := openPage(t, serve(t).ready(), "#/locks")
	shown := get(p, chromedp.Evaluate[string](`import("/console/dom.js").then(({visible}) => {
		let all = "";
		for (let code = 0; code < 0x110000; code++) {
			const char = String.fromCodePoint(code);
			if (!/[\p{Cn}\p{Cs}\p{Co}]/u.test(char)) all += visible(char) + " ";
		}
		return all })`, chromedp.EvalAwaitPromise))
	known := map[string]bool{}
	for _, s := range strings.Split(shown, " ") {
		known[s] = true
	}
	checked := 0
	for r := range unicode.MaxRune {
		if want := escape.Value(string(r)); !unicode.In(r, unicode.Cn, unicode.Cs, unicode.Co) {
			if checked++; !known[want] {
				t.Errorf("%U is not shown as %s", r, want)
			}
		}
	}
	if checked < 100_000 {
		t.Errorf("only %d characters", checked)
	}
}

// TestActions recalls a lock, copies the command at the bottom of the page, and revokes a lease.
func TestActions(t *testing.T) {
	n := serve(t).ready()
	n.seedShop()
	p := openPage(t, n, "#/lock/orders%2F42")
	p.waitFor("/Token\\s*(\\d+)\\s*Floor\\s*\\1/.test(document.body.innerText)")
	p.do(click(".actions button"), chromedp.SendKeys("dialog [name=reason]", "new disks"+kb.Enter))
	p.waitFor("!document.querySelector('dialog')")
	p.waitForText("anonymous has recalled this lock: new disks")
	p.waitForText("Recalled orders/42 from billing-1:4711")

	const repaintOnChange = `new MutationObserver(([{ target }], observer) => {
		observer.disconnect();
		dispatchEvent(new Event('repaint'));
		window.labelAfterPaint = target.textContent;
	}).observe(document.querySelector('#command button'), { childList: true })`
	p.do(chromedp.Evaluate[chromedp.Void](repaintOnChange), click("#command button"))
	p.waitFor("labelAfterPaint")
	if got := get(p, chromedp.Evaluate[string]("labelAfterPaint")); got != "Copied" && got != "Selected" {
		t.Errorf("button label after a paint = %q, want Copied or Selected", got)
	}
	p.waitForAll("#command button", "Copy")
	if got := get(p, chromedp.Evaluate[string]("getSelection().toString()")); got != "distlock lock get orders/42" {
		t.Errorf("the command is %q", got)
	}
	p.goTo("#/elections?prefix=leader/")
	p.waitForText("10.0.0.7:80")
	p.waitForText("distlock lock ls leader/ -o wide | grep value=")

	p.goTo("#/lock/orders%2F42")
	p.do(click(".cards a[href^='#/lease/']"))
	p.waitForText("Holds (1)")
	id := get(p, chromedp.Evaluate[string]("location.hash.split('/')[2]"))
	p.do(click("main .danger"))
	if text, want := p.text(), "will immediately lose 1 lock: orders/42."; !strings.Contains(text, want) {
		t.Errorf("page = %q, want it to contain %q", text, want)
	}
	p.do(chromedp.SendKeys("dialog [name=typed]", id+kb.Enter))
	p.waitFor("!document.querySelector('dialog')")
	p.waitForText("has ended: revoked by anonymous")
	p.waitForText("Revoked lease " + id)
}

// TestClientCertificateSignsIn checks that a user with a client certificate need not sign in.
// A proxy presents the certificate, because a browser would prompt the user to choose one.
func TestClientCertificateSignsIn(t *testing.T) {
	dir := t.TempDir()
	for _, args := range [][]string{{"init"}, {"server", "--host", "127.0.0.1"}, {"client", "ops"}} {
		make := exec.Command(binary, append([]string{"cert"}, args...)...)
		make.Dir = dir
		if out, err := make.CombinedOutput(); err != nil {
			t.Fatalf("%s", out)
		}
	}
	file := func(name string) string { return filepath.Join(dir, "pki", name) }
	n := serve(t, "--tls-cert", file("server.crt"), "--tls-key", file("server.key"), "--tls-client-ca", file("ca.crt"), "--tls-client-auth", "optional")
	shown, err := tls.LoadX509KeyPair(file("ops.crt"), file("ops.key"))
	if err != nil {
		t.Fatal(err)
	}
	server := &url.URL{Scheme: "https", Host: n.http}
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(server)
			r.Out.Header.Del("Origin") // the proxy's http origin differs from the server's
		},
		Transport: &http.Transport{TLSClientConfig: &tls.Config{Certificates: []tls.Certificate{shown}, InsecureSkipVerify: true}},
		ErrorLog:  log.New(io.Discard, "", 0), // until the server is ready
	}
	with := httptest.NewServer(proxy)
	defer with.Close()
	defer with.CloseClientConnections() // a watch never closes by itself
	n.http = with.Listener.Addr().String()
	p := openPage(t, n.ready(), "#/locks")
	p.waitForText("No locks")
	p.waitFor("document.querySelector('.me').textContent === 'cert:ops'")
	p.goTo("#/cluster")
	p.waitForText("expires in ")
	p.waitFor("[...document.querySelectorAll('dd')].filter(d => d.textContent.startsWith('expires in ')).every(d => new Date(d.querySelector('time').title.split('\\n')[1]) > new Date())")
}

// TestServedUnderSubpath opens the console through a proxy that serves it under a subpath and
// initially fails all API calls.
func TestServedUnderSubpath(t *testing.T) {
	n := serve(t).ready()
	var broken atomic.Bool
	broken.Store(true)
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { // preserves the Host header
		r.Out.URL.Scheme, r.Out.URL.Host = "http", n.http
	}}
	pages := http.NewServeMux()
	pages.Handle("/locks/", http.StripPrefix("/locks", proxy))
	pages.HandleFunc("/locks/v1/", func(w http.ResponseWriter, r *http.Request) {
		if broken.Load() {
			http.Error(w, "", http.StatusBadGateway)
			return
		}
		http.StripPrefix("/locks", proxy).ServeHTTP(w, r)
	})
	with := httptest.NewServer(pages)
	defer with.Close()
	defer with.CloseClientConnections() // a watch never closes by itself

	p := openPage(t, &node{t: t, http: with.Listener.Addr().String() + "/locks"}, "#/locks")
	for _, view := range []string{"#/overview", "#/locks", "#/locks?prefix=x", "#/elections", "#/leases"} {
		p.goTo(view)
		p.waitFor("document.querySelector('.nothing') && document.body.innerText.split('the server returned HTTP 502').length === 2 && " +
			"!document.querySelector('.head [role=status]')?.textContent")
	}
	p.goTo("#/locks")
	broken.Store(false)
	p.waitForText("No locks are held")
	n.call("locks/acquire", map[string]any{"names": []string{"a"}, "ttl": "5m"}, "")
	p.goTo("#/lock/a")
	p.do(click("main .danger"), chromedp.SendKeys("dialog [name=typed]", "a"+kb.Enter))
	p.waitForText("force-released by anonymous")
	p.goTo("#/cluster")
	p.waitForText("Grants per second")
}

// TestLongListsOnPhone checks that the owner column is as wide in a long list as in a short one,
// apart from the scroll bar.
func TestLongListsOnPhone(t *testing.T) {
	n := serve(t).ready()
	p := openPage(t, n, "#/locks")
	p.size(360, 640)
	n.fill(100)
	n.call("leases/grant", map[string]any{"ttl": "1h", "owner": "first"}, "")
	for view, short := range map[string]string{"#/locks": "#/locks?prefix=lock-000007", "#/leases": "#/leases?owner=first"} {
		var widths []int
		for at, gaps := range map[string]string{short: "!", view: ""} {
			p.goTo(at)
			p.waitFor("document.querySelector('.list td.who') && " + gaps + "document.querySelector('.gap')")
			widths = append(widths, get(p, chromedp.Evaluate[int]("document.querySelector('.list td.who').clientWidth")))
		}
		if slices.Min(widths) < slices.Max(widths)-20 {
			t.Errorf("%s: short and long lists have %d pixels for owners", view, widths)
		}
	}
}

// cluster starts three members and returns them with the leader's index.
func cluster(t *testing.T, args ...string) (nodes []*node, leader int) {
	t.Helper()
	var peers, list []string
	for i := range 3 {
		peers = append(peers, ports.Address(t))
		list = append(list, fmt.Sprintf("n%d=%s", i+1, peers[i]))
	}
	for i := range 3 {
		own := []string{"--data-dir", filepath.Join(t.TempDir(), "data"), "--node-id", fmt.Sprintf("n%d", i+1), "--peer-address", peers[i]}
		nodes = append(nodes, serve(t, slices.Concat(own, []string{"--initial-cluster", strings.Join(list, ","), "--election-timeout", "1s"}, args)...))
	}
	for _, n := range nodes {
		n.ready()
	}
	eventually(t, "a leader is elected", func() bool {
		_, err := fmt.Sscanf(nodes[0].status().Leader, "n%d", &leader)
		return err == nil
	})
	return nodes, leader - 1
}

// TestKeyboardOnly filters, opens and breaks a lock without a mouse.
func TestKeyboardOnly(t *testing.T) {
	n := serve(t).ready()
	n.seedShop()
	p := openPage(t, n, "#/locks")
	p.waitForText("orders/42")
	p.press("/", kb.Backspace, "orders/4") // the driver types the key even if the page handles it
	p.waitFor("location.hash === '#/locks?search=orders%2F4' && document.querySelectorAll('.list tbody a').length === 2")
	p.tabTo("orders/42")
	p.press(kb.Enter)
	p.waitFor("document.querySelector('h1').textContent === 'orders/42'")
	p.tabTo("Break…")
	p.press(kb.Enter)
	p.waitFor("document.querySelector('dialog[open] button.danger').disabled")
	p.press("orders/42")
	p.waitFor("!document.querySelector('dialog[open] button.danger').disabled")
	p.press(kb.Enter)
	p.waitFor("!document.querySelector('dialog')")
	p.waitForText("force-released by anonymous")
	p.waitFor("document.querySelector('.cards h3').textContent === 'billing-3:902'") // the next waiter
	p.waitFor(`/^Broke the hold of billing-1:4711 \(token \d+\) on orders.42. It is now held by billing-3:902/.test(confirmation.textContent)`)
	p.checkAccessibility("the confirmation")
	p.press(kb.Escape)
	p.waitForAll("#confirmation", "")
	p.do(chromedp.Evaluate[chromedp.Void]("history.back()"))
	p.waitFor("location.hash === '#/locks?search=orders%2F4' && document.querySelector('.filters input')?.value === 'orders/4'")
}

// tabTo presses Tab until an element with the given text has the focus.
func (p *page) tabTo(text string) {
	p.t.Helper()
	eventually(p.t, "Tab reaches "+text, func() bool {
		p.press(kb.Tab)
		return get(p, chromedp.Evaluate[bool](fmt.Sprintf("document.activeElement.textContent === %q", text)))
	})
}

const policy = `
roles:
  reader: {rules: [{prefix: "", allow: [read, watch]}]}
bindings:
  - {role: reader, principals: ["token:reader"]}
  - {role: operator, principals: ["token:operator"]}
`

// TestPolicy checks that a user without read access is asked to sign in, that forbidden actions
// are replaced by an explanation, and that a rejected request shows the reason.
func TestPolicy(t *testing.T) {
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	if err := os.WriteFile(file("policy"), []byte(policy), 0o600); err != nil {
		t.Fatal(err)
	}
	tokens := map[string]string{}
	for _, name := range []string{"reader", "operator", "stranger"} {
		out, err := exec.Command(binary, "token", "new", name, "--tokens", file("tokens")).Output()
		if err != nil {
			t.Fatal(err)
		}
		tokens[name] = strings.TrimSpace(string(out))
	}
	n := serve(t, "--policy", file("policy"), "--tokens", file("tokens")).ready()
	n.call("locks/acquire", map[string]any{"names": []string{"orders/42"}, "ttl": "5m", "owner": "alice"}, tokens["operator"])

	p := openPage(t, n, "#/lock/orders%2F42")
	p.waitForAll("h1", "Sign in")
	p.checkAccessibility("the sign-in page")
	signIn := func(token string) {
		t.Helper()
		p.waitFor("!document.querySelector('dialog')") // a closed one is removed a moment later
		p.do(click("#state button"), chromedp.SendKeys("dialog input", token+kb.Enter))
	}
	// The page repaints while it checks the token, and must not keep offering to sign out.
	p.waitFor(`addEventListener('submit', () => dispatchEvent(new Event('hashchange')), {once: true}) ?? true`)
	signIn("dlk_wrong")
	p.waitFor("document.querySelector('dialog [role=alert]').innerText.includes('unauthenticated')")
	if button := get(p, chromedp.Evaluate[string]("document.querySelector('#state button').innerText")); button != "Sign in" {
		t.Fatalf("after a rejected token, the button says %q", button)
	}
	p.press(kb.Escape)
	signIn(tokens["reader"])
	p.waitForText("alice")
	n.call("locks/close", object{"name": "orders/42", "duration": "2h", "by": "maria"}, tokens["operator"])
	p.waitForText("closed by maria (token:operator) until")
	p.waitForText("To open it, token:reader needs the force verb for orders/42")
	p.waitForText("this hold, token:reader needs the force verb for orders/42")
	p.waitFor("!document.querySelector('main button')")
	p.goTo("#/cluster")
	p.waitForText("token:reader needs the admin verb")

	p.goTo("#/lock/orders%2F42")
	p.do(click("#state button")) // signs out
	p.waitForAll("h1", "Sign in")
	signIn(tokens["operator"])
	p.do(click(".actions button"))
	p.waitFor("document.querySelector('dialog[open]')")
	if err := os.WriteFile(file("policy"), []byte(strings.Replace(policy, "role: operator", "role: reader", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	n.reload()
	eventually(t, "the new policy applies", func() bool { return !strings.Contains(n.rights(tokens["operator"]), "force") })
	p.press(kb.Enter)
	p.waitForText("token:operator may not")
	p.press(kb.Escape)
	p.waitForText("token:operator needs the force verb")

	p.do(chromedp.Reload())
	p.waitForText("token:operator needs the force verb") // the tab keeps the token
	openPage(t, n, "#/locks").waitForAll("h1", "Sign in")
	get(p, func(ctx context.Context, t *chromedp.Target) (cdp.Empty, error) {
		return cdp.Call(ctx, t, tab.BringToFront, cdp.Empty{})
	})
	p.do(click("#state button"), chromedp.Reload()) // signs out
	p.waitForAll("h1", "Sign in")

	signIn(tokens["reader"])
	p.waitForText("alice")
	p.do(chromedp.Evaluate[chromedp.Void]("sessionStorage.setItem(sessionStorage.key(0), 'dlk_revoked')"), chromedp.Reload())
	p.waitFor("document.querySelector('.sign-in') && sessionStorage.length + localStorage.length === 0")

	p.waitFor("document.activeElement.name === 'token'")
	p.press("dlk_wrong", kb.Enter)
	p.waitFor("document.querySelector('.sign-in [role=alert]').innerText.includes('unauthenticated')")
	p.waitFor("document.querySelector('.sign-in input').select() ?? true")
	p.press(tokens["stranger"], kb.Enter)
	p.waitForAll("h1", "Access denied")
	p.waitForText("token:stranger may not")
	p.waitFor("document.activeElement.name === 'token' && document.activeElement.value === ''")
	p.press(tokens["reader"], kb.Tab)
	p.waitFor("dispatchEvent(new Event('repaint'))") // must keep the token, although its field has lost the focus
	p.press(kb.Enter)
	p.waitForText("alice")
}

// TestCrossOriginRequestsAreRejected checks that another site can link to the console, but that
// the server itself rejects all of that site's other requests.
func TestCrossOriginRequestsAreRejected(t *testing.T) {
	n := serve(t).ready()
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		fmt.Fprintf(w, `<a href="http://%s/#/cluster">look</a><iframe src="http://%[1]s/"></iframe>`, n.http)
	}))
	defer other.Close()
	p := openPage(t, n, "#/locks")
	p.waitForText("No locks")
	get(p, func(ctx context.Context, t *chromedp.Target) (cdp.Empty, error) {
		return cdp.Call(ctx, t, network.Enable, network.EnableParams{})
	})
	var mu sync.Mutex
	asked, answered := map[network.RequestID]string{}, map[network.RequestID]int64{}
	if err := chromedp.Listen(p.ctx, func(e any) {
		mu.Lock()
		defer mu.Unlock()
		switch e := e.(type) {
		case *network.EventRequestWillBeSent:
			asked[e.RequestID] = e.Request.Method + " " + strings.TrimPrefix(e.Request.URL, "http://"+n.http)
		case *network.EventResponseReceivedExtraInfo: // fires even if the browser hides the response from the page
			answered[e.RequestID] = e.StatusCode
		}
	}); err != nil {
		t.Fatal(err)
	}
	p.do(chromedp.Navigate(other.URL))
	for _, options := range []string{
		`{}`, `{mode: "no-cors", method: "POST", body: "{}"}`,
		`{method: "POST", headers: {"Content-Type": "application/json"}, body: '{"names":["a"],"ttl":"1m"}'}`,
		`{mode: "no-cors", method: "POST", headers: {"Content-Type": "text/plain"}, body: '{"names":["a"],"ttl":"1m"}'}`,
	} {
		const ask = `fetch("http://%s/v1/locks/acquire", %s).then(a => a.type === "opaque" ? "unseen" : a.text(), () => "refused")`
		if got := get(p, chromedp.Evaluate[string](fmt.Sprintf(ask, n.http, options), chromedp.EvalAwaitPromise)); got != "refused" && got != "unseen" {
			t.Errorf("%s reads %s", options, got)
		}
	}
	if s := n.status(); s.Locks != 0 {
		t.Errorf("%d locks", s.Locks)
	}
	for request, times := range map[string]int{"GET /": 1, "GET /v1/locks/acquire": 1, "OPTIONS /v1/locks/acquire": 1, "POST /v1/locks/acquire": 2} {
		var got []int64
		eventually(t, request+" gets a response", func() bool {
			mu.Lock()
			defer mu.Unlock()
			got = nil
			for id, status := range answered {
				if asked[id] == request {
					got = append(got, status)
				}
			}
			return len(got) == times
		})
		if slices.ContainsFunc(got, func(status int64) bool { return status != http.StatusForbidden }) {
			t.Errorf("%s returned %v", request, got)
		}
	}
	get(p, chromedp.Evaluate[chromedp.Void]("document.querySelector('a').click()"))
	eventually(t, "the link opens the console", func() bool {
		opened, err := chromedp.Run(p.ctx, chromedp.Evaluate[bool]("document.querySelector('h1')?.textContent === 'Cluster'"))
		return err == nil && opened // an evaluation fails while the page navigates
	})
}

// checkAccessibility reports axe violations on the current page, in light and dark mode and at
// phone and desktop widths.
func (p *page) checkAccessibility(what string) {
	p.t.Helper()
	if !get(p, chromedp.Evaluate[bool]("'axe' in window")) {
		packed, err := os.Open("testdata/axe.min.js.gz")
		if err != nil {
			p.t.Fatal(err)
		}
		defer packed.Close()
		reader, err := gzip.NewReader(packed)
		if err != nil {
			p.t.Fatal(err)
		}
		axe, err := io.ReadAll(reader)
		if err != nil {
			p.t.Fatal(err)
		}
		get(p, chromedp.Evaluate[chromedp.Void](string(axe)))
	}
	for _, width := range []int64{360, 1280} {
		for _, dark := range []bool{false, true} {
			p.size(width, 900)
			p.setDark(dark)
			p.waitFor("dispatchEvent(new Event('repaint'))") // charts adapt to the width
			if width > 360 {
				p.screenshot(what + map[bool]string{true: "-dark"}[dark])
			}
			found := get(p, chromedp.Evaluate[[]string](`axe.run({resultTypes: ["violations"]}).then(r => r.violations.map(v => v.help + ": " + v.nodes.map(n => n.html).join(" ")))`, chromedp.EvalAwaitPromise))
			for _, f := range found {
				p.t.Errorf("%s at %d, dark %t: %.400s", what, width, dark, f)
			}
			if wide := get(p, chromedp.Evaluate[int64]("document.documentElement.scrollWidth")); wide > width {
				p.t.Errorf("%s is %d wide at %d", what, wide, width)
			}
		}
	}
}

// TestAccessibility checks that axe finds no violations in any view or dialog.
func TestAccessibility(t *testing.T) {
	nodes, leader := cluster(t, "--expectations", expectationsFile(t, shopExpectations))
	n := nodes[leader]
	n.seedShop()
	n.waitForRecording()
	n.declineCards("checkout/", 37)
	n.hold("exports/daily", "exports-29471520-x7k2p:1")
	n.call("locks/force-release", object{"name": "exports/daily", "by": "maria"}, "")
	n.seedJobs()
	var orders struct {
		Lock struct{ Holders []struct{ LeaseID uint64 } }
	}
	n.read("locks/get?name=orders/42", "", &orders)
	p := openPage(t, n, "#/locks")
	if *shots != "" {
		ctx, cancel := context.WithCancel(p.ctx)
		var busy sync.WaitGroup
		busy.Go(func() { n.generateLoad(ctx) })
		defer busy.Wait()
		defer cancel()
		n.playRushHour()
	}
	for _, view := range []struct{ at, says, shot string }{
		{"#/overview", "Mostly behind", "overview"}, {"#/lock/jobs%2Freport", "Last success", "job"}, {"#/workers", "1 failing", "workers"},
		{"#/locks", "orders/42", "locks"}, {"#/lock/orders%2F42", "The chain ends at", "lock"}, {"#/cluster", "Limits", "cluster"},
		{"#/leases", "TTL left", ""}, {fmt.Sprint("#/lease/", orders.Lock.Holders[0].LeaseID), "Holds (1)", ""}, {"#/elections", "10.0.0.7", ""},
		{"#/locks?owner=billing-1:4711", "holding", ""},
		{"#/locks?prefix=none", "No matching locks", ""}, {"#/lock/free?since=2025-03-12T01:00:00Z", "This lock is not held", ""},
	} {
		p.goTo(view.at)
		p.waitForText(view.says)
		p.waitFor("!document.body.innerText.includes('Loading failures')")
		p.checkAccessibility(cmp.Or(view.shot, view.at))
	}
	p.goTo("#/lock/orders%2F42")
	for _, button := range []string{".actions button", ".actions .danger", "#state button"} {
		p.do(click(button))
		p.waitFor("document.querySelector('dialog[open]')")
		p.checkAccessibility("the dialog for " + button)
		p.press(kb.Escape)
		p.waitFor("!document.querySelector('dialog')")
	}
}

// TestLiveCacheMatchesServer checks that under churn the page's cache, built from a listing and
// events, converges to the server's state.
func TestLiveCacheMatchesServer(t *testing.T) {
	n := serve(t).ready()
	n.fill(3_000) // several pages
	p := openPage(t, n, "#/cluster")
	var busy sync.WaitGroup
	for worker := range 8 {
		busy.Go(func() {
			for i := range 60 {
				name := fmt.Sprintf("lock-%06d-%d", rand.IntN(3_000), rand.IntN(2))
				request := map[string]any{"names": []string{name, "shared"}, "ttl": "500ms", "owner": fmt.Sprint(worker), "wait": "20ms", "lockDelay": "30ms"}
				if i%2 == 0 {
					request["mode"] = "shared"
				}
				if hold, ok := n.try("locks/acquire", request)["hold"].(map[string]any); ok && i%3 > 0 {
					n.try("locks/release", map[string]any{"name": name, "token": hold["token"]})
				}
			}
		})
	}
	get(p, chromedp.Evaluate[chromedp.Void](`import("/console/live.js").then(({Live}) => { window.kept = new Live(() => {}); kept.start(); })`, chromedp.EvalAwaitPromise))
	p.waitFor("kept.state === 'live'")
	get(p, chromedp.Evaluate[chromedp.Void]("window.names = kept.names; kept.pause(); kept.resume()"))
	busy.Wait()
	eventually(t, "all short leases have expired", func() bool { return n.status().Locks == 3_000 })
	p.waitFor("kept.state === 'live' && kept.names.length === 3000")
	p.waitFor("kept.names === names") // it resumed instead of reloading
	const differ = `[...kept.locks.values()]
		.filter(l => l.holderCount !== 1 || l.holders.length !== 1 || l.waiterCount || l.waiters.length || l.inLockDelay).length`
	if n := get(p, chromedp.Evaluate[int](differ)); n != 0 {
		t.Errorf("%d cached locks differ from the server's state", n)
	}
}
