package goclient

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

// TestNewSlotListWaitsForOldHolders checks that a request with a different slot list is granted
// after the holder with the old one has left, although the first holder stays.
func TestNewSlotListWaitsForOldHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clienttest.StartInBubble(t).Client(t)
		list := func(names string) client.MetadataOption { return client.MetadataOption{"distlock.slots": names} }
		acquire(t, c, "phones", client.Limit(3))
		old := acquire(t, c, "phones", client.Limit(3), list("a,b,c"))
		began := time.Now()
		time.AfterFunc(10*time.Second, func() { old.Release(t.Context()) })
		_, err := c.Acquire(t.Context(), "phones", client.Limit(3), list("b,c,d"), client.Wait(time.Minute))
		if waited := time.Since(began); err != nil || waited < 10*time.Second || waited > 15*time.Second {
			t.Errorf("Acquire = %v after %v, want a grant soon after 10s", err, waited)
		}
	})
}
