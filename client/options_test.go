package client_test

import (
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

// TestOptionsApplyToTheRightCalls checks that each option compiles only for the calls that it
// applies to.
func TestOptionsApplyToTheRightCalls(t *testing.T) {
	hold := [...]bool{true, true, true, true, false, false, false}
	lease := [...]bool{true, true, false, false, true, false, false} // Grant rejects all but MaxDoubt when it is called
	for name, of := range map[string]struct {
		option any
		// Client.Acquire, Client.TryAcquire, Lease.Acquire, Lease.TryAcquire, Grant, reads, List.
		want [7]bool
	}{
		"Shared":       {client.Shared(), hold},
		"Limit":        {client.Limit(1), hold},
		"LockDelay":    {client.LockDelay(1), hold},
		"Actor":        {client.Actor("a"), hold},
		"Metadata":     {client.Metadata(nil), [...]bool{true, true, true, true, true, false, false}},
		"Wait":         {client.Wait(1), [...]bool{true, false, true, false, false, false, false}},
		"TTL":          {client.TTL(1), lease},
		"UnderLeaseID": {client.UnderLeaseID(1), lease},
		"NoRenew":      {client.NoRenew(), lease},
		"OnRenew":      {client.OnRenew(func(time.Time) {}), lease},
		"Owner":        {client.Owner("o"), [...]bool{true, true, false, false, true, false, true}},
		"Principal":    {client.Principal("p"), [...]bool{false, false, false, false, false, false, true}},
		"Stale":        {client.Stale(), [...]bool{false, false, false, false, false, true, true}},
	} {
		var got [7]bool
		_, got[0] = of.option.(client.AcquireOption)
		_, got[1] = of.option.(client.TryAcquireOption)
		_, got[2] = of.option.(client.LeaseAcquireOption)
		_, got[3] = of.option.(client.LeaseTryAcquireOption)
		_, got[4] = of.option.(client.GrantOption)
		_, got[5] = of.option.(client.ReadOption)
		_, got[6] = of.option.(client.ListOption)
		if got != of.want {
			t.Errorf("%s is for %v, not %v", name, got, of.want)
		}
	}
}
