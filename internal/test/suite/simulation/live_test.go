package simulation

import "testing"

// TestShippedClients simulates seeds with real clients and compares the servers' state with
// the locks that the clients consider held.
func TestShippedClients(t *testing.T) {
	ran, total, compared, blind := 0, 0, 0, 0
	eachSeed(t, 3, func(t *testing.T, seed uint64) {
		ops, n, err := RunLive(seed)
		if err != nil {
			t.Error(err)
		}
		ran++
		total += ops
		compared += n
		if n == 0 {
			blind++
		}
	})
	if blind > ran/10 {
		t.Errorf("in %d of %d seeds the servers were never read under faults", blind, ran)
	}
	t.Logf("%d seeds, %d operations, read %d times under faults", ran, total, compared)
}
