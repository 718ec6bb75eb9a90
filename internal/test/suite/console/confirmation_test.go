package console

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

const success = "#confirmation:has(.badge.met)"

// evaluate runs a script in the page.
func (p *page) evaluate(script string) {
	p.t.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](script))
}

// failLockReads makes the page's locks/get requests fail with an HTTP status, until the page's readStatus is set to 0.
func (p *page) failLockReads(status string) {
	p.t.Helper()
	p.evaluate(`{
		const real = fetch;
		window.readStatus = ` + status + `;
		window.fetch = async (url, options) => readStatus && url.startsWith('v1/locks/get')
			? Response.json({ message: 'no read today' }, { status: readStatus })
			: real(url, options);
	}`)
}

// openFrozen closes the held lock deploy in maria's name, and opens its page.
func openFrozen(t *testing.T) (*node, *page) {
	t.Helper()
	n := serve(t).ready()
	n.hold("deploy", "ann")
	n.call("locks/close", object{"name": "deploy", "duration": "3h", "by": "maria", "reason": "freeze"}, "")
	p := openPage(t, n, "#/lock/deploy")
	p.waitForAll(openButton, "Open…,Edit…")
	return n, p
}

func TestOpenWarnsWithoutReadingTheLock(t *testing.T) {
	n, p := openFrozen(t)
	p.failLockReads("503")
	p.do(click(openButton))
	n.call("locks/close", object{"name": "deploy", "duration": "5h", "by": "maria", "reason": "longer"}, "")
	p.submit(nil)
	p.waitForMatch(warning, `^That closure of deploy has already ended or been replaced\. It may still be closed`)

	p.waitForMatch(".closures", "longer")
	p.do(click(closeButton))
	p.submit(map[string]string{"reason": "backup"})
	p.waitForMatch(success, "^Closed deploy until ")
	p.do(click(openButton))
	p.submit(nil)
	p.waitForMatch(warning, `^Ended the closure of deploy\. It stays closed until .*: backup\.`)
}

func TestEditDependsOnItsCheck(t *testing.T) {
	n, p := openFrozen(t)
	p.do(click(editButton))
	n.call("locks/open", object{"name": "deploy", "by": "maria"}, "")
	p.failLockReads("429")
	p.submit(nil)
	p.waitForMatch("dialog [role=alert]", "^nothing was changed, because the lock could not be checked: no read today$")

	p.evaluate("readStatus = 503")
	p.submit(nil)
	p.waitForMatch("dialog [role=status]", "Waiting for the server")
	p.evaluate("readStatus = 0")
	p.waitForMatch("dialog [role=alert]", "already ended or been replaced")
	if left := n.closures("deploy"); len(left) != 0 {
		t.Errorf("closures = %v, want none", left)
	}
}

// TestClosuresWithoutSignInAddUp also loses a response, whose repeated request must not add a third closure.
func TestClosuresWithoutSignInAddUp(t *testing.T) {
	n := serve(t).ready()
	n.hold("deploy", "ann")
	p := openPage(t, n.interceptFirst("/v1/locks/close", loseResponse), "#/lock/deploy")
	for _, reason := range []string{"freeze", "backup"} {
		p.do(click(closeButton))
		p.waitForForm("^1h,$")
		p.submit(map[string]string{"reason": reason})
		p.waitForMatch(success+" p", `^Closed deploy until [^.]*\.$`)
		p.waitForMatch(".closures", reason)
	}
	if all := n.closures("deploy"); len(all) != 2 {
		t.Fatalf("closures = %v, want the freeze and the backup", all)
	}
	p.do(click(".closures li:nth-child(2) button"))
	p.submit(nil)
	p.waitForMatch(warning, `It stays closed until .*: freeze\.`)
}

func TestSignedInCloseReplacesOwnClosure(t *testing.T) {
	n, token, _ := serveWithPolicy(t, `{prefix: "", allow: [read, watch, acquire, force]}`)
	n.call("locks/close", object{"name": "deploy", "duration": "3d", "reason": "freeze"}, token)
	p := openPage(t, n, "#/lock/deploy")
	p.signIn(token)
	p.waitForMatch(".closures", "freeze")
	p.do(click(closeButton))
	p.waitForMatch("dialog", "Replacesclosed by token:ann until")
	p.submit(map[string]string{"duration": "2h", "reason": "shorter"})
	p.waitForMatch(".closures", "^Closedclosed by token:ann until [^…]*: shorter")
	p.waitForAll(openButton, "Open…,Edit…")
}

