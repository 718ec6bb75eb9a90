package auth

import (
	"cmp"
	"slices"
	"time"
)

// recentUse is how long a token counts as in use after a caller has presented it. It covers a daily job.
const recentUse = 26 * time.Hour

// TokenExpiry is the time from which callers with a token's name are rejected.
type TokenExpiry struct {
	Name    string
	Expires time.Time
}

// Expiries returns up to limit names whose callers will be rejected or already are, the earliest first. It omits
// the tokens that have expired or have a successor, unless callers still present them.
func (t *Tokens) Expiries(limit int) []TokenExpiry {
	if t == nil {
		return nil
	}
	now, tokens := t.clock.Now(), t.known.Load().byHash
	newest := make(map[string]int) // the line of each name's last token
	for _, k := range tokens {
		newest[k.entry.Name] = max(newest[k.entry.Name], k.entry.line)
	}
	earliest := make(map[string]time.Time)
	for _, k := range tokens {
		e, presented := k.entry, time.Unix(k.presented.Load(), 0)
		isInUse := now.Sub(presented) < recentUse
		isNewest := e.line == newest[e.Name]
		matters := isInUse || isNewest
		if e.Expired(now) {
			matters = isInUse && (isNewest || e.Expired(presented))
		}
		other, hasOther := earliest[e.Name]
		if matters && !e.Expires.IsZero() && (!hasOther || e.Expires.Before(other)) {
			earliest[e.Name] = e.Expires
		}
	}
	var list []TokenExpiry
	for name, expires := range earliest {
		list = append(list, TokenExpiry{name, expires})
	}
	slices.SortFunc(list, func(a, b TokenExpiry) int { return cmp.Or(a.Expires.Compare(b.Expires), cmp.Compare(a.Name, b.Name)) })
	return list[:min(len(list), limit)]
}
