package console

import "testing"

// TestReplacingWaiters checks that the live queue has the server's order, and that an overtaken wait names the winner.
func TestReplacingWaiters(t *testing.T) {
	n := serve(t).ready()
	held := n.call("locks/acquire", object{"names": []string{"deploy"}, "ttl": "1h", "owner": "v1"}, "")["hold"].(object)
	n.enqueue(object{"names": []string{"deploy"}, "owner": "plain"})
	p := openPage(t, n, "#/lock/deploy")
	p.waitForAll(".queue b", "plain")
	for _, owner := range []string{"v2", "v3"} {
		n.enqueue(object{"names": []string{"deploy"}, "owner": owner, "replace": object{"within": "1h"}})
		p.waitForText(owner + " (replacing)")
	}
	p.waitForAll(".queue b", "v3,v2,plain")
	openPage(t, n, "#/").waitForText("plain is waiting") // the longest wait is the last in the queue
	n.call("locks/release", object{"token": held["token"], "leaseId": held["leaseId"]}, "")
	p.waitForText("wait replaced by v3")
	p.waitForAll(".queue b", "plain")
}

func TestReplacedRunNamesItsSuccessor(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir(), "--expectations", expectationsFile(t, "- {lock: jobs/backup, never-fails: true}\n")).ready()
	n.waitForRecording()
	token := n.hold("jobs/backup", "v1")
	n.enqueue(object{"names": []string{"jobs/backup"}, "owner": "v2", "replace": object{"within": "1h"}})
	n.call("locks/release", object{"name": "jobs/backup", "token": token}, "")
	const reason = `its last run, by v1, was replaced by v2 and ended \w+ ago without an outcome$`
	p := openPage(t, n, "")
	p.waitForMatch("td.reason", reason)
	p.do(click(unmetNames))
	p.waitForMatch(".outcomes dd", reason)
	p.waitForMatch(".outcomes", "Last outcomenone, released after a recall by v2")
}
