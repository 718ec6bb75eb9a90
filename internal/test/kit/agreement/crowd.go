// Package agreement checks that real clients and the server agree on which locks are held. A
// Crowd uses package client to acquire, hold, lose and release locks in every supported way,
// and Compare compares its view with the server's. The caller injects the faults, for example with
// real processes behind a proxy.
package agreement

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock/client"
)

// Config configures a Crowd.
type Config struct {
	Endpoints []string
	Options   []client.Option // for each of the crowd's clients
	Owner     string          // must be unique per crowd
	Seed      uint64
	Hot       int           // number of locks that all crowds compete for
	Callers   int           // number of goroutines that use the client concurrently
	Locks     int           // maximum number of locks under one lease
	MinTTL    time.Duration // of leases
	MaxTTL    time.Duration
	Pause     time.Duration // average time between a caller's operations, and roughly how long a lock is held
}

// Hold is a lock that a crowd considers held.
type Hold struct {
	Name  string
	Token uint64
}

// Report is a crowd's view of its locks and a summary of its activity.
type Report struct {
	Holds  []Hold
	Waits  map[string]int // acquisitions waiting with no time limit, by lock
	Busy   int            // callers in an operation that will finish without outside help
	Ops    int            // completed operations
	Faults []string       // violations of the client's guarantees
}

// Crowd is a group of callers that share a client, which is occasionally replaced. It is safe
// for concurrent use.
type Crowd struct {
	cfg   Config
	ctx   context.Context
	end   context.CancelFunc
	group sync.WaitGroup

	mu        sync.Mutex
	changed   *sync.Cond
	client    *client.Client
	locks     map[*client.Lock]*client.Client // maps each lock to the client that acquired it
	waits     map[string]int
	busy      int
	ops       int
	faults    []string
	resting   bool // start no new operations, and keep held locks
	releasing bool // release held locks
}

// Start creates a crowd and starts its callers.
func Start(cfg Config) (*Crowd, error) {
	c := &Crowd{cfg: cfg, locks: make(map[*client.Lock]*client.Client), waits: make(map[string]int)}
	c.changed = sync.NewCond(&c.mu)
	c.ctx, c.end = context.WithCancel(context.Background())
	fresh, err := c.newClient()
	if err != nil {
		return nil, err
	}
	c.client = fresh
	for i := range cfg.Callers {
		r := rand.New(rand.NewPCG(cfg.Seed, uint64(i)+1))
		c.set(func() { c.busy++ })
		c.group.Go(func() {
			defer c.set(func() { c.busy-- })
			for c.pause(0) {
				c.op(r, i)
				c.set(func() { c.ops++ })
				c.sleep(r, cfg.Pause)
			}
		})
	}
	return c, nil
}

func (c *Crowd) newClient() (*client.Client, error) {
	return client.New(c.cfg.Endpoints, append(c.cfg.Options[:len(c.cfg.Options):len(c.cfg.Options)], client.WithOwner(c.cfg.Owner))...)
}

func (c *Crowd) set(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
	c.changed.Broadcast()
}

// Rest makes the crowd stop starting operations and keep its locks.
func (c *Crowd) Rest() { c.set(func() { c.resting = true }) }

// Give makes the crowd stop starting operations and release its locks, including any that are
// granted later.
func (c *Crowd) Give() { c.set(func() { c.resting, c.releasing = true, true }) }

// Work resumes normal operation after Rest or Give.
func (c *Crowd) Work() { c.set(func() { c.resting, c.releasing = false, false }) }

// Report returns the crowd's current view.
func (c *Crowd) Report() Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := Report{Waits: make(map[string]int), Busy: c.busy, Ops: c.ops, Faults: c.faults}
	for l := range c.locks {
		if l.Err() == nil {
			r.Holds = append(r.Holds, Hold{l.Name(), uint64(l.Token())})
		}
	}
	for name, n := range c.waits {
		r.Waits[name] = n
	}
	return r
}

// Close stops the crowd like a process that shuts down cleanly.
func (c *Crowd) Close() {
	c.end()
	c.set(func() {})
	c.mu.Lock()
	last := c.client
	c.mu.Unlock()
	last.Close()
	c.group.Wait()
}

// pause blocks a caller while the crowd rests. A caller that holds locks continues once they
// are to be released, and any caller continues once work resumes. pause returns false if the
// crowd is closed.
func (c *Crowd) pause(holds int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy--
	for c.resting && !(c.releasing && holds > 0) && c.ctx.Err() == nil {
		c.changed.Wait()
	}
	c.busy++
	return c.ctx.Err() == nil
}

// shouldRelease reports whether the crowd has been asked to release its locks.
func (c *Crowd) shouldRelease() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.releasing
}

