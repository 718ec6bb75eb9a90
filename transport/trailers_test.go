package transport

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// Clients report len(ahead) for a lock without holders, and conclude from an empty list that only a delay blocks it.
func TestShortenedStatusKeepsTheQueueOfAFreeLock(t *testing.T) {
	long := strings.Repeat("é", 128)
	ahead := slices.Repeat([]machine.Waiter{{Lease: 1 << 50, Since: 1<<60 + 1, Owner: long, Actor: long, Principal: strings.Repeat(long, 8)}}, 16)
	obstacle := lease.Obstacle{Obstacle: machine.Obstacle{Name: long + long, Ahead: ahead}}
	err := new(conn).fitTrailers(toStatus(&lease.WaitTimeoutError{Explain: lease.Explanation{Obstacles: []lease.Obstacle{obstacle}}}))
	s := status.Convert(err)
	if got := problemIn(s).GetObstacles()[0].GetAhead(); len(got) != 16 || got[0].GetOwner() == "" || !fitsTrailers(s.Proto()) {
		t.Errorf("%d waiters, fits = %v; want 16 that fit, and the first one's owner", len(got), fitsTrailers(s.Proto()))
	}
}
