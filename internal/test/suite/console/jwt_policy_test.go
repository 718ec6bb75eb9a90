package console

import (
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/distlock/distlock/internal/test/kit/jwttest"
)

// TestJWTUnlocksConsole signs in under a policy that admits only the token's subject, and acts in its name.
func TestJWTUnlocksConsole(t *testing.T) {
	issuer := jwttest.Start(t)
	issuer.Write("keys.json", jwttest.JWKS(t, issuer.Key))
	issuer.Trust("keys: keys.json")
	policy := issuer.Write("policy.yaml", `bindings: [{role: operator, principals: ["jwt:test:ann"]}]`)
	n := serve(t, "--issuers", issuer.File, "--policy", policy).ready()
	valid := issuer.Token("ann", time.Now().Add(time.Hour))
	n.call("locks/acquire", map[string]any{"names": []string{"orders"}, "ttl": "30m", "owner": "billing-1:4711"}, valid)

	signIn := func(token string) *page {
		p := openPage(t, n, "#/lock/orders")
		p.waitForAll("h1", "Sign in")
		p.do(chromedp.SendKeys(".sign-in input", token+kb.Enter))
		return p
	}
	p := signIn(issuer.Token("ann", time.Now().Add(-time.Hour)))
	p.waitFor("document.querySelector('.sign-in [role=alert]').textContent.includes('expired')")

	p = signIn(valid)
	p.waitForText("billing-1:4711")
	p.do(chromedp.Reload())
	p.waitForAll(".me", "jwt:test:ann")
	p.do(click(".actions button"), chromedp.SendKeys("dialog [name=reason]", "new disks"+kb.Enter))
	p.waitForText("jwt:test:ann has recalled this lock: new disks")
}
