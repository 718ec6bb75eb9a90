package console

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

const (
	recallButton = ".cards .actions button"
	breakButton  = ".cards .danger"
)

// take acquires a lock for ann, and returns the hold.
func (n *node) take(name string, options object) object {
	n.t.Helper()
	options["names"], options["owner"] = []string{name}, "ann"
	return n.call("locks/acquire", options, "")["hold"].(object)
}

// confirmByTyping fills in the dialog's other fields, types its confirmation, and submits it.
func (p *page) confirmByTyping(text string, fields map[string]string) {
	p.t.Helper()
	p.do(chromedp.SendKeys("dialog [name=typed]", text))
	p.submit(fields)
}

// interceptFirst returns a proxy for a server, which passes the first request for a path to handle.
func (n *node) interceptFirst(path string, handle func(w http.ResponseWriter, r *http.Request, server http.Handler)) *node {
	var seen atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.http})
	return n.intercept(map[string]http.HandlerFunc{path: func(w http.ResponseWriter, r *http.Request) {
		if seen.Swap(true) {
			proxy.ServeHTTP(w, r)
		} else {
			handle(w, r, proxy)
		}
	}})
}

func loseResponse(w http.ResponseWriter, r *http.Request, server http.Handler) {
	server.ServeHTTP(httptest.NewRecorder(), r)
	w.WriteHeader(http.StatusBadGateway)
}

func TestRecallShowsRealDeadline(t *testing.T) {
	n := serve(t).ready()
	n.take("job", object{"ttl": "10m"})
	p := openPage(t, n, "#/lock/job")
	for _, within := range []string{"30s", "1h"} {
		p.do(click(recallButton))
		p.submit(map[string]string{"within": within})
		p.waitForMatch("#confirmation", `It must release the lock by .*, in \dm`)
	}
	p.waitForMatch(".cards .note", `\(\dm\d*s? left to release it\)`)
	first := get(p, chromedp.Evaluate[string]("document.querySelector('.cards .note').textContent"))
	p.waitFor(fmt.Sprintf("document.querySelector('.cards .note').textContent !== %q", first))
}

func TestRevokeRefusesWaiterThatGotItsLock(t *testing.T) {
	n := serve(t).ready()
	hold := n.take("job", object{"ttl": "1h"})
	n.enqueue(object{"names": []string{"job"}, "owner": "bob"})
	p := openPage(t, n, "#/leases?owner=bob")
	p.do(click("tbody a[href^='#/lease/']"), click("main .danger"))
	id := get(p, chromedp.Evaluate[string]("location.hash.split('/')[2]"))
	p.waitForMatch("dialog", `bob will immediately lose 1 queue position: job\.`)
	n.call("locks/release", object{"name": "job", "token": hold["token"]}, "")
	p.confirmByTyping(id, nil)
	p.waitForMatch("dialog [role=alert]", "was not revoked, because it has been granted a lock")
	p.press(kb.Escape)

	p.waitForText("Holds (1)")
	p.do(click("main .danger"))
	p.confirmByTyping(id, map[string]string{"reason": "host is dead"})
	p.waitForMatch("#confirmation", "Revoked lease "+id)
	p.waitForText("host is dead")
}

func TestBreakOfFinishedJobKeepsMinHold(t *testing.T) {
	n := serve(t).ready()
	hold := n.take("job", object{"ttl": "1h", "holdAtLeast": "2h"})
	p := openPage(t, n, "#/lock/job")
	p.do(click(breakButton))
	n.call("locks/release", object{"name": "job", "token": hold["token"]}, "")
	p.confirmByTyping("job", nil)
	p.waitForMatch("dialog [role=alert]", "it had already finished")
	var after struct{ Lock struct{ Closures []object } }
	if n.read("locks/get?name=job", "", &after); len(after.Lock.Closures) != 1 {
		t.Errorf("closures = %v, want the minimum hold time", after.Lock.Closures)
	}
}

