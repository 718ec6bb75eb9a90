//go:build unix

package conformance

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/explore"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

const (
	roundTTL = 2 * time.Second // of every lease
	operator = "operator"
)

// TestDelayedResponses lets two clients compete for locks while single responses are delayed at
// random, and holds end in every possible way. The clients must never rely on a hold that has
// ended, a loss must be final, and afterwards they must agree with the server on what is held.
func TestDelayedResponses(t *testing.T) {
	if *program != "" && !explore.Long() {
		return // real processes do not replay exactly
	}
	for seed := range explore.Seeds(t, 1) {
		if *program != "" {
			t.Run(fmt.Sprint(seed), func(t *testing.T) { playRound(t, seed, testCase{}) })
			continue
		}
		for _, transport := range []string{"stream", "unary"} {
			t.Run(fmt.Sprint(seed, "/", transport), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { playRound(t, seed, testCase{transport: transport, virtual: true}) })
			})
		}
	}
}

// round is one seed's run.
type round struct {
	t       *testing.T
	seed    uint64
	began   time.Time
	length  time.Duration // how long the faults last
	clients [2]player
	other   *otherClient
	group   sync.WaitGroup // the contenders and operators

	mu      sync.Mutex
	history *holdHistory
}

func playRound(t *testing.T, seed uint64, c testCase) {
	server := start(t, c.network())
	r := &round{t: t, seed: seed, other: newOtherClient(t, server.direct), history: newHoldHistory()}
	startClient := c.startProcess
	r.length = 10 * roundTTL
	if c.virtual {
		startClient = c.startInProcess
		r.length /= 2 // keeps the smallest size short
	}
	for i := range r.clients {
		var err error
		if r.clients[i], err = startClient(t, server.endpoint(0)); err != nil {
			t.Fatal(err)
		}
	}
	r.began = time.Now()
	stopWatching := r.watch()
	server.late.delayEach(r.delay)
	contenders := r.startContests()
	r.group.Wait()
	if err := eventually(func() error { return r.compare(contenders) }); err != nil {
		t.Errorf("the clients and the server still disagree %v after the last fault:\n%v", patience, err)
	}
	stopWatching()

	for _, violation := range r.history.violations() {
		t.Error(violation)
	}
	causes := make(map[pb.EndCause]int)
	for _, b := range r.history.beliefs {
		if b.until > 0 {
			causes[r.history.ends[b.token].event.GetCause()]++
		}
	}
	t.Logf("the clients' holds, by how they ended: %v", causes)
	if len(causes) == 0 {
		t.Error("no client ever held a lock")
	}
}

// watch adds the server's events to the history until stop is called.
func (r *round) watch() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	events, err := r.other.locks.Watch(ctx, &pb.WatchRequest{})
	if err == nil {
		_, err = events.Recv() // the watch has started
	}
	if err != nil {
		r.t.Fatal(err)
	}
	var group sync.WaitGroup
	group.Go(func() {
		for {
			batch, err := events.Recv()
			if err != nil {
				if ctx.Err() == nil {
					r.t.Errorf("the watch failed: %v", err)
				}
				return
			}
			r.mu.Lock()
			for _, event := range batch.GetEvents() {
				r.history.observe(r.now(), event)
			}
			r.mu.Unlock()
		}
	})
	return func() {
		cancel()
		group.Wait()
	}
}

func (r *round) now() time.Duration { return time.Since(r.began) }

func (r *round) isCalm() bool { return r.now() >= r.length }

// random returns a generator that depends only on the seed and the arguments, and so not on the
// order in which goroutines run.
func (r *round) random(of ...any) *rand.Rand {
	return rand.New(rand.NewPCG(r.seed, uint64(crc32.ChecksumIEEE(fmt.Appendln(nil, of...)))))
}

// ttls returns a random duration between two multiples of the TTL.
func ttls(rng *rand.Rand, least, most float64) time.Duration {
	return time.Duration((least + rng.Float64()*(most-least)) * float64(roundTTL))
}

// delay returns how long to delay one response. Most renewals pass, because a late grant is only
// dangerous while its lease lives.
func (r *round) delay(response request) time.Duration {
	chance := 0.15
	switch response.kind {
	case "acquire", "push":
		chance = 0.5
	case "keep_alive":
		chance = []float64{0.01, 0.03, 0.15}[r.random("renewals").IntN(3)]
	}
	rng := r.random(response.kind, r.now())
	if r.isCalm() || rng.Float64() >= chance {
		return 0
	}
	return ttls(rng, 0, []float64{0.5, 1.5, 3}[rng.IntN(3)])
}

// ask sends a command to a client, and waits for the response.
func (r *round) ask(client int, do string, args answer) answer {
	a, ok := receive(r.clients[client].begin(do, args))
	if !ok {
		r.t.Errorf("client %d did not respond to %s %v", client, do, args)
		return answer{"error": "no response"}
	}
	return a
}

// compare returns an error unless the server has exactly the holds that the contenders claim, and
// no waiters.
func (r *round) compare(contenders []*contender) error {
	claimed := make(map[uint64]string)
	for _, p := range contenders {
		if p.hold != nil && r.check(p.hold) {
			claimed[p.hold.token] = p.hold.name
		}
	}
	list, err := r.other.locks.List(r.t.Context(), &pb.ListRequest{PageSize: 1000})
	for _, lock := range list.GetLocks() {
		if lock.GetWaiterCount() > 0 {
			err = errors.Join(err, fmt.Errorf("%s has a waiter, but no client waits", lock.GetName()))
		}
		for _, holder := range lock.GetHolders() {
			if claimed[holder.GetToken()] == "" {
				err = errors.Join(err, fmt.Errorf("%s, token %d: no client claims the hold", lock.GetName(), holder.GetToken()))
			}
			delete(claimed, holder.GetToken())
		}
	}
	for token, name := range claimed {
		err = errors.Join(err, fmt.Errorf("%s, token %d: the server does not have the hold", name, token))
	}
	return err
}

// acquire sends an acquire command, and adds the resulting hold to the history. Without a hold,
// it returns the name of the error.
func (r *round) acquire(client int, args answer) (hold *belief, failure any) {
	a := r.ask(client, "acquire", args)
	if a["error"] != nil {
		return nil, a["error"]
	}
	token, ok := a["token"].(float64)
	if !ok {
		r.t.Errorf("the response to acquire has no token: %v", a)
	}
	hold = &belief{client: client, name: args["name"].(string), token: uint64(token)}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.beliefs = append(r.history.beliefs, hold)
	return hold, nil
}

// check records whether a client considers its lock held, and for how long.
func (r *round) check(hold *belief) bool {
	sent := r.now()
	a := r.ask(hold.client, "check", answer{"name": hold.name})
	remaining, _ := a["remaining"].(float64)
	switch {
	case a["error"] == nil:
		hold.until = max(hold.until, sent+seconds(remaining))
		hold.revived = hold.lost != ""
	case hold.lost == "":
		hold.lost = fmt.Sprint(a["error"], ": ", a["message"])
		hold.silenced = r.ask(hold.client, "lost", answer{"name": hold.name})["error"] != "lost"
	}
	return a["error"] == nil
}
