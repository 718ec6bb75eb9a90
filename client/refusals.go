package client

import (
	"time"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Refusals counts requests for locks or leases that were rejected, or whose wait timed out. Only the
// leader keeps the counts, in limited memory, so they can start again at any time.
type Refusals struct {
	Count      uint64
	Since      time.Time // when the first of them was refused
	LastMinute uint64    // an estimate

	// The last one.
	LastAt           time.Time
	Reason           string // as in Error.Reason
	Name             string // "" for a request for a lease
	Owner, Principal string
}

// CapReached describes a principal that is at a cap of the policy, or was refused for it in the last minute.
type CapReached struct {
	Principal  string
	Cap        string // the key in the policy: max-leases, max-locks or max-waiters
	Used, Most uint64
	Owners     []OwnerUsage // the three that use the most
	Refused    uint64       // how many requests the leader has refused for this cap
}

// OwnerUsage is an owner's part of a principal's leases or waiters.
type OwnerUsage struct {
	Owner string
	Used  uint64
}

func refusals(r *pb.Refusals) Refusals {
	return Refusals{
		Count: r.GetCount(), Since: timeOf(r.GetSince()), LastMinute: r.GetLastMinute(), LastAt: timeOf(r.GetLastAt()),
		Reason: r.GetReason(), Name: r.GetName(), Owner: r.GetOwner(), Principal: r.GetPrincipal(),
	}
}

func optionalRefusals(r *pb.Refusals) *Refusals {
	if r == nil {
		return nil
	}
	return new(refusals(r))
}

func capReached(c *pb.CapReached) CapReached {
	return CapReached{
		Principal: c.GetPrincipal(), Cap: c.GetCap(), Used: c.GetUsed(), Most: c.GetMost(), Refused: c.GetRefused(),
		Owners: mapSlice(c.GetOwners(), func(o *pb.OwnerUsage) OwnerUsage { return OwnerUsage{o.GetOwner(), o.GetUsed()} }),
	}
}

// MarshalJSON implements json.Marshaler, using the API's JSON format.
func (r Refusals) MarshalJSON() ([]byte, error) {
	return object(
		field{"count", r.Count}, timeField("since", r.Since), field{"lastMinute", r.LastMinute}, timeField("lastAt", r.LastAt),
		field{"reason", r.Reason}, field{"name", r.Name}, field{"owner", r.Owner}, field{"principal", r.Principal},
	)
}

// MarshalJSON implements json.Marshaler, using the API's JSON format.
func (c CapReached) MarshalJSON() ([]byte, error) {
	return object(
		field{"principal", c.Principal}, field{"cap", c.Cap}, field{"used", c.Used}, field{"most", c.Most},
		listField("owners", c.Owners), field{"refused", c.Refused},
	)
}

// MarshalJSON implements json.Marshaler, using the API's JSON format.
func (u OwnerUsage) MarshalJSON() ([]byte, error) {
	return object(field{"owner", u.Owner}, field{"used", u.Used})
}