func TestActionsSayThatWaitersStayBlocked(t *testing.T) {
	n := serve(t).ready()
	n.take("job", object{"ttl": "1h", "holdAtLeast": "2h", "lockDelay": "5m"})
	p := openPage(t, n, "#/lock/job")
	p.waitForMatch(".closures", "minimum hold time")
	const notes = `waiters stay blocked for its lock-delay of 5m\. Waiters stay blocked while the lock is closed by ann .*minimum hold time`
	p.do(click(recallButton))
	p.waitForMatch("dialog", notes)
	p.submit(nil)
	p.waitForMatch("#confirmation", notes)
	p.do(click(breakButton))
	p.waitForMatch("dialog", `also ends the minimum hold time\. If it loses the lock, waiters stay blocked for its lock-delay of 5m`)
	p.confirmByTyping("job", nil)
	p.waitForMatch("#confirmation", `^Broke the hold .* Waiters stay blocked for another [45]m`)
}

func TestSlowBreakShowsProgressAndResult(t *testing.T) {
	for name, leave := range map[string]func(*page){
		"Escape": func(p *page) {
			p.press(kb.Escape, kb.Escape)
			p.waitFor("document.querySelector('dialog[open] footer button').disabled")
		},
		"Back": func(p *page) {
			p.do(chromedp.Evaluate[chromedp.Void]("history.back()"))
			p.waitFor("!document.querySelector('dialog')")
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := serve(t).ready()
			n.take("job", object{"ttl": "1h"})
			proceed := make(chan struct{})
			p := openPage(t, n.interceptFirst("/v1/locks/force-release", func(w http.ResponseWriter, r *http.Request, server http.Handler) {
				select {
				case <-proceed:
					server.ServeHTTP(w, r)
				case <-t.Context().Done():
				}
			}), "#/locks")
			p.do(click("a[href='#/lock/job']"), click(breakButton))
			p.confirmByTyping("job", nil)
			p.waitForMatch("dialog [role=status]", "Waiting for the server")
			leave(p)
			close(proceed)
			p.waitForMatch("#confirmation", "^Broke the hold of ann")
		})
	}
}

func TestLostBreakShowsResult(t *testing.T) {
	n := serve(t).ready()
	n.take("job", object{"ttl": "1h"})
	n.enqueue(object{"names": []string{"job"}, "owner": "bob"})
	p := openPage(t, n.interceptFirst("/v1/locks/force-release", loseResponse), "#/lock/job")
	p.do(click(breakButton))
	p.confirmByTyping("job", nil)
	p.waitForMatch("#confirmation", "^Broke the hold of ann .* It is now held by bob")
}

func TestBackClosesDialog(t *testing.T) {
	n := serve(t).ready()
	n.take("job", object{"ttl": "1h"})
	p := openPage(t, n, "#/locks")
	p.do(click("a[href='#/lock/job']"), click(breakButton))
	p.waitForMatch("dialog[open]", "Break the hold")
	p.do(chromedp.Evaluate[chromedp.Void]("history.back()"))
	p.waitFor("!document.querySelector('dialog')")
}

// TestOwnHoldCanBeRecalledWithoutForce checks the offer against what the server then accepts.
func TestOwnHoldCanBeRecalledWithoutForce(t *testing.T) {
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	const rules = `{roles: {user: {rules: [{prefix: "", allow: [acquire, read, watch]}]}}, bindings: [{role: user, principals: [anonymous]}]}`
	if err := os.WriteFile(policy, []byte(rules), 0o600); err != nil {
		t.Fatal(err)
	}
	n := serve(t, "--policy", policy).ready()
	n.take("job", object{"ttl": "1h"})
	p := openPage(t, n, "#/lock/job")
	p.waitForAll(recallButton, "Recall…")
	p.waitForText("To break this hold, anonymous needs the force verb")
	p.do(click(recallButton))
	p.submit(nil)
	p.waitForMatch("#confirmation", "^Recalled job")
}
