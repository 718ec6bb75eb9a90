package console

import (
	"encoding/json"
	"net/http"
	"testing"
)

const electionRows = ".list td:is(.name, .who)"

// candidate returns a request for an election's lock.
func candidate(name, owner string) object {
	return object{"names": []string{name}, "ttl": "1h", "owner": owner, "metadata": object{"value": owner + ":80"}}
}

// TestElectionsWithoutLeader covers an expected election, one with only a candidate, and one whose last leader goes.
func TestElectionsWithoutLeader(t *testing.T) {
	for name, locks := range map[string]int{"all locks are cached": 3, "the server filters": 20_000} {
		t.Run(name, func(t *testing.T) {
			file := expectationsFile(t, "- {lock: expected, vacant-at-most: 1m}\n- {lock: plain, vacant-at-most: 1m}\n")
			n := serve(t, "--data-dir", t.TempDir(), "--expectations", file).ready()
			n.hold("plain", "cron")
			n.hold("mutex", "web")
			n.call("locks/close", object{"name": "closed", "duration": "2h"}, "")
			n.enqueue(candidate("closed", "standby"))
			token := n.call("locks/acquire", candidate("scheduler", "alice"), "")["hold"].(object)["token"]
			p := openPage(t, n.intercept(map[string]http.HandlerFunc{"/v1/cluster/status": func(w http.ResponseWriter, _ *http.Request) {
				var status object
				n.read("cluster/status", "", &status)
				status["locks"] = locks
				json.NewEncoder(w).Encode(status)
			}}), "#/cluster")
			p.waitForHealth("cluster healthy", "")
			p.goTo("#/elections")
			p.waitForText("2 leaders, 2 elections without a leader")
			p.waitForAll(".list td.name", "closed,expected,plain,scheduler")
			p.checkAccessibility("elections without a leader")

			n.call("locks/release", object{"name": "scheduler", "token": token}, "")
			p.waitForText("1 leader, 3 elections without a leader")
			p.do(click("[name=search]"))
			p.press("sched")
			p.waitForAll(electionRows, "scheduler,no leader")
			n.call("locks/acquire", candidate("scheduler", "bob"), "")
			p.waitForAll(electionRows, "scheduler,bob")
		})
	}
}
