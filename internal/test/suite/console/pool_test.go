package console

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// phoneJob returns a request for one of some slots of the lock phones.
func phoneJob(owner string, slots ...string) object {
	return object{"names": []string{"phones"}, "ttl": "1h", "owner": owner, "slots": slots}
}

// closeOtherSlot closes a slot that the dialog does not offer.
func (p *page) closeOtherSlot(name string) {
	p.t.Helper()
	p.do(click(closeSlotButton))
	p.waitFor("document.querySelector('dialog[open] select')")
	p.press(kb.End)
	p.do(chromedp.SendKeys("dialog input[name=slot]", name))
	p.checkAccessibility("the dialog that closes a slot")
	p.submit(nil)
}

// TestViewsShowSlotNames uses lists that differ, so that no slot's number is its position in the first list.
func TestViewsShowSlotNames(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	p := openPage(t, n, "#/lock/phones")
	p.waitForText("This lock is not held")
	ann := n.call("locks/acquire", phoneJob("ann", "pixel7", "iphone"), "")["hold"].(object)
	n.call("locks/acquire", phoneJob("bob", "galaxy"), "")
	n.call("locks/close", object{"name": "phones", "slot": "iphone", "duration": "3h", "by": "maria", "reason": "cracked"}, "")
	n.enqueue(phoneJob("eve", "galaxy"))
	n.enqueue(phoneJob("joe", "iphone"))
	p.waitForMatch(".cards li", "^ann.*Slotpixel7")
	p.waitForMatch(".cards li", "^bob.*Slotgalaxy")
	p.waitForMatch(".slots", "^Its holders and waiters list slots galaxy, iphone, pixel7")
	p.waitForMatch(".queue li", "^eve .*lists slot galaxyslot galaxy held by bob$")
	p.waitForMatch(".queue li", "^joe .*lists slot iphoneslot iphone closed by maria .*: cracked$")
	p.waitFor("[...document.querySelectorAll('.graph .held')].map(e => e.ariaDescription).join() === 'end of the chain, slot galaxy'")
	p.waitForMatch(".events li", `granted, token \d+, slot galaxy`)
	p.checkAccessibility("a pool")

	p.goTo("#/locks")
	p.waitForMatch(".list .who", `^ann \(pixel7\) and 1 moreslot iphone closed`)
	p.checkAccessibility("a list with a closed slot")
	p.goTo("#/overview")
	p.waitForMatch(".ranking li", "eve is waiting and lists slot galaxy; ")
	p.goTo(fmt.Sprintf("#/lease/%.0f", ann["leaseId"]))
	p.waitForMatch(".plain li", `phones \(slot pixel7\) for `)
	p.goTo("#/leases?owner=joe")
	p.do(click("tbody a[href^='#/lease/']"))
	p.waitForMatch(".plain li", "^waiting phonesslot iphone closed by maria")

	n.call("locks/release", object{"name": "phones", "token": ann["token"], "outcome": object{"succeeded": true}}, "")
	p.goTo("#/lock/phones")
	p.bars(`^ann, .*, slot pixel7\. Held .* Released\.`)
	p.waitForMatch(".outcomes", "by ann on slot pixel7")
}

func TestCloseAndOpenSlot(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	hold := n.call("locks/acquire", phoneJob("ann", "pixel7", "iphone"), "")["hold"].(object)
	p := openPage(t, n, "#/lock/phones")
	p.do(click(closeSlotButton))
	p.waitForAll("dialog option, dialog [name=list]", ",iphone,pixel7,Another name…")
	p.submit(nil)
	p.waitForMatch("dialog [role=alert]", "no slot is given")
	p.submit(map[string]string{"slot": "pixel7", "reason": "cracked screen", "duration": "7d"})
	p.waitForMatch("#confirmation:has(.met)", "^Closed slot pixel7 of phones until ")
	p.waitForAll(".head [role=status]", "held, shared, 1 of at most 2, 1 slot closed")
	p.waitForMatch(".closures li", `Token \d+ still holds it`)
	p.bars(`^Slot pixel7 closed since .* reason: cracked screen\.`)
	p.do(click(recallButton))
	p.waitForMatch("dialog", "No waiter gets a closed slot: slot pixel7 closed")
	p.press(kb.Escape)

	p.closeOtherSlot("ipohne")
	p.waitForMatch(warning+" strong", "ipohne")
	p.waitForMatch(".closures li", "^slot ipohne .*No holder or waiter lists this slot")
	p.checkAccessibility("a misspelled slot")
	p.do(click(".closures li:nth-child(2) button + button"))
	p.submit(map[string]string{"duration": "9d", "reason": "edited"})
	p.waitForMatch(".closures li", "^slot ipohne .*: edited")
	p.do(click("#confirmation .undo"))
	p.waitForMatch("#confirmation", "^Restored the earlier closure of phones: slot ipohne closed by console-\\w+ for another ")
	p.waitForMatch(".closures li", "^slot ipohne closed by console-\\w+ for another ")
	p.do(click(".closures li:nth-child(2) button"))
	p.waitForAll("dialog h2", "Open slot ipohne of phones")
	p.checkAccessibility("the dialog that opens a slot")
	p.submit(nil)
	p.waitForMatch(".events li", `closure of slot ipohne by console-\w+ ended by anonymous`)

	p.do(click(closeSlotButton))
	p.submit(map[string]string{"slot": "iphone"})
	p.waitForMatch(".head [role=status]", "^held, shared, 1 of at most 2, no slot is open")
	n.call("locks/release", object{"name": "phones", "token": hold["token"]}, "")
	p.waitForAll(".head .mark.closed, .nothing", "closed, no slot is open")
	p.goTo("#/locks")
	p.waitFor("document.querySelector('.dot.closed')")
	p.waitForMatch(".list .who", "^slot pixel7 closed")
}

