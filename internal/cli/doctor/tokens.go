package doctor

import (
	"fmt"
	"time"

	"github.com/distlock/distlock/client"
)

// tokenHint is how long before its expiry a bearer token is reported. DistlockTokenExpires has the same threshold.
const tokenHint = 7 * 24 * time.Hour

// checkTokens reports the bearer tokens that expire soon, or that callers still present after their expiry.
func (r *Report) checkTokens(node string, h *client.Health) {
	for _, token := range h.Tokens {
		do := fmt.Sprintf("give its callers a new one from 'distlock token new %[1]s --rotate --ttl TIME --out FILE', "+
			"then run 'distlock token revoke %[1]s --old'; both need --tokens with the servers' file", token.Name)
		switch left := token.ExpiresAt.Sub(h.Time); {
		case left <= 0:
			r.add(Wrong, node, "tokens", do, "the token %s expired on %s, and callers that still present it are rejected", token.Name, formatDate(token.ExpiresAt))
		case left < tokenHint:
			r.add(Hint, node, "tokens", do, "the token %s expires on %s, in %s", token.Name, formatDate(token.ExpiresAt), formatLongDuration(left))
		}
	}
}
