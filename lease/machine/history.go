package machine

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/distlock/distlock/fence"
)

// HistoryGap is how much a new history raises a counter of which nobody knows how far
// the old history has come: at 100,000 grants a second that needs five years to reach
// it, and some 500 restores fit below fence.MaxToken.
const HistoryGap = 1 << 44

// ErrTokensExhausted says that there is no room for the tokens of another
// history.
var ErrTokensExhausted = fmt.Errorf("the tokens of a new history would exceed %d", fence.MaxToken)

// NewHistory starts a new history from the state of a backup: the history that
// was backed up may have gone on. All leases end. Tokens, lease ids, revisions
// and the clocks of declared locks go on above above, which is above anything that
// the old history can have given out; a counter that has come further is raised by
// HistoryGap. It returns the token that all new ones are above. Only the owning goroutine
// may call it. Errors: ErrTokensExhausted, with nothing changed.
func (m *Machine) NewHistory(above fence.Token, stamp int64) (fence.Token, error) {
	raised := func(counter uint64) uint64 {
		if counter < uint64(above) {
			return uint64(above)
		}
		return counter + HistoryGap
	}
	minted, ids, revision := raised(m.minted), raised(m.leaseIDs), raised(m.revision)
	if minted >= maxTokens || ids >= maxTokens || revision >= maxTokens {
		return 0, ErrTokensExhausted
	}
	m.stamp = stamp
	m.minted, m.leaseIDs, m.revision = minted, ids, revision
	for _, l := range m.Copy().eachLease { // a copy, because the loop changes the table
		m.endLease(l, EndRevoked, "restore")
	}
	m.settle()
	for name, k := range m.Copy().eachLock {
		if k.declared {
			m.editLock(name).setClock(raised(k.clock), k.expires)
		}
	}
	m.events = nil
	return fence.Token(minted), nil
}

// KeepDelays adds the lock-delays of a later state of the old history, and those that the
// end of its holds would begin. Only the owning goroutine may call it, after NewHistory.
func (m *Machine) KeepDelays(later *View) {
	keep := func(name string, d Duration) {
		if k := m.lock(name); k == nil || !slices.ContainsFunc(m.delaysOf(name, k, MaxListed), func(had Delay) bool { return had.Duration >= d }) {
			m.startDelay(name, d)
		}
	}
	for name, d := range later.EachDelay {
		keep(name, cmp.Or(d.Left, d.Duration))
	}
	for a := range later.eachAcquisition {
		if a.token != 0 && a.delay > 0 {
			for _, name := range a.names() {
				keep(name, a.delay)
			}
		}
	}
	m.events = nil
}
