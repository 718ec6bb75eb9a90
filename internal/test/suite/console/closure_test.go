package console

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/distlock/distlock/internal/escape"
	"github.com/distlock/distlock/internal/test/kit/usertext"
)

const (
	closeButton     = ".close-actions button"
	closeSlotButton = ".close-actions button + button"
	openButton      = ".closures button"
	editButton      = ".closures button + button"
	warning         = "#confirmation:has(.badge.warning)"
)

// submit sets the fields of the open dialog, and submits it.
func (p *page) submit(fields map[string]string) {
	p.t.Helper()
	for name, value := range fields {
		p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf("document.querySelector('dialog[open] [name=%s]').value = %q", name, value)))
	}
	p.do(click("dialog[open] [type=submit]"))
}

// waitForMatch waits until the text of an element matches a JavaScript pattern.
func (p *page) waitForMatch(selector, pattern string) {
	p.t.Helper()
	p.waitFor(fmt.Sprintf("[...document.querySelectorAll(%q)].some(e => new RegExp(%q).test(e.textContent))", selector, pattern))
}

// TestCloseAndOpenLock freezes a held election with a waiter, and finds the closure in every view.
func TestCloseAndOpenLock(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	hold := n.call("locks/acquire", object{"names": []string{"deploy"}, "ttl": "1h", "owner": "ann", "metadata": object{"value": "v1"}}, "")["hold"].(object)
	n.enqueue(object{"names": []string{"deploy", "schema"}, "owner": "bob"})
	p := openPage(t, n, "#/lock/deploy")
	p.waitForText("v1")
	p.waitForAll(closeButton, "Close…")
	p.do(click(closeButton))
	p.waitForMatch("dialog", "This election will get no successor")
	p.submit(map[string]string{"duration": "soon"})
	p.waitForMatch("dialog [role=alert]", "duration")
	p.submit(map[string]string{"duration": "3d", "reason": "weekend freeze"})
	p.waitForMatch("#confirmation", `^Closed deploy until .*\. This election will get no successor`)

	const closed = `closed by console-\w+ until .*\d: weekend freeze`
	p.waitForMatch(".head [role=status]", "^held, exclusive, closed until ")
	for _, selector := range []string{".closures li", ".queue .why", ".events li"} {
		p.waitForMatch(selector, closed)
	}
	p.waitFor("document.querySelector('.graph .lock').ariaDescription.includes('weekend freeze')")
	p.bars(`^Closed since .* by console-\w+ \(principal anonymous\), reason: weekend freeze\. Set for 3d, until .*\d\.$`)
	p.assertTrue("!document.body.innerText.includes('minimum hold')")
	p.checkAccessibility("a closed lock")
	p.do(click(".cards .danger"))
	p.waitForMatch("dialog", "A break does not end a closure")
	p.press(kb.Escape)
	for view, selector := range map[string]string{
		"#/locks": ".list .who", "#/elections": ".list .who", "#/overview": ".ranking li", "#/lock/schema": ".queue .why",
	} {
		p.goTo(view)
		p.waitForMatch(selector, closed)
	}

	p.goTo("#/lock/deploy")
	n.call("locks/release", object{"name": "deploy", "token": hold["token"]}, "")
	p.waitForMatch(".head [role=status]", "^closed until ")
	p.do(click(editButton))
	p.waitForMatch("dialog", "Replacesclosed by console-")
	p.waitForForm("^(3d|2d23h),weekend freeze$")
	p.submit(map[string]string{"duration": "10m", "reason": "almost done"})
	p.waitForMatch(".closures", `^Closedclosed by console-\w+ for another \w+: almost done`)
	p.waitForMatch(".events li", `closure by console-\w+ replaced`)
	p.do(click(openButton))
	p.submit(map[string]string{"reason": "thaw"})
	p.waitForMatch("#confirmation", `^Ended the closure of deploy\. It is now open\.`)
	p.waitForAll(".cards h3, .closures", "bob")
	p.waitForMatch(".events li", `closure by console-\w+ ended by anonymous: thaw`)
	p.bars(`reason: almost done\. Set for 10m, .* Ended by anonymous, reason: thaw\.$`)

	n.call("locks/close", object{"name": "deploy", "duration": "100ms", "reason": "blink"}, "")
	p.waitForText("closure by anonymous expired")
	p.waitForAll(".head [role=status], .closures", "held, exclusive")
}

