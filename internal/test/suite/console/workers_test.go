package console

import "testing"

func TestWorkersNameFailingItems(t *testing.T) {
	n := serve(t).ready()
	n.hold("mail/workers/1/2-0000000a", "mailer")
	n.hold("shop/outbox/workers/1/2-0000000a", "worker")
	n.call("locks/acquire", object{"names": []string{"shop/outbox/items/eu-7"}, "ttl": "1h", "metadata": object{"distlock.failing": "TimeoutError"}}, "")
	p := openPage(t, n, "#/workers")
	p.waitForText("2 groups")
	p.waitForAll(".failing", "1 failing TimeoutError in item eu-7")
	p.checkAccessibility("a failing item")
	p.do(click("[name=search]"))
	p.press("OUT")
	p.waitForAll(".plain li > a", "shop/outbox")
	p.do(click(".failing a"))
	p.waitForAll("h1", "shop/outbox/items/eu-7")
}
