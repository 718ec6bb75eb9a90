package expect

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// reportInterval is the shortest time between two reports of a client.
const reportInterval = 5 * time.Second

// checkProgress judges the holder that has been silent for the longest.
func (q inquiry) checkProgress() (cause, reason string) {
	if len(q.holds) == 0 {
		return "", ""
	}
	p := slices.MinFunc(q.holds, func(a, b machine.Party) int { return cmp.Compare(q.silentSince(a), q.silentSince(b)) })
	since := q.silentSince(p)
	event := "has reported no progress for %s"
	if q.ledger.Changes[p.Token] != 0 {
		event = "last reported progress %s ago"
	}
	reason = fmt.Sprintf("%s (token %d) "+event, cmp.Or(p.Owner, "a client"), p.Token, q.ago(since))
	if age(since, q.now) > q.ProgressesEvery {
		return CauseStalled, reason
	}
	return "", reason
}

// silentSince returns the stamp of a hold's last report. The grant counts as the first one, unless it is
// so old that a later report may not have been recorded.
func (q inquiry) silentSince(p machine.Party) int64 {
	recordedSince := cmp.Or(q.ledger.ChangesSince, q.now.UnixNano())
	return cmp.Or(q.ledger.Changes[p.Token], max(p.Since, recordedSince))
}
