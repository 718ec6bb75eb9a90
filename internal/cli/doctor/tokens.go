package doctor

import (
	"fmt"
	"strings"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/output"
)

// tokenHint is how long before its expiry a bearer token is reported. DistlockTokenExpires has the same threshold.
const tokenHint = 7 * 24 * time.Hour

// checkTokens reports the bearer tokens that expire soon, or that callers still present after their expiry.
func (r *Report) checkTokens(node string, h *client.Health) {
	for _, token := range h.Tokens {
		do := fmt.Sprintf("unless 'distlock token ls' shows a newer one, create it with 'distlock token new %[1]s --rotate --ttl TIME --out FILE'. "+
			"Once all callers have the newest, run 'distlock token revoke %[1]s --old'. These commands need --tokens with the servers' file", token.Name)
		switch left := token.ExpiresAt.Sub(h.Time); {
		case left <= 0:
			r.add(Wrong, node, "tokens", do, "the token %s expired on %s, and callers that still present it are rejected", token.Name, formatDate(token.ExpiresAt))
		case left < tokenHint:
			r.add(Hint, node, "tokens", do, "the token %s expires on %s, in %s", token.Name, formatDate(token.ExpiresAt), output.Duration(left))
		}
	}
}

// checkClientCertificates reports the client certificates that the server has found to be overdue for renewal.
func (r *Report) checkClientCertificates(node string, h *client.Health) {
	const check = "client certificates"
	for _, c := range h.ClientCertificates {
		do := "have its issuer renew it, and reconnect its clients"
		if name := strings.TrimPrefix(c.Principal, "cert:"); !strings.HasPrefix(name, "spiffe://") {
			do = "run distlock cert client " + name + " --renew where you keep the CA, or have your own CA renew it; " +
				"then copy both files to its clients and restart them"
		}
		if left := c.ExpiresAt.Sub(h.Time); left > 0 {
			r.add(Hint, node, check, do, "the certificate of %s expires on %s, in %s", c.Principal, formatDate(c.ExpiresAt), output.Duration(left))
		} else {
			r.add(Wrong, node, check, do, "the certificate of %s expired on %s, and callers that still present it are rejected", c.Principal, formatDate(c.ExpiresAt))
		}
	}
}
