package console

import "testing"

// TestProgress checks that an open page shows a holder's report with its age, and shows the report as text.
func TestProgress(t *testing.T) {
	n := serve(t).ready()
	hold := n.call("locks/acquire", object{"names": []string{"backfill"}, "ttl": "1h", "owner": "ann"}, "")["hold"].(object)
	p := openPage(t, n, "#/lock/backfill")
	p.waitForText("ann")
	n.call("locks/set-metadata", object{"name": "backfill", "token": hold["token"], "metadata": object{"progress": "<b>19</b>/400"}}, "")
	p.waitForMatch(".cards li", `Progress\s*<b>19</b>/400, reported \d+s ago`)
}
