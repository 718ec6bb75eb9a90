package lease

import (
	"slices"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

func (r *KeepAliveRequest) task(m *Manager) (task, error) {
	received, by, recalls := m.now(), r.Caller, r.Recalls
	leases, requests := slices.Clone(r.Leases), slices.Clone(r.Requests)
	var c *confirmation
	c = newConfirmation(OpKeepAlive, 1+(len(leases)+len(requests))/64, func(l *loop, r *Reply) {
		kept := &KeptAlive{}
		if len(leases) > 0 {
			kept.Leases = make([]KeepAlive, len(leases))
		}
		if len(requests) > 0 {
			kept.Requests = make([]KeepWaiting, len(requests))
		}
		foreign := l.foreignLeases(&by, leases)
		withheld := 0
		for i, id := range leases {
			if foreign != nil && foreign[i] {
				kept.Leases[i] = KeepAlive{Lease: id, Err: &Refusal{Reason: machine.ReasonNotOwner, Lease: id}}
				kept.Gone++
				continue
			}
			if !recalls {
				if refusal := l.refuseOldClient(id, received); refusal != nil {
					kept.Leases[i] = KeepAlive{Lease: id, Err: refusal}
					kept.Gone++
					withheld++
					continue
				}
			}
			if l.idly(id, received) {
				kept.Idle++
			}
			kept.Leases[i] = l.renew(id, received)
			if l.reportRecalls(kept, &kept.Leases[i], received); kept.Leases[i].Err != nil {
				kept.Gone++
			}
			if t := l.leases[id]; t != nil && c.port != nil {
				t.port = c.port.number
			}
		}
		for i, id := range requests {
			kept.Requests[i] = l.renewWaiting(kept, by.Principal, id, received)
		}
		if withheld > 0 && withheld == len(leases)+len(requests) {
			// Unless others are renewed with them, the client uses the time that is left.
			r.Err = kept.Leases[0].Err
			return
		}
		r.KeptAlive = kept
	})
	c.first = func(l *loop) bool { return l.clearMarks(c, &by, leases, requests, received, recalls) }
	return c, nil
}

// idly reports whether a lease was renewed, or granted, a moment before: it loses
// less than a twentieth of its TTL by that.
func (l *loop) idly(id ID, received time.Duration) bool {
	t := l.leases[id]
	return t != nil && t.deadline != never && t.deadline-received > t.span-min(t.span/20, aMoment)
}

const aMoment = 100 * time.Millisecond

// renew answers the renewal of one lease, received at the given time.
func (l *loop) renew(id ID, received time.Duration) KeepAlive {
	t := l.leases[id]
	if t == nil {
		var gone *Refusal
		l.m.store.Read(func(s *machine.Machine) {
			if _, live := s.TTL(id); !live {
				gone = s.LeaseGone(id)
			}
		})
		if gone == nil { // its grant is applied, but the loop has not seen the event yet
			return KeepAlive{Lease: id, Err: ErrOutcomeUnknown}
		}
		return KeepAlive{Lease: id, Err: gone}
	}
	if !l.renewFor(t, received) {
		return KeepAlive{Lease: id, Err: &Refusal{Reason: machine.ReasonLeaseEnded, Lease: id, Ended: &machine.Ended{Cause: machine.EndExpired, At: l.m.clock.Now().UnixNano()}}}
	}
	k := KeepAlive{Lease: id, TTL: t.span}
	if _, lossy := l.expiry.lossy[id]; lossy {
		l.m.store.Read(func(s *machine.Machine) { k.Lost, k.LostCount = s.Losses(id) })
	}
	return k
}

// foreignLeases reports, by position, which leases belong to another principal,
// who alone may renew them; nil for none.
func (l *loop) foreignLeases(by *Caller, leases []ID) (foreign []bool) {
	if !l.m.store.Level().HasPrincipals() {
		return nil
	}
	l.m.store.Read(func(s *machine.Machine) {
		for i, id := range leases {
			if !s.Owns(by, id) {
				if foreign == nil {
					foreign = make([]bool, len(leases))
				}
				foreign[i] = true
			}
		}
	})
	return foreign
}

// renewWaiting answers the renewal of the lease made with an acquisition.
func (l *loop) renewWaiting(answer *KeptAlive, principal string, request RequestID, received time.Duration) KeepWaiting {
	k := KeepWaiting{Request: request}
	var found machine.Result
	var known bool
	l.m.store.Read(func(s *machine.Machine) {
		if found, known = s.Find(principal, 0, request); !known {
			k.Err = s.RequestGone(principal, request)
		}
	})
	if !known {
		return k
	}
	kept := l.renew(found.Lease, received)
	l.reportRecalls(answer, &kept, received)
	if kept.Err != nil {
		k.Err = kept.Err
		return k
	}
	k.Lease, k.TTL, k.Waiting = kept.Lease, kept.TTL, found.Waiting
	k.Attached = l.waiting.parked[place{found.Lease, request}] != nil
	return k
}
