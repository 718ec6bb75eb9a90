package console

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"testing"
)

// intercept returns a proxy for the server that handles some paths itself.
func (n *node) intercept(handlers map[string]http.HandlerFunc) *node {
	mux := http.NewServeMux()
	mux.Handle("/", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", n.http }})
	for path, handler := range handlers {
		mux.Handle(path, handler)
	}
	proxy := httptest.NewServer(mux)
	n.t.Cleanup(proxy.Close)
	n.t.Cleanup(proxy.CloseClientConnections) // a watch never closes by itself
	return &node{t: n.t, http: proxy.Listener.Addr().String()}
}

// pollFaster shortens the two seconds between the page's status requests.
func (p *page) pollFaster() {
	p.t.Helper()
	p.waitFor("(wait => window.setTimeout = (run, ms) => wait(run, ms === 2000 ? 50 : ms))(setTimeout)")
}

// waitForHealth waits until the header shows a label, and the banner contains a text.
func (p *page) waitForHealth(label, banner string) {
	p.t.Helper()
	p.waitFor(fmt.Sprintf("(e => e?.checkVisibility() && e.textContent === %q)(document.querySelector('.health .mark'))", label))
	p.waitFor(fmt.Sprintf("document.querySelector('#notice').innerText.includes(%q)", banner))
}

// TestHealthOnEveryPage stops the members of a cluster one by one, and watches on a phone.
func TestHealthOnEveryPage(t *testing.T) {
	nodes, leader := cluster(t)
	first, second := (leader+1)%3, (leader+2)%3
	p := openPage(t, nodes[leader], "#/")
	p.pollFaster()
	p.size(360, 800)
	p.waitForHealth("cluster healthy", "")

	nodes[first].kill()
	for _, view := range views {
		p.goTo(view.at)
		p.waitForAll("h1", view.title)
		p.waitForHealth("degraded", fmt.Sprintf("Member n%d is down. One more failure can stop the cluster.", first+1))
	}

	p.goTo("#/overview")
	p.waitFor("/^(Welcome|Needs attention)/.test(document.querySelector('main h2').textContent)")
	nodes[second].kill()
	p.waitForHealth("no leader", "sees no leader")
	p.goTo("#/cluster")
	p.waitForHealth("no leader", fmt.Sprintf("Member n%d sees no leader, and cannot reach n%d and n%d.", leader+1, min(first, second)+1, max(first, second)+1))

	nodes[leader].kill()
	p.waitForHealth("unreachable", "Open the console of another member.")
	p.waitFor("document.body.classList.contains('old')")
}

// TestHealthVerdicts checks what the page concludes from a status. The proxy blocks the metrics, which must not matter.
func TestHealthVerdicts(t *testing.T) {
	member := func(id string, changes object) object {
		m := object{"id": id, "role": "voter", "healthy": true, "appliedIndex": 5000, "version": "1.0.0", "policy": "aaaa", "peerAddress": id + ":50052"}
		maps.Copy(m, changes)
		return m
	}
	n := serve(t).ready()
	var status object
	n.read("cluster/status", "", &status)
	var response atomic.Value
	report := func(leader string, third object) {
		status["nodeId"], status["leader"] = "a", leader
		status["members"] = []object{member("a", object{"leader": leader == "a"}), member("b", nil), member("c", third)}
		text, err := json.Marshal(status)
		if err != nil {
			t.Fatal(err)
		}
		response.Store(text)
	}
	report("a", nil)
	p := openPage(t, n.intercept(map[string]http.HandlerFunc{
		"/metrics":           http.NotFound,
		"/v1/cluster/status": func(w http.ResponseWriter, _ *http.Request) { w.Write(response.Load().([]byte)) },
	}), "#/cluster")
	p.pollFaster()

	down := object{"healthy": false, "appliedIndex": 0, "version": "", "policy": ""}
	for _, c := range []struct {
		leader               string
		third                object
		label, banner, cards string
	}{
		{"a", object{"appliedIndex": 4990}, "cluster healthy", "", "a leader,b voter,c voter"},
		{"a", object{"healthy": false, "appliedIndex": 7}, "degraded", "Member c is behind. One more failure can stop the cluster.", "a leader,b voter,c behind"},
		{"a", object{"healthy": false, "appliedIndex": 7, "role": "learner"}, "degraded", "Member c is behind.", "a leader,b voter,c behind"},
		{"a", object{"policy": ""}, "degraded", "The members have different policies. Deploy the same policy file to all of them.", "a leader,b voter,c voter"},
		{"", nil, "no leader", "Member a sees no leader. No locks are granted until one is elected.", "a voter,b voter,c voter"},
		{"a", down, "degraded", "Member c is down. One more failure can stop the cluster.", "a leader,b voter,c down"},
	} {
		report(c.leader, c.third)
		p.waitForAll("#notice p", c.banner)
		p.waitForAll(".health .mark", c.label)
		p.waitForAll(".cards h3", c.cards)
	}
	status["settings"] = object{"differences": []object{
		{"name": "max-ttl", "variants": []object{{"members": []string{"a"}, "value": "1h"}, {"members": []string{"b"}, "value": "2h"}}},
		{"name": "tokens", "variants": []object{{"members": []string{"a"}, "value": ""}, {"members": []string{"b"}, "value": ""}}},
	}}
	report("a", down)
	p.waitForHealth("degraded", "The members have different files for --tokens.")
	p.waitForAll(".differences li", "--max-ttl 1h on a; 2h on b,--tokens one file on a; another file on b")
	if text := p.text(); strings.Count(text, "Policy") != 2 {
		t.Errorf("page = %q, want a policy only for the two members that respond", text)
	}
	p.checkAccessibility("a degraded cluster")
}

func TestLargestClientsNearLimit(t *testing.T) {
	report := object{
		"usage": []object{{"of": "leases", "used": 99, "most": 100}, {"of": "locks", "used": 99, "most": 100}, {"of": "waiters", "used": 99, "most": 100}},
		"consumers": []object{
			{"of": "leases", "used": 90, "owner": "web-1:", "ownerIsPrefix": true}, {"of": "leases", "used": 9, "principal": "token:victim"},
			{"of": "locks", "used": 9, "principal": "token:victim"}, {"of": "waiters", "used": 99, "owner": ""}, {"of": "watches", "used": 3, "address": "10.0.0.7"},
		},
	}
	respond := func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(report) }
	n := serve(t).ready().intercept(map[string]http.HandlerFunc{"/v1/cluster/health": respond})
	p := openPage(t, n, "#/cluster")
	p.waitForAll(".consumers li", "leases: owners that begin with web-1: (90), token:victim (9),locks: token:victim (9),"+
		"waiters: clients without an owner (99),watches: 10.0.0.7 (3)")
	p.waitForAll(".remedy code", "distlock lease revoke --owner-prefix web-1:")
}

// TestOutageIsAnnouncedOnce visits every page while the server is down.
func TestOutageIsAnnouncedOnce(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	n.seedShop()
	p := openPage(t, n, "#/overview")
	p.pollFaster()
	p.waitForText("Mostly behind")
	n.kill()
	p.waitForHealth("unreachable", "Reconnecting. Showing data from")
	p.do(click(".contention .age button"))
	p.waitForAll(heading, "Health is unknown")
	const isQuiet = "document.querySelectorAll('#notice p').length === 1 && !/not responding|Unavailable|Failed/.test(document.querySelector('main').innerText)"
	p.assertTrue(isQuiet)
	for _, view := range []string{"#/locks?search=orders", "#/leases", "#/lease/1", "#/overview"} {
		p.goTo(view)
		p.waitForText("Not loaded yet")
		p.assertTrue(isQuiet)
	}
}