func TestCloseSlotIsOfferedOnlyForPoolsAndSemaphores(t *testing.T) {
	n := serve(t, "--data-dir", filepath.Join(t.TempDir(), "data")).ready()
	n.call("locks/release", object{"name": "job", "token": n.hold("job", "ann")}, "")
	p := openPage(t, n, "#/lock/job")
	p.bars("^ann, ")
	p.waitForAll(closeButton, "Close…")

	hold := n.call("locks/acquire", phoneJob("ann", "pixel7", "iphone"), "")["hold"].(object)
	n.call("locks/release", object{"name": "phones", "token": hold["token"]}, "")
	p.goTo("#/lock/phones")
	p.closeOtherSlot("iphone")
	p.waitForMatch("#confirmation:has(.met)", "^Closed slot iphone of phones until ")
	p.waitForAll(".head [role=status], .nothing", "not held, 1 slot closed")
	p.do(click(closeSlotButton))
	p.waitForAll("dialog option, dialog [name=list]", ",iphone,pixel7,Another name…")
	p.press(kb.Escape)

	n.call("locks/acquire", object{"names": []string{"gpu"}, "ttl": "1h", "mode": "shared", "limit": 4}, "")
	p.goTo("#/lock/gpu")
	p.waitForText("1 of at most 4")
	p.do(click(closeSlotButton))
	p.waitForText("Slot number, from 0 to 3")
	p.submit(map[string]string{"slot": "0"})
	p.waitForMatch(".closures li", "^slot 0 closed by console-")
}

// TestViewsBlameHolderOfListedSlot gives one host two holds. The older one covers more time, but blocks nobody.
func TestViewsBlameHolderOfListedSlot(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	n.call("locks/acquire", phoneJob("ann:1", "iphone"), "")
	n.call("locks/acquire", phoneJob("bob:1", "galaxy"), "")
	n.call("locks/acquire", phoneJob("bob:2", "pixel7"), "")
	n.enqueue(phoneJob("eve:1", "pixel7"))
	p := openPage(t, n, "#/overview")
	p.waitForAll(".profile td.behind", "bob 100%")
	p.do(click(".profile td.behind a"))
	p.waitForText("The worst moment: bob:2 has held")
	p.waitForMatch(".details", "^bob:2, .*slot pixel7")
	p.bars(`^eve:1, .* for bob:2 \(token \d+\)\.$`)
}

func TestLongestWaitNamesHoldersOfSlots(t *testing.T) {
	var many []string
	for i := range 17 { // one more than the API lists
		many = append(many, fmt.Sprint("s", i))
	}
	n := serve(t).ready()
	for name, wanted := range map[string][]string{"one": {"s1"}, "two": {"s1", "s2"}, "five": many[:5], "cut": many, "closed": {"spare"}} {
		for _, slot := range append([]string{"other"}, many...) {
			n.call("locks/acquire", object{"names": []string{name}, "ttl": "1h", "owner": "on-" + slot, "slots": []string{slot}}, "")
		}
		n.call("locks/close", object{"name": name, "slot": "spare", "duration": "1h"}, "")
		n.enqueue(object{"names": []string{name}, "slots": wanted})
	}
	p := openPage(t, n, "#/overview")
	for name, want := range map[string]string{
		"one": "on-s1", "two": "on-s1, on-s2", "five": "on-s0, on-s1, on-s2 and 2 more", "cut": "on-other and 17 more", "closed": "on-other and 17 more",
	} {
		p.waitForMatch(".ranking li", "^"+name+".*; held by "+want+";")
	}
}