// waitForForm waits until the values of the dialog's fields, joined by commas, match a pattern.
func (p *page) waitForForm(pattern string) {
	p.t.Helper()
	p.waitFor(fmt.Sprintf("new RegExp(%q).test([...new FormData(document.querySelector('dialog[open] form')).values()].join())", pattern))
}

// closure is what the tests read of a lock's closure.
type closure struct {
	By, Reason string
	Until      time.Time
}

func (n *node) closures(name string) []closure {
	n.t.Helper()
	var response struct{ Lock struct{ Closures []closure } }
	n.read("locks/get?name="+name, "", &response)
	return response.Lock.Closures
}

// TestClosuresAddUp adds a short closure to two long ones, and edits and ends those of the other operators.
func TestClosuresAddUp(t *testing.T) {
	n := serve(t).ready()
	n.hold("deploy", "ann")
	p := openPage(t, n, "#/lock/deploy")
	p.waitForText("held, exclusive")
	n.call("locks/close", object{"name": "deploy", "duration": "3d", "by": "maria", "reason": "freeze"}, "")
	n.call("locks/close", object{"name": "deploy", "duration": "2d", "by": "omar", "reason": "audit"}, "")
	p.waitForAll(".closures button", "Open…,Edit…,Open…,Edit…")
	p.do(click(closeButton))
	p.waitForMatch("dialog", "Staysclosed by maria .*; closed by omar ")
	p.waitForForm("^1h,$")
	p.submit(nil)
	p.waitForMatch("#confirmation", `^Closed deploy until [^.]*\. It opens only on [^.]*: closed by maria .*: freeze; closed by omar `)
	p.waitForMatch(".closures li:nth-child(3)", "^closed by console-")
	p.checkAccessibility("several closures")

	before := n.closures("deploy")[0]
	p.do(click(editButton))
	p.waitForForm("^(3d|2d23h),freeze$")
	p.waitForMatch("dialog", "keeps the name maria")
	p.checkAccessibility("the dialog that edits a closure")
	p.submit(map[string]string{"reason": "long freeze"})
	p.waitForMatch("#confirmation", "This has replaced the closure by maria")
	all := n.closures("deploy")
	edited := all[len(all)-1]
	if len(all) != 3 || edited.By != "maria" || edited.Reason != "long freeze" || edited.Until.Sub(before.Until).Abs() > 5*time.Second {
		t.Errorf("closures = %v, want three, the last by maria with a new reason and the end %v", all, before.Until)
	}

	p.waitForMatch(".closures li:first-child", "^closed by omar ")
	p.do(click(editButton))
	n.call("locks/close", object{"name": "deploy", "duration": "5d", "by": "omar", "reason": "longer audit"}, "")
	p.submit(nil)
	p.waitForMatch("dialog [role=alert]", "already ended or been replaced")
	p.press(kb.Escape)

	p.waitForMatch(".closures li:nth-child(2)", "^closed by maria ")
	p.do(click(".closures li:nth-child(2) button"))
	p.submit(nil)
	p.waitForMatch(warning, `^Ended the closure of deploy\. It stays closed until .*: closed by console-.*; closed by omar `)
	p.waitForText("closure by maria ended by anonymous")
}

