//go:build full

package goclient

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/division"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// closeAll closes clients concurrently. Without a server, each Close waits for its timeout while the other clients keep dialing.
func closeAll(clients []*client.Client) {
	var closing sync.WaitGroup
	for _, c := range clients {
		closing.Go(func() { c.Close() })
	}
	closing.Wait()
}

// TestCrowdedMemberLetsClientsMove checks that a leader with many clients keeps serving after the handover.
func TestCrowdedMemberLetsClientsMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startHidden(t)
		clients := make([]*client.Client, 300)
		for i := range clients {
			clients[i], _ = countDials(t, h.members[0].address)
			acquire(t, clients[i], fmt.Sprint("lock/", i))
		}
		defer closeAll(clients)
		go h.members[0].stop()
		time.Sleep(300 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 250*time.Millisecond)
		defer cancel()
		if _, err := clients[len(clients)-1].TryAcquire(ctx, "late"); err != nil {
			t.Errorf("TryAcquire through the stopping member: %v", err)
		}
		time.Sleep(5 * time.Second)
		if conn, err := memnet.Dial(t.Context(), h.members[0].address); err == nil {
			conn.Close()
			t.Error("the member is still listening after the drain timeout")
		}
	})
}

// TestSearchesAndRebalancingAreSpacedOut makes many calls through a follower whose leader refuses the client, and then is gone.
func TestSearchesAndRebalancingAreSpacedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startHidden(t)
		var dials atomic.Int64
		refuse := h.whenAdvertised(func(context.Context, *hiddenMember) (net.Conn, error) { return nil, syscall.ECONNREFUSED })
		c := h.client(func(ctx context.Context, address string) (net.Conn, error) {
			dials.Add(1)
			return refuse(ctx, address)
		}, h.members[1].address)
		for _, phase := range []string{"searches", "rebalancing"} {
			var calls sync.WaitGroup
			for i := range 300 {
				calls.Go(func() { c.TryAcquire(t.Context(), fmt.Sprint(phase, i)) })
				time.Sleep(10 * time.Millisecond)
			}
			calls.Wait()
			if n := dials.Swap(0); n > 50 {
				t.Errorf("%s: %d dials for 300 calls, want at most 50", phase, n)
			}
			h.members[0].isolated.Store(true)
			h.members[2].isolated.Store(true)
		}
	})
}

func TestDivideRunsBesideCrashLoop(t *testing.T) {
	for _, lifetime := range []time.Duration{700 * time.Millisecond, 1700 * time.Millisecond, 4 * time.Second} {
		runGroupScene(t, 60, func(s *groupScene) {
			healthy := s.join(4)
			s.wantEven(4*time.Second, 4, 60)
			s.crashLoop(lifetime, 30*time.Second, func() { s.wantEven(0, 4, 0) })
			healthy[0].leave()
			s.crashLoop(lifetime, time.Minute, func() {})
			s.crashLoop(lifetime, 20*time.Second, func() {
				if loads := s.loads(0); len(loads) != 3 {
					s.Errorf("loads = %v, want all items on the three healthy workers", loads)
				}
			})
		})
	}
}

// TestDivideAtSlowServer throttles the server to 100 operations a second, so the first division takes a whole TTL.
func TestDivideAtSlowServer(t *testing.T) {
	runGroupScene(t, 1000, func(s *groupScene) {
		var requests atomic.Int64
		turn := make(chan struct{}, 1)
		s.tap.out = func(op *pb.Operation) *pb.Answer {
			if op.GetAcquire() != nil {
				requests.Add(1)
			}
			turn <- struct{}{}
			time.Sleep(10 * time.Millisecond)
			<-turn
			return nil
		}
		s.join(10)
		s.wantEven(20*time.Second, 10, 1000)
		if n := requests.Load(); n > 1050 {
			s.Errorf("the workers sent %d requests, want about one per item", n)
		}
	})
}

func TestDivideMarksFailingItem(t *testing.T) {
	for _, timeout := range []time.Duration{0, 2 * time.Minute} {
		runGroupScene(t, 1, func(s *groupScene) {
			var isRepaired atomic.Bool
			s.start(s.items, func(ctx context.Context, item string, l *client.Lock) error {
				if isRepaired.Load() {
					return errors.Join(l.SetMetadata(ctx, map[string]string{"own": "entry"}), untilCanceled(ctx, item, l))
				}
				time.Sleep(timeout)
				return fmt.Errorf("secret: %w", &net.OpError{Err: errors.New("secret")})
			})
			wantMetadata := func(after time.Duration, want map[string]string) (revision uint64) {
				s.Helper()
				time.Sleep(after)
				k, err := s.operator.Get(s.Context(), "g/items/000")
				if err != nil || !maps.Equal(k.Holders[0].Metadata, want) {
					s.Fatalf("holders = %+v, %v; want the metadata %v", k.Holders, err, want)
				}
				return k.Holders[0].MetadataRevision
			}
			marked := map[string]string{division.FailingKey: "net.OpError"}
			wantMetadata(4*time.Second+2*timeout, nil)
			if wantMetadata(4*time.Second+timeout, marked) != wantMetadata(time.Hour, marked) {
				s.Error("the retries have written the metadata again")
			}
			isRepaired.Store(true)
			wantMetadata(30*time.Second+timeout, map[string]string{division.FailingKey: "net.OpError", "own": "entry"})
			wantMetadata(30*time.Second+2*timeout, map[string]string{"own": "entry"})
		})
	}
}

// TestCrashLoopLosesItsShare has so few items that every process of the crashing worker is entitled to one.
func TestCrashLoopLosesItsShare(t *testing.T) {
	runGroupScene(t, 7, func(s *groupScene) {
		workers := s.join(3)
		s.wantEven(4*time.Second, 3, 7)
		workers[2].crash()
		s.crashLoop(4*time.Second, 2*time.Minute, func() {})
		s.crashLoop(4*time.Second, 20*time.Second, func() {
			if loads := s.loads(0); len(loads) != 2 {
				s.Errorf("loads = %v, want all items on the two healthy workers", loads)
			}
		})
	})
}

// TestRenewalSpansSeveralMessages checks that all leases are renewed when there are more than
// one message can hold.
func TestRenewalSpansSeveralMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		const n = 10_100
		locks := make([]*client.Lock, n)
		var group sync.WaitGroup
		var next atomic.Int64
		for range 256 {
			group.Go(func() {
				for i := next.Add(1) - 1; i < n; i = next.Add(1) - 1 {
					lock, err := c.TryAcquire(t.Context(), fmt.Sprint(i), client.TTL(time.Minute))
					if err != nil {
						t.Error(err)
					}
					locks[i] = lock
				}
			})
		}
		group.Wait()
		for range 6 { // two TTLs, in steps that leave time to renew all leases
			s.Clock.Advance(20 * time.Second)
			eventually(t, "all are renewed", func() bool {
				for _, l := range locks {
					if l.Remaining() < 41*time.Second || l.Err() != nil {
						return l.Err() != nil
					}
				}
				return true
			})
		}
		for _, l := range locks {
			if err := l.Err(); err != nil {
				t.Fatal(err)
			}
		}
	})
}
