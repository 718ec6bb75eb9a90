package simulation

import (
	"slices"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// The situations that checkFreeing counts.
const (
	exclusiveOnDemand  = "exclusive holds freed on demand"
	sharedOnDemand     = "shared holds freed on demand"
	waitsOnDemand      = "waits freed on demand"
	blockedByPostponed = "tries refused for a postponed lease"
)

// checkFreeing checks how a batch has treated the leases that had ended before it. m is the state after the batch.
func (c *cluster) checkFreeing(m *machine.Machine, b machine.Batch, out machine.Outcome) {
	onlyAcquires := true
	for i, cmd := range b.Commands {
		acquire, isAcquire := cmd.(*machine.Acquire)
		onlyAcquires = onlyAcquires && isAcquire
		if r := out.Results[i].Refusal; isAcquire && r != nil && r.Reason == machine.ReasonLockHeld {
			c.checkRefusal(m, acquire, i == len(b.Commands)-1)
		}
	}
	for _, e := range out.Events {
		if e.Kind != machine.EventHoldEnded && e.Kind != machine.EventAbandoned {
			continue
		}
		switch {
		case c.ending[e.Lease] == machine.Postponed && !resumes(b, e.Lease):
			c.addViolation("I13", "%s was freed although lease %d is postponed", e.Locks[0].Name, e.Lease)
		case c.ending[e.Lease] != machine.Freeing || !onlyAcquires:
		case e.Kind == machine.EventAbandoned:
			c.freeingCounts[waitsOnDemand]++
		case e.Mode == machine.Shared:
			c.freeingCounts[sharedOnDemand]++
		default:
			c.freeingCounts[exclusiveOnDemand]++
		}
	}
	clear(c.ending)
	m.EachEnding(func(id lease.ID, remains machine.Remains) bool {
		c.ending[id] = remains
		return true
	})
}

// checkRefusal checks that no lease that is being freed holds a lock of a refused request, or leads its queue.
// A later command may have changed the queue, so that is checked only for a batch's last command.
func (c *cluster) checkRefusal(m *machine.Machine, refused *machine.Acquire, isLast bool) {
	for _, name := range refused.Names {
		m.EachParty(name, func(p machine.Party) bool {
			isHolder := p.Token != 0
			switch {
			case !isHolder && !isLast:
			case c.ending[p.Lease] == machine.Freeing:
				c.addViolation("I5", "%s was refused, but ended lease %d still has request %d with token %d on it", name, p.Lease, p.Request, p.Token)
			case c.ending[p.Lease] == machine.Postponed:
				c.freeingCounts[blockedByPostponed]++
			}
			return isHolder && p.Mode == machine.Shared // an exclusive holder explains the refusal
		})
	}
}

// resumes reports whether a batch ends a lease's postponement.
func resumes(b machine.Batch, id lease.ID) bool {
	return slices.ContainsFunc(b.Commands, func(cmd machine.Command) bool {
		switch cmd := cmd.(type) {
		case *machine.RevokeLease:
			return cmd.Lease == id && cmd.Resume
		case *machine.FreeLeases:
			return slices.Contains(cmd.Leases, id)
		}
		return false
	})
}