func (c *Crowd) fault(format string, args ...any) {
	c.set(func() { c.faults = append(c.faults, c.cfg.Owner+": "+fmt.Sprintf(format, args...)) })
}

func (c *Crowd) currentClient() *client.Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.client
}

// sleep sleeps for up to twice d.
func (c *Crowd) sleep(r *rand.Rand, d time.Duration) {
	if d > 0 {
		time.Sleep(time.Duration(r.Int64N(int64(2 * d))))
	}
}

func (c *Crowd) ttl(r *rand.Rand) time.Duration {
	return c.cfg.MinTTL + time.Duration(r.Int64N(int64(c.cfg.MaxTTL-c.cfg.MinTTL)+1))
}

func (c *Crowd) hot(r *rand.Rand) string { return fmt.Sprint("hot/", r.IntN(c.cfg.Hot)) }

// op performs one random operation for a caller.
func (c *Crowd) op(r *rand.Rand, caller int) {
	own := fmt.Sprint("own/", c.cfg.Owner, "/", caller)
	switch n := r.IntN(100); {
	case n < 35:
		c.hold(r, c.currentClient(), c.hot(r), client.TTL(c.ttl(r)))
	case n < 50:
		c.hold(r, c.currentClient(), own, client.TTL(c.ttl(r)))
	case n < 60:
		c.hold(r, c.currentClient(), "op/"+own, client.TTL(c.ttl(r)))
	case n < 66:
		c.hold(r, c.currentClient(), own, client.TTL(c.ttl(r)), client.NoRenew())
	case n < 74:
		ctx, cancel := context.WithTimeout(c.ctx, 2*c.cfg.MaxTTL)
		id, err := c.currentClient().Admin().Grant(ctx, c.ttl(r))
		cancel()
		if err == nil {
			c.hold(r, c.currentClient(), own+"/under", client.UnderLeaseID(id))
		}
	case n < 94:
		c.lease(r, own)
	case n < 97 && caller == 0:
		c.replaceClient()
	default:
		c.hold(r, c.currentClient(), c.hot(r), client.TTL(c.ttl(r)), client.Wait(time.Duration(r.Int64N(int64(c.cfg.MaxTTL)))))
	}
}

// acquirer acquires locks, either directly on a client or under one of its leases.
type acquirer struct {
	acquire, try func(ctx context.Context, name string) (*client.Lock, error)
}

func withImplicitLease(c *client.Client, opts ...client.AcquireOption) acquirer {
	var now []client.TryAcquireOption
	for _, opt := range opts {
		if opt, ok := opt.(client.TryAcquireOption); ok {
			now = append(now, opt)
		}
	}
	return acquirer{
		func(ctx context.Context, name string) (*client.Lock, error) { return c.Acquire(ctx, name, opts...) },
		func(ctx context.Context, name string) (*client.Lock, error) { return c.TryAcquire(ctx, name, now...) },
	}
}

func underLease(l *client.Lease) acquirer {
	return acquirer{
		func(ctx context.Context, name string) (*client.Lock, error) { return l.Acquire(ctx, name) },
		func(ctx context.Context, name string) (*client.Lock, error) { return l.TryAcquire(ctx, name) },
	}
}

// acquire requests a lock in a randomly chosen way. It returns nil if the lock is not granted.
func (c *Crowd) acquire(r *rand.Rand, by *client.Client, from acquirer, name string) *client.Lock {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	var l *client.Lock
	var err error
	switch r.IntN(5) {
	case 0:
		l, err = from.try(ctx, name)
	case 1: // canceled at a random moment, often racing with the response
		at := time.Duration(r.Int64N(int64(5 * time.Millisecond)))
		if r.IntN(2) == 0 {
			at = time.Duration(r.Int64N(int64(c.cfg.MaxTTL)))
		}
		defer time.AfterFunc(at, cancel).Stop()
		l, err = from.acquire(ctx, name)
	case 2: // with a deadline
		bounded, stop := context.WithTimeout(ctx, 10*time.Millisecond+time.Duration(r.Int64N(int64(c.cfg.MaxTTL))))
		defer stop()
		l, err = from.acquire(bounded, name)
	default:
		if !strings.HasPrefix(name, "hot/") {
			l, err = from.acquire(ctx, name)
			break
		}
		c.set(func() { c.waits[name]++; c.busy-- })
		l, err = from.acquire(ctx, name)
		c.set(func() {
			c.busy++
			if c.waits[name]--; c.waits[name] == 0 {
				delete(c.waits, name)
			}
		})
	}
	if err != nil {
		return nil
	}
	c.set(func() { c.locks[l] = by })
	return l
}

