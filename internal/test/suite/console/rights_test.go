package console

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// serveWithPolicy starts a server whose only user, token:ann, has the given rules. setRules replaces them.
func serveWithPolicy(t *testing.T, rules string) (n *node, token string, setRules func(string)) {
	t.Helper()
	policy := filepath.Join(t.TempDir(), "policy")
	tokens := filepath.Join(t.TempDir(), "tokens")
	write := func(rules string) {
		if rules == "" {
			writeFile(t, policy, `bindings: [{role: operator, principals: ["token:other"]}]`)
			return
		}
		writeFile(t, policy, `{roles: {team: {rules: [`+rules+`]}}, bindings: [{role: team, principals: ["token:ann"]}]}`)
	}
	write(rules)
	out, err := exec.Command(binary, "token", "new", "ann", "--tokens", tokens).Output()
	if err != nil {
		t.Fatal(err)
	}
	n = serve(t, "--policy", policy, "--tokens", tokens).ready()
	return n, strings.TrimSpace(string(out)), func(rules string) {
		write(rules)
		n.reload()
	}
}

func TestOpenPageFollowsPolicy(t *testing.T) {
	reads := func(prefix string) string {
		return `{prefix: "", allow: [acquire]}, {prefix: "` + prefix + `", allow: [read, watch]}`
	}
	n, token, setRules := serveWithPolicy(t, reads("shop/"))
	for _, name := range []string{"shop/cart", "mail/queue"} {
		n.call("locks/acquire", object{"names": []string{name}, "ttl": "1h", "owner": "worker"}, token)
	}
	p := openPage(t, n, "#/locks")
	p.pollFaster()
	p.signIn(token)
	p.waitForAll(".list td.name a", "shop/cart")
	setRules(reads("mail/"))
	p.waitForAll(".list td.name a", "mail/queue")

	p.goTo("#/lock/mail%2Fqueue")
	p.waitForText("worker")
	setRules("")
	p.waitForAll("h1", "Access denied")
	setRules(reads("mail/"))
	p.waitForText("worker")
}

// TestRefusedLockLeavesTheCache refuses the reads while the rights seem unchanged, as another member's policy would.
func TestRefusedLockLeavesTheCache(t *testing.T) {
	n := serve(t).ready()
	n.hold("job", "worker")
	n.hold("report", "worker")
	p := openPage(t, n, "#/locks")
	p.waitForAll(".list td.name a", "job,report")
	p.failLockReads("403")
	p.goTo("#/lock/job")
	p.waitForText("no read today")
	p.assertTrue("!document.querySelector('.cards')")
	p.goTo("#/locks")
	p.waitForAll(".list td.name a", "report")

	n.call("locks/close", object{"name": "report", "duration": "1h"}, "") // the list then reads the lock again
	p.waitFor("!document.querySelector('.list td.name a')")
}