func TestRecallOfEndedHold(t *testing.T) {
	for name, tc := range map[string]struct {
		arrives        bool
		selector, want string
	}{
		"lost response": {true, success, `^Recalled job from ann .* The hold has ended\. It is now held by bob`},
		"lost request":  {false, warning, `^The hold of ann .* has already ended, so there is nothing left to recall\. It is now held by bob`},
	} {
		t.Run(name, func(t *testing.T) {
			n := serve(t).ready()
			hold := n.take("job", object{"ttl": "1h"})
			n.enqueue(object{"names": []string{"job"}, "owner": "bob"})
			p := openPage(t, n.interceptFirst("/v1/locks/recall", func(w http.ResponseWriter, r *http.Request, server http.Handler) {
				if tc.arrives {
					server.ServeHTTP(httptest.NewRecorder(), r)
				}
				n.try("locks/release", object{"name": "job", "token": hold["token"]})
				w.WriteHeader(http.StatusBadGateway)
			}), "#/lock/job")
			p.do(click(recallButton))
			p.submit(nil)
			p.waitForMatch(tc.selector, tc.want)
			p.waitForAll(".cards h3, .cards .note, dialog", "bob")
		})
	}
}

// Without sign-in, everybody's recalls have the same name.
func TestRecallOfHoldThatAnotherRecallHasEnded(t *testing.T) {
	n := serve(t).ready()
	hold := n.take("job", object{"ttl": "1h"})
	p := openPage(t, n.interceptFirst("/v1/locks/recall", func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		n.try("locks/recall", object{"name": "job", "token": hold["token"], "by": "anonymous"})
		n.try("locks/release", object{"name": "job", "token": hold["token"]})
		server.ServeHTTP(w, r)
	}), "#/lock/job")
	p.do(click(recallButton))
	p.submit(nil)
	p.waitForMatch(warning, `^The hold of ann .* has already ended, so there is nothing left to recall\.`)
}

func TestRevokeNamesQueuePositions(t *testing.T) {
	n := serve(t).ready()
	n.hold("schema", "ann")
	lease := n.call("leases/grant", object{"ttl": "1h", "owner": "bob"}, "")["leaseId"]
	n.call("locks/acquire", object{"names": []string{"deploy"}, "leaseId": lease}, "")
	n.enqueue(object{"names": []string{"schema", "cache"}, "leaseId": lease})
	p := openPage(t, n, "#/leases?owner=bob")
	p.do(click("tbody a[href^='#/lease/']"), click("main .danger"))
	p.waitForMatch("dialog", `bob will immediately lose 1 lock: deploy\. It will also lose 2 queue positions: (cache, schema|schema, cache)\.`)
}

func TestErrorsQuoteOnlyTypedDurations(t *testing.T) {
	n, p := openFrozen(t)
	p.do(click(editButton))
	p.submit(map[string]string{"duration": "104w2d"})
	p.waitForMatch("dialog [role=alert]", ", got 104w2d$")
	p.press(kb.Escape)

	// The page's estimate of the server's time leaves the freeze with more than a year, and then with nothing.
	n.call("locks/close", object{"name": "deploy", "duration": "1y", "by": "maria", "reason": "longest"}, "")
	p.waitForMatch(".closures", "longest")
	p.do(click(editButton))
	p.evaluate("window.realNow = Date.now; Headers.prototype.get = () => null; Date.now = () => realNow() - 60_000")
	p.submit(map[string]string{"reason": "edited"})
	p.waitForMatch(".closures", "edited")
	p.do(click(editButton))
	p.evaluate("Date.now = () => realNow() + 400 * 86_400_000")
	p.submit(nil)
	p.waitForMatch("dialog [role=alert]", "^the closure has run out meanwhile")
}