// hold acquires a lock, holds it for a while and releases it, unless it is lost first.
func (c *Crowd) hold(r *rand.Rand, by *client.Client, name string, opts ...client.AcquireOption) {
	if l := c.acquire(r, by, withImplicitLease(by, opts...), name); l != nil {
		c.keep(r, l)
		c.release(r, l)
	}
}

// keep holds a lock for a while, and for as long as the crowd rests.
func (c *Crowd) keep(r *rand.Rand, l *client.Lock) {
	if !c.shouldRelease() && l.Err() == nil {
		c.sleep(r, c.cfg.Pause)
		c.pause(1)
	}
}

// release releases a lock in a randomly chosen way: normally, with a context that is canceled
// before or during the call, or by token as an operator would.
func (c *Crowd) release(r *rand.Rand, l *client.Lock) {
	ctx, cancel := context.WithTimeout(context.Background(), c.cfg.MaxTTL)
	defer cancel()
	switch r.IntN(6) {
	case 0:
		cancel()
	case 1:
		defer time.AfterFunc(time.Duration(r.Int64N(int64(2*time.Millisecond))), cancel).Stop()
	}
	if strings.HasPrefix(l.Name(), "op/") && r.IntN(2) == 0 {
		if r.IntN(2) == 0 {
			c.currentClient().Admin().Break(ctx, l.Name(), client.BreakRequest{Token: l.Token(), By: "operator"})
		} else {
			c.currentClient().Admin().ReleaseWithOutcome(ctx, l.Name(), l.Token())
		}
	}
	l.Release(ctx)
	if l.Err() == nil {
		c.fault("%s is still considered held after its release", l.Name())
	}
	c.set(func() { delete(c.locks, l) })
}

// lease holds many locks under one lease, some of them hot.
func (c *Crowd) lease(r *rand.Rand, own string) {
	ctx, cancel := context.WithTimeout(c.ctx, 2*c.cfg.MaxTTL)
	defer cancel()
	by := c.currentClient()
	lease, err := by.Grant(ctx, c.ttl(r))
	if err != nil {
		return
	}
	n := 1 + r.IntN(c.cfg.Locks)
	if r.IntN(4) > 0 {
		n = 1 + r.IntN(min(c.cfg.Locks, 8))
	}
	var mu sync.Mutex
	var locks []*client.Lock
	var group sync.WaitGroup
	const workers = 8 // concurrent acquisitions
	for k := range min(workers, n) {
		seeded := rand.New(rand.NewPCG(r.Uint64(), uint64(k)))
		c.set(func() { c.busy++ })
		group.Go(func() {
			defer c.set(func() { c.busy-- })
			for i := k; i < n && lease.Err() == nil && !c.shouldRelease(); i += workers {
				name := fmt.Sprint(own, "/", i)
				if i < 2 && seeded.IntN(2) == 0 {
					name = c.hot(seeded)
				}
				if l := c.acquire(seeded, by, underLease(lease), name); l != nil {
					if name[0] == 'h' || seeded.IntN(8) == 0 {
						c.keep(seeded, l)
						c.release(seeded, l)
						continue
					}
					mu.Lock()
					locks = append(locks, l)
					mu.Unlock()
				}
			}
		})
	}
	c.set(func() { c.busy-- }) // the workers count as busy instead
	group.Wait()
	c.set(func() { c.busy++ })
	for range 1 + r.IntN(3) {
		if lease.Err() == nil && !c.shouldRelease() {
			c.sleep(r, c.cfg.Pause)
			c.pause(1)
		}
	}
	c.set(func() { c.ops += len(locks) })
	if r.IntN(3) > 0 {
		for _, l := range locks {
			c.release(r, l)
		}
	}
	ended, stop := context.WithTimeout(context.Background(), c.cfg.MaxTTL)
	defer stop()
	lease.Revoke(ended)
	for _, l := range locks {
		if l.Err() == nil {
			c.fault("%s is still considered held after its lease was revoked", l.Name())
		}
		c.set(func() { delete(c.locks, l) })
	}
}

// replaceClient creates a new client and closes the old one while callers are still using it.
func (c *Crowd) replaceClient() {
	fresh, err := c.newClient()
	if err != nil {
		c.fault("%v", err)
		return
	}
	var old *client.Client
	var had []*client.Lock
	c.set(func() {
		if c.ctx.Err() != nil { // Close closes the current client
			old = fresh
			return
		}
		old, c.client = c.client, fresh
		for l := range c.locks {
			had = append(had, l)
		}
	})
	if err := old.Close(); err != nil && !errors.Is(err, context.Canceled) {
		c.fault("Close: %v", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range had {
		if c.locks[l] == old && l.Err() == nil {
			c.faults = append(c.faults, c.cfg.Owner+": "+l.Name()+" is still considered held after Close")
		}
	}
}
