package simulation

import "testing"

// TestShippedClients simulates seeds with real clients and compares the servers' state with
// the locks that the clients consider held.
func TestShippedClients(t *testing.T) { simulateShipped(t, OneOrThree, 3) }

func TestShippedClientsWithFiveMembers(t *testing.T) { simulateShipped(t, Five, 1) }

func simulateShipped(t *testing.T, size Size, smallest int) {
	ran, total, compared, blind := 0, 0, 0, 0
	eachSeed(t, smallest, func(t *testing.T, seed uint64) {
		ops, n, err := RunLive(seed, size)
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
