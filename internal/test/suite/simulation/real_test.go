package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/drift"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/internal/test/suite/simulation"
)

// TestRealClients runs unmodified clients against an unmodified server in virtual time. The
// in-memory network delays, stalls and breaks connections, and the clocks are slewed in
// opposite directions. Every millisecond, a monitor checks that no two clients consider the
// same lock held.
func TestRealClients(t *testing.T) {
	for seed := range explore.Seeds(t, 6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { // no client state carries over from one bubble to the next
			synctest.Test(t, func(t *testing.T) { realClients(t, seed) })
		})
	}
}

func realClients(t *testing.T, seed uint64) {
	const clients, rounds = 4, 12
	rng := rand.New(rand.NewPCG(seed, 5))
	link := simulation.NewLink(seed)
	srv, err := server.New(server.Config{Listener: link, InMemory: true, Clock: drift.Clock(drift.Fast)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- srv.Run(ctx) }()

	j := &monitor{held: map[string]map[uint64]*client.Lock{}, history: &invariants.History{Rate: drift.Fast - 1 + 1e-4, Lag: time.Hour, Heal: time.Minute}, begin: time.Now()}
	stop := make(chan struct{})
	var watching, working sync.WaitGroup
	watching.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
				j.checkExclusion(t)
			}
		}
	})
	watching.Go(func() { // faults
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Duration(rng.IntN(700)) * time.Millisecond):
			}
			who := rng.IntN(clients)
			switch rng.IntN(4) {
			case 0:
				link.Stall(who, time.Duration(rng.IntN(3000))*time.Millisecond)
			case 1:
				link.Slow(who, time.Duration(rng.IntN(120))*time.Millisecond)
			case 2:
				link.Slow(who, 0)
			case 3:
				link.Reset(who)
			}
		}
	})
	for id := range clients {
		r := rand.New(rand.NewPCG(seed, uint64(id)+100))
		working.Go(func() {
			c, err := client.New([]string{"10.0.0.1:50051"}, client.WithClock(drift.Clock(drift.Slow)), client.WithOwner(fmt.Sprint(id)),
				client.WithDialOptions(grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return link.Dial(ctx, id) })))
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			for range rounds {
				j.use(ctx, c, id, r)
				time.Sleep(time.Duration(r.IntN(200)) * time.Millisecond)
			}
		})
	}
	working.Wait()
	close(stop)
	watching.Wait()
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	time.Sleep(10 * time.Second) // let traffic in flight arrive
	j.history.End = time.Since(j.begin)
	for _, v := range invariants.All(j.history) {
		t.Error(v)
	}
	if j.grants < clients*rounds/4 {
		t.Errorf("only %d grants", j.grants)
	}
}

// monitor tracks the locks of all clients and checks which of them are still considered held.
type monitor struct {
	begin   time.Time
	history *invariants.History

	mu     sync.Mutex
	held   map[string]map[uint64]*client.Lock
	grants int
}

func (j *monitor) checkExclusion(t *testing.T) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for name, list := range j.held {
		var tokens []uint64
		for token, l := range list {
			if l.Err() == nil {
				tokens = append(tokens, token)
			}
		}
		if len(tokens) > 1 {
			t.Errorf("I1 at %v: tokens %v of %s are all considered held", time.Since(j.begin), tokens, name)
			for _, token := range tokens {
				delete(list, token)
			}
		}
	}
}

// use acquires a lock, holds it for a while and releases it.
func (j *monitor) use(ctx context.Context, c *client.Client, id int, r *rand.Rand) {
	name := string(rune('a' + r.IntN(2)))
	ttl := time.Duration(400+r.IntN(2000)) * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	asked := time.Since(j.begin)
	lock, err := c.Acquire(ctx, name, client.TTL(ttl))
	if err != nil {
		return
	}
	token := uint64(lock.Token())
	j.mu.Lock()
	j.grants++
	if j.held[name] == nil {
		j.held[name] = map[uint64]*client.Lock{}
	}
	j.held[name][token] = lock
	j.mu.Unlock()
	j.history.Add(invariants.Event{At: time.Since(j.begin), Kind: invariants.Acquired, Who: id, Request: token, Token: token, Locks: []string{name}, Sent: asked, TTL: ttl})
	select {
	case <-lock.Done():
	case <-time.After(time.Duration(r.Int64N(int64(2 * ttl)))):
	}
	j.mu.Lock()
	delete(j.held[name], token)
	j.mu.Unlock()
	bounded, stop := context.WithTimeout(context.Background(), 2*time.Second)
	defer stop()
	var lost *client.LostError
	if err := lock.Release(bounded); err == nil {
		j.history.Add(invariants.Event{At: time.Since(j.begin), Kind: invariants.Released, Who: id, Token: token})
	} else if !errors.As(err, &lost) && errors.Is(err, client.ErrNotHeld) {
		j.history.Add(invariants.Event{At: time.Since(j.begin), Kind: invariants.Gone, Who: id, Token: token})
	}
}
