package console

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// drawnEdges lists the arrows as "from > to", by the boxes that each one's tail and head touch.
const drawnEdges = `[...document.querySelectorAll('.graph .edge')].map(({firstChild: line, lastChild: head}) => {
	const at = ({x, y}) => [...document.querySelectorAll('.graph .node')].find(node => {
		const box = node.querySelector('rect').getBBox();
		return x > box.x && x < box.x + box.width && y > box.y - 2 && y < box.y + box.height + 2;
	})?.querySelector('title').textContent;
	return at(line.getPointAtLength(0)) + ' > ' + at(head.getPointAtLength(0));
}).sort().join('\n')`

// labelsFit is true if the graph needs no scrolling and every label is inside its box.
const labelsFit = `(g => g.scrollWidth <= g.clientWidth)(document.querySelector('.graph')) && [...document.querySelectorAll('.graph .node text')].every(e => {
	const text = e.getBBox(), box = e.parentNode.querySelector('rect').getBBox();
	return text.x >= box.x && text.x + text.width <= box.x + box.width && text.y + text.height <= box.y + box.height;
})`

// TestGraph follows a chain through a request for two locks, with long names, and then closes it to a cycle.
func TestGraph(t *testing.T) {
	const report, payout = "report-29471520-x7k2p:1", "payout-batch-6f7c9d8b54-m4q8z:1"
	const settler, compactor = "payments-settlement-worker-7d9f8b6c5d-x2k9p:1", "ledger-compact-29471400-b5n6v:1"
	const rates, settlement, ledger = "payments/fx-rates", "payments/settlement", "payments/ledger"
	n := serve(t).ready()
	hold := func(name, owner string) any {
		lease := n.call("leases/grant", object{"ttl": "1h", "owner": owner}, "")["leaseId"]
		n.call("locks/acquire", object{"names": []string{name}, "leaseId": lease}, "")
		return lease
	}
	first, last := hold(settlement, settler), hold(ledger, compactor)
	n.enqueue(object{"names": []string{ledger}, "leaseId": first})
	n.enqueue(object{"names": []string{rates, settlement}, "owner": payout})
	n.enqueue(object{"names": []string{rates}, "owner": report})

	p := openPage(t, n, "#/lock/"+rates)
	waitForChain := func(chain ...string) {
		t.Helper()
		var edges []string
		for i := range chain[1:] {
			edges = append(edges, chain[i]+" > "+chain[i+1])
		}
		p.waitFor(fmt.Sprintf("%s === %q.split(',').sort().join('\\n')", drawnEdges, strings.Join(edges, ",")))
	}
	waitForChain(report, rates, payout, settlement, settler, ledger, compactor)
	p.waitForText("The chain ends at " + compactor)
	p.waitForText("also needs " + settlement + ", held by " + settler)

	long := strings.Repeat("W", 200) + "-end"
	n.call("locks/acquire", object{"names": []string{long}, "leaseId": first}, "")
	n.enqueue(object{"names": []string{long}, "leaseId": last})
	waitForChain(report, rates, payout, settlement, settler, ledger, compactor, long, settler)
	p.waitForText("A cycle of waits runs through")
	p.waitForAll(".graph .culprit .detail", "in the cycle,in the cycle")
	p.waitForAll(".graph button", "Recall…,Recall…")
	p.size(360, 800)
	p.waitFor(labelsFit + " && [...document.querySelectorAll('.graph text')].some(e => /^….*-end$/.test(e.textContent))")
	if wide := get(p, chromedp.Evaluate[int]("document.documentElement.scrollWidth")); wide > 360 {
		t.Errorf("page width = %d, want at most 360", wide)
	}
}

