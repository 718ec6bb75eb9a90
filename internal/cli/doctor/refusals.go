package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/cmdline"
	"github.com/distlock/distlock/internal/cli/describe"
	"github.com/distlock/distlock/proto/reason"
)

// recentRefusal is how long a principal's last refusal is reported. It covers an hourly job.
const recentRefusal = time.Hour + 5*time.Minute

// checkRefusals reports the clients that the leader is refusing for more than normal contention.
func (r *Report) checkRefusals(h *client.Health) {
	for _, c := range h.Caps {
		r.reportCap(c)
	}
	for _, p := range h.RefusedPrincipals {
		isExplained := p.Reason == reason.ResourceExhausted && slices.ContainsFunc(h.Caps, func(c client.CapReached) bool { return c.Principal == p.Principal })
		limit := recentRefusal
		if p.Reason == reason.ResourceExhausted { // the cap would be listed if it were still a problem
			limit = time.Minute
		}
		if isExplained || h.Time.Sub(p.LastAt) > limit {
			continue
		}
		what := "a lease"
		if p.Name != "" {
			what = fmt.Sprintf("lock %q", p.Name)
		}
		r.add(Hint, Cluster, "refusals", refusalAdvice(p, h), "requests were %s; the last was for %s", describe.Refusals(p), what)
	}
}

func refusalAdvice(p client.Refusals, h *client.Health) string {
	switch p.Reason {
	case reason.PermissionDenied:
		return "correct the client's lock name or credentials, or allow " + p.Principal + " to acquire the lock in the policy"
	case reason.ResourceExhausted:
		if slices.ContainsFunc(h.Usage, func(u client.Usage) bool { return percentUsed(u) >= usageCritical }) {
			return "see the limits of " + h.NodeID + " first: all clients share them, so this one may not be the cause"
		}
		return "raise the limit that its error names; if that is requests-per-second in the policy, the client can also send fewer requests"
	}
	return "correct the client's request; its error has the details"
}

func (r *Report) reportCap(c client.CapReached) {
	var owners []string
	for _, o := range c.Owners {
		owners = append(owners, fmt.Sprintf("%q has %d", o.Owner, o.Used))
	}
	says := fmt.Sprintf("%s has %d of at most %d %s", c.Principal, c.Used, c.Most, strings.TrimPrefix(c.Cap, "max-"))
	if len(owners) > 0 {
		says += ", of which the owner " + strings.Join(owners, ", ")
	}
	result := Hint
	if c.Refused > 0 {
		says += fmt.Sprintf("; refused requests: %d", c.Refused)
	}
	if c.Refused > 0 && c.Used >= c.Most {
		result = Wrong
	}
	list := "its leases with distlock lease ls"
	if c.Cap == "max-locks" { // closed locks have no lease
		list = "its locks with distlock lock ls"
	}
	do := fmt.Sprintf("list %s --principal %[2]s, stop the owners that leak them, and run distlock lease revoke --principal %[2]s --owner OWNER; "+
		"or raise %s in the policy", list, cmdline.ShellQuote(c.Principal), c.Cap)
	r.add(result, Cluster, "caps", do, "%s", says)
}