func TestMistypedFreezeIsNotConfirmed(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	n.hold("deploy/web", "ann")
	p := openPage(t, n, "#/lock/deploy%2F")
	p.do(click(closeButton))
	p.submit(nil)
	p.waitForMatch("dialog [role=alert]", "deploy/")
	p.press(kb.Escape)

	p.goTo("#/lock/deplyo")
	p.waitForAll(closeButton, "Close…")
	p.do(click(closeButton))
	p.submit(map[string]string{"reason": "typo"})
	p.waitForMatch(warning+" strong", "deplyo")
	p.waitForMatch(".closures", "typo")
	p.checkAccessibility("a warning")
	p.do(click("#confirmation .undo"))
	p.waitForMatch("#confirmation:has(.met)", `^Ended the closure of deplyo\. It is now open\.`)
	p.waitForAll(".head [role=status]", "free")
}

func TestClosureInAnotherYearShowsTheYear(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	n.call("locks/close", object{"name": "job", "duration": "365d"}, "")
	p := openPage(t, n, "#/lock/job")
	year := n.closures("job")[0].Until.Local().Year()
	if year == time.Now().Year() {
		t.Skip("the longest closure ends in this leap year")
	}
	p.waitForMatch(".closures", fmt.Sprint("until .*", year))
	p.waitForMatch(".head [role=status]", fmt.Sprint("^closed until .*", year))
	p.bars(fmt.Sprintf(`^Closed since \w+ \d+ [\d:]+ by .* until .*%d`, year))
}

func TestOpenDuringLockDelay(t *testing.T) {
	n := serve(t).ready()
	n.take("job", object{"ttl": "1h", "lockDelay": "5m"})
	n.call("locks/close", object{"name": "job", "duration": "3h"}, "")
	n.call("locks/force-release", object{"name": "job"}, "")
	p := openPage(t, n, "#/lock/job")
	p.do(click(openButton))
	p.submit(nil)
	p.waitForMatch(warning+" p", `^Ended the closure of job\. It is still in lock-delay, [45]m\w* left\.$`)
}

// TestRecallInGraphNamesClosure recalls a holder at the end of a chain, whose first lock is closed.
func TestRecallInGraphNamesClosure(t *testing.T) {
	n := serve(t).ready()
	n.hold("schema", "ann")
	lease := n.call("leases/grant", object{"ttl": "1h", "owner": "bob"}, "")["leaseId"]
	n.call("locks/acquire", object{"names": []string{"deploy"}, "leaseId": lease}, "")
	n.enqueue(object{"names": []string{"schema"}, "leaseId": lease})
	n.enqueue(object{"names": []string{"deploy"}, "owner": "eve"})
	n.call("locks/close", object{"name": "deploy", "duration": "3h", "by": "maria", "reason": "freeze"}, "")
	p := openPage(t, n, "#/lock/deploy")
	p.do(click(".graph button"))
	const note = "A waiter for deploy stays blocked: closed by maria .*: freeze"
	p.waitForMatch("dialog", "^Recall schema.*"+note)
	p.submit(nil)
	p.waitForMatch("#confirmation", note)
}

func TestComplaintsNameTheClosure(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir(), "--expectations", expectationsFile(t, "- {lock: scheduler, vacant-at-most: 1s}")).ready()
	n.hold("outbox/workers/1/2-0000000a", "worker")
	for _, name := range []string{"scheduler", "outbox/items/eu-7"} {
		n.call("locks/close", object{"name": name, "duration": "3h", "by": "maria", "reason": "freeze"}, "")
	}
	n.enqueue(object{"names": []string{"free", "scheduler"}, "owner": "bob"})
	p := openPage(t, n, "#/leases?owner=bob")
	p.do(click("tbody a[href^='#/lease/']"))
	p.waitForMatch(".plain li", "^waiting schedulerclosed by maria until .*: freeze$")
	p.waitForMatch(".plain li", "^waiting free$")
	p.checkAccessibility("a lease behind a closure")
	p.goTo("#/workers")
	p.waitForMatch(".plain li", "2 without an owneritem eu-7 is closed by maria until .*: freeze$")
	p.checkAccessibility("a closed item")
	p.goTo("#/overview")
	p.waitForMatch(".unmet .reason", "closed by maria .*freeze")
}