// TestEndedLease ends the holder's lease while the lock's page is open, which causes no event.
func TestEndedLease(t *testing.T) {
	n := serve(t).ready()
	lease := n.call("leases/grant", object{"ttl": "1h", "owner": "import"}, "")["leaseId"]
	n.call("locks/acquire", object{"names": []string{"rates"}, "leaseId": lease}, "")
	n.enqueue(object{"names": []string{"rates"}, "owner": "report"})
	p := openPage(t, n, "#/lock/rates")
	p.waitForAll(".graph button", "Recall…")

	n.call("leases/revoke", object{"leaseId": lease, "postpone": true}, "")
	p.waitForText("This hold is being freed, because its lease has ended.")
	p.waitForText("held by import (lease ended)")
	p.waitForText("The holds and waits of an ended lease are being freed.")
	p.waitFor("!document.querySelector('.graph button, .cards button')")
}

// TestRecallAtEndOfChain recalls the holder that blocks the lock's own holder.
func TestRecallAtEndOfChain(t *testing.T) {
	n := serve(t).ready()
	root := n.call("leases/grant", object{"ttl": "1h", "owner": "import"}, "")["leaseId"]
	n.call("locks/acquire", object{"names": []string{"rates", "quotes"}, "leaseId": root}, "")
	lease := n.call("leases/grant", object{"ttl": "1h", "owner": "settlement"}, "")["leaseId"]
	n.call("locks/acquire", object{"names": []string{"ledger"}, "leaseId": lease}, "")
	n.enqueue(object{"names": []string{"rates"}, "leaseId": lease})
	n.enqueue(object{"names": []string{"ledger"}, "owner": "report"})

	p := openPage(t, n, "#/lock/ledger")
	p.waitForAll(".graph .culprit text", "import,end of the chain")
	p.waitForText("This holder is itself waiting")
	p.waitFor(`(() => { // the dialog lists the hold's other locks once the page has fetched its lease
		document.querySelector('dialog')?.remove();
		document.querySelector('.graph button').click();
		return document.querySelector('dialog').innerText.includes('It will also lose 1 other lock in the same hold: quotes.');
	})()`)
	p.waitForAll("dialog h2", "Recall rates")
	p.press(kb.Enter)
	p.waitForAll(".graph .culprit text", "import,end of the chain, recalled")
	p.waitForAll(".graph button", "")
}

// TestInferredWait checks that a step which the server has only inferred looks different from the others.
func TestInferredWait(t *testing.T) {
	n := serve(t).ready()
	n.hold("ledger", "settlement")
	n.enqueue(object{"names": []string{"ledger"}, "owner": "report"})
	const explanation = `{"lock": {"name": "ledger", "waiterCount": 1}, "waiters": [0], "roots": [3], "cycle": [], "parties": [
		{"owner": "report", "leaseId": 2, "waits": [],
			"blockers": [{"name": "ledger", "reason": "held", "holderCount": 1, "limit": 0, "permits": 1, "parties": [1], "closures": []}]},
		{"owner": "settlement", "leaseId": 1, "name": "ledger", "token": 1, "waits": [2], "waitsInferred": true, "blockers": []},
		{"owner": "settlement", "leaseId": 3, "waits": [],
			"blockers": [{"name": "rates", "reason": "held", "holderCount": 1, "limit": 0, "permits": 1, "parties": [3], "closures": []}]},
		{"owner": "import", "leaseId": 4, "name": "rates", "token": 2, "waits": [], "blockers": []}]}`
	p := openPage(t, n.intercept(map[string]http.HandlerFunc{
		"/v1/locks/explain": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, explanation) },
	}), "#/lock/ledger")
	p.waitForAll(".graph .verb", "waits for,held by,may wait for,held by")
	p.waitFor("document.querySelectorAll('.graph .inferred').length === 1")
	p.waitForText("if independent threads or processes share the owner settlement, the chain may end there instead")
}

// TestPageWorksWithoutGraph checks that the rest of the page works if the leader cannot explain waits.
func TestPageWorksWithoutGraph(t *testing.T) {
	n := serve(t).ready()
	n.hold("job", "alice")
	n.enqueue(object{"names": []string{"job"}, "owner": "bob"})
	p := openPage(t, n.intercept(map[string]http.HandlerFunc{
		"/v1/locks/explain": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"message":"the call was refused"}`, http.StatusForbidden)
		},
	}), "#/lock/job")
	p.waitForText("No graph: the call was refused")
	p.waitForAll(".queue .why", "held by alice")
}
