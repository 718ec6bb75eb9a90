package lease

// isOnSchedule reports whether a renewal is the periodic one of a client that has time to spare. A late
// renewal is urgent. So is an early one, because a caller is probably waiting for its result.
func (k *keepAliveTask) isOnSchedule(l *loop) bool {
	for _, id := range k.Leases {
		lease := l.leases[id]
		if lease == nil || lease.span < 100*maxRoundPause { // a pause may cost at most 1% of the TTL
			return false
		}
		// Clients renew after a third of the TTL.
		age := k.received - (lease.deadline - lease.span)
		knowsAge := k.received-l.ledSince > lease.span/3 // a new leader does not
		isEarly := knowsAge && age < lease.span/4
		isLate := age > lease.span/5*2
		if isEarly || isLate {
			return false
		}
	}
	return len(k.Leases) > 0 && len(k.Requests) == 0
}