// TestLostOpenKeepsMinHold drops the response to Open. The repeated request must neither fail nor end the minimum hold time.
func TestLostOpenKeepsMinHold(t *testing.T) {
	n := serve(t).ready()
	n.call("locks/acquire", object{"names": []string{"job"}, "ttl": "1h", "owner": "ann", "holdAtLeast": "2h"}, "")
	n.call("locks/close", object{"name": "job", "duration": "3h", "by": "maria"}, "")
	p := openPage(t, n.interceptFirst("/v1/locks/open", loseResponse), "#/lock/job")
	p.waitForAll(openButton, "Open…,Edit…")
	p.do(click(openButton))
	p.waitForMatch("dialog", `Endsclosed by maria .*Staysclosed by ann .*\(minimum hold time\).*The lock still stays closed`)
	p.submit(nil)
	p.waitForMatch(warning, `^That closure of job has already ended or been replaced\. It stays closed: closed by ann .*minimum hold time`)
	p.waitForMatch(".closures", "^Closedclosed by ann ")
	p.do(click(openButton))
	p.submit(nil)
	p.waitForMatch("#confirmation", "^Ended the minimum hold time of job")
	p.waitForAll(".cards h3, .closures", "ann")
}

// TestClosureEscapesUserText uses each sample as an operator's name, a reason and a slot's name.
func TestClosureEscapesUserText(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	p := openPage(t, n, "#/locks")
	for i, text := range usertext.Samples {
		name, slot := fmt.Sprint("pool", i), text
		if strings.TrimSpace(text) != text || strings.ContainsFunc(text, func(r rune) bool { return r == ',' || unicode.IsControl(r) }) {
			slot = "plain"
		}
		n.call("locks/close", object{"name": name, "duration": "2h", "by": text, "reason": text, "slot": slot, "slots": []string{slot}}, "")
		n.enqueue(object{"names": []string{name}, "slots": []string{slot}})
		check := func(selectors ...string) {
			t.Helper()
			for _, selector := range selectors {
				p.waitFor(fmt.Sprintf("[...document.querySelectorAll('%s bdi')].some(e => e.textContent === %q)", selector, escape.Value(text)))
			}
			all := get(p, chromedp.Evaluate[string](`document.body.textContent + [...document.querySelectorAll('.line')].map(e => e.title)`))
			if strings.ContainsFunc(strings.ReplaceAll(all, "\n", " "), escape.Hidden) {
				t.Errorf("the page with %q has a hidden character", text)
			}
			p.assertTrue("!document.querySelector('body script, b[title]')")
		}
		p.goTo("#/locks?prefix=" + name)
		check(".list .line")
		p.goTo("#/lock/" + name)
		p.waitFor("document.querySelector('.graph .lock')")
		p.do(click(openButton))
		check(".closures", ".queue", ".events", "dialog")
		p.submit(nil)
		p.waitFor("!document.querySelector('dialog, .closures')")
		if slot == text {
			check(".cards", ".slots")
		}
	}
}

func TestClosureDoesNotHideTheGracePeriod(t *testing.T) {
	old, backup, dir := serve(t, "--data-dir", t.TempDir()).ready(), filepath.Join(t.TempDir(), "saved"), filepath.Join(t.TempDir(), "data")
	old.call("locks/acquire", object{"names": []string{"job"}, "ttl": "30m"}, "")
	old.call("locks/close", object{"name": "job", "duration": "3h", "by": "maria"}, "")
	for _, args := range [][]string{{"backup", backup, "--endpoints", old.grpc}, {"restore", backup, "--data-dir", dir}} {
		if out, err := exec.Command(binary, append([]string{"cluster"}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", args[0], err, out)
		}
	}
	p := openPage(t, serve(t, "--data-dir", dir).ready(), "#/locks")
	p.waitForMatch("main", `in the grace period, (29|30)m.*closed by maria`)
	p.goTo("#/lock/job")
	p.waitForMatch(".head [role=status]", `^closed until .*; in the grace period, (29|30)m`)
	p.goTo("#/lock/other")
	p.waitForMatch(".head [role=status]", `^unavailable after a restore; in the grace period`)
}
