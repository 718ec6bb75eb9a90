package console

import (
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/distlock/distlock/internal/test/kit/jwttest"
)

func TestJWTSignsIn(t *testing.T) {
	issuer := jwttest.Start(t)
	issuer.Write("keys.json", jwttest.JWKS(t, issuer.Key))
	issuer.Trust("keys: keys.json")
	n := serve(t, "--issuers", issuer.File, "--policy", issuer.Write("policy.yaml", `bindings: [{role: operator, principals: ["*"]}]`)).ready()
	p := openPage(t, n, "#/")
	p.waitForText("anonymous")
	p.do(click("#state button"), chromedp.SendKeys("dialog input", issuer.Token("<b>ann", time.Now().Add(time.Hour))+kb.Enter))
	p.waitForText("jwt:test:<b>ann")
}
