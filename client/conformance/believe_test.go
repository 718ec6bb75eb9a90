//go:build full && unix

package conformance

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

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
// The Go client also plays rounds with outages, in which most locks use MaxDoubt.
func TestDelayedResponses(t *testing.T) {
	if *program != "" && !explore.Long() {
		return // real processes do not replay exactly
	}
	smallest := 1
	if *unaryArgument != "" {
		smallest = 2 // one seed for each transport
	}
	for seed := range explore.Seeds(t, smallest) {
		if *program != "" {
			c := testCase{transport: "stream"}
			if *unaryArgument != "" && seed%2 == 0 {
				c.transport = "unary"
			}
			t.Run(fmt.Sprint(seed, "/", c.transport), func(t *testing.T) { playRound(t, &round{seed: seed}, c) })
			continue
		}
		for _, transport := range []string{"stream", "unary"} {
			c := testCase{transport: transport, virtual: true}
			t.Run(fmt.Sprint(seed, "/", transport), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { playRound(t, &round{seed: seed}, c) })
			})
			if transport == "stream" && !explore.Long() {
				continue // only unary responses can be stalled for a whole TTL
			}
			t.Run(fmt.Sprint(seed, "/", transport, "-outages"), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { playRound(t, &round{seed: seed, hasOutages: true}, c) })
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

	hasOutages   bool
	renewalDelay atomic.Int64 // if not 0, the delay of every renewal's response
	renewalStall atomic.Int64 // the same, but inside the client; see stallRenewals

	mu      sync.Mutex
	history *holdHistory
}

func playRound(t *testing.T, r *round, c testCase) {
	server := start(t, c.network(), 2)
	r.t, r.other, r.history = t, newOtherClient(t, server.direct), newHoldHistory()
	r.length = 10 * roundTTL
	switch {
	case r.hasOutages:
		r.length = 12 * roundTTL
		c.dialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(r.stallRenewals)}
		r.inject(server, "persist")
	case c.virtual:
		r.length /= 2 // keeps the smallest size short
	}
	startClient := c.startProcess
	if c.virtual {
		startClient = c.startInProcess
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
	if r.hasOutages {
		r.causeOutages(server)
	}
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
	if r.hasOutages {
		r.checkDoubtCoverage()
	}
}

// watch adds the server's events to the history until stop is called.
func (r *round) watch() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	events, err := r.other.locks.Watch(ctx, &pb.WatchRequest{})
	var first *pb.WatchResponse
	if err == nil {
		first, err = events.Recv() // the watch has started
	}
	if err != nil {
		r.t.Fatal(err)
	}
	var group sync.WaitGroup
	group.Go(func() {
		revision, err := r.record(events, first.GetRevision())
		for r.hasOutages && status.Code(err) == codes.Unavailable {
			time.Sleep(10 * time.Millisecond)
			events, err = r.other.locks.Watch(ctx, &pb.WatchRequest{FromRevision: revision + 1})
			if err == nil {
				revision, err = r.record(events, revision)
			}
		}
		if ctx.Err() == nil {
			r.t.Errorf("the watch failed: %v", err)
		}
	})
	return func() {
		cancel()
		group.Wait()
	}
}

// record adds a watch's events to the history until the watch fails. It returns the revision up to
// which the history is complete.
func (r *round) record(events pb.LockService_WatchClient, revision uint64) (uint64, error) {
	for {
		batch, err := events.Recv()
		if err != nil {
			return revision, err
		}
		r.mu.Lock()
		for _, event := range batch.GetEvents() {
			r.history.observe(r.now(), event)
		}
		r.mu.Unlock()
		revision = batch.GetRevision()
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
		if delay := r.renewalDelay.Load(); delay != 0 {
			return time.Duration(delay)
		}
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
	hold = &belief{client: client, name: args["name"].(string), token: uint64(token), mayDoubt: args["max_doubt"] != nil}
	if atMost, ok := args["at_most"].(float64); ok {
		hold.holdLimit = r.now() + seconds(atMost)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.beliefs = append(r.history.beliefs, hold)
	return hold, nil
}

// check records whether a client considers its lock held, and for how long.
func (r *round) check(hold *belief) bool {
	recalled := hold.mayDoubt && r.ask(hold.client, "recalled", answer{"name": hold.name})["recalled"] == true
	sent := r.now()
	a := r.ask(hold.client, "check", answer{"name": hold.name})
	remaining, _ := a["remaining"].(float64)
	switch {
	case a["error"] == nil:
		hold.recordHeld(sent + seconds(remaining))
	case a["error"] == "in-doubt":
		hold.recordDoubt(sent)
		hold.doubtedRecalled = hold.doubtedRecalled || recalled
	case hold.lost == "":
		hold.lost = fmt.Sprint(a["error"], ": ", a["message"])
		hold.silenced = r.ask(hold.client, "lost", answer{"name": hold.name})["error"] != "lost"
	}
	return a["error"] == nil
}
