package describe

import (
	"cmp"
	"fmt"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/cmdline"
	"github.com/distlock/distlock/proto/reason"
)

// refusalCauses explains the reasons of refusals.
var refusalCauses = map[string]string{
	reason.LockHeld:          "the lock was not free",
	reason.WaitTimeout:       "its wait timed out",
	reason.PermissionDenied:  "the policy does not allow the request",
	reason.ResourceExhausted: "a cap or limit was reached",
	reason.InvalidArgument:   "it asked for a longer time than the policy allows",
	reason.HoldLimit:         "its TTL exceeds the policy's maximum hold time",
	reason.LimitDisagrees:    "its limit or slots differ from those of the lock",
	reason.Deadlock:          "waiting would have deadlocked",
	reason.DeadlockUnknown:   "a deadlock could not be ruled out",
}

// Refusals says how often a lock was refused, and to whom. It does not escape the client's text.
func Refusals(r client.Refusals) string {
	text := fmt.Sprintf("refused once, at %s,", cmdline.LocalTime(r.LastAt))
	if r.Count > 1 {
		text = fmt.Sprintf("refused %d times since %s, last at %s", r.Count, cmdline.LocalTime(r.Since), cmdline.LocalTime(r.LastAt))
	}
	return fmt.Sprintf("%s to %s, because %s", text, refusedClient(r), cmp.Or(refusalCauses[r.Reason], r.Reason))
}

func refusedClient(r client.Refusals) string {
	switch {
	case VisiblePrincipal(r.Principal) == "":
		return cmp.Or(r.Owner, UnnamedClient)
	case r.Owner == "" || r.Owner == r.Principal:
		return r.Principal
	}
	return r.Owner + " (" + r.Principal + ")"
}
