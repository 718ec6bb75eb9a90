package transport

import (
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock/internal/auth"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// permission is what the policy must allow for an operation. The state machine checks
// the rest: that a lease or hold belongs to the caller.
type permission struct {
	verbs []auth.Verb // one of them on name; the first is named in a refusal
	name  string
	// overrides says that the operation may end the holds of others, where the caller has the verb force.
	overrides bool
	// givesBack exempts the operation from the request rate, unless it has nothing to give back.
	givesBack bool
	by        *lease.Caller // the operation's field for its caller; nil for reads
}

var (
	needsRead           = []auth.Verb{auth.Read}
	needsAcquire        = []auth.Verb{auth.Acquire}
	needsAcquireOrForce = []auth.Verb{auth.Acquire, auth.Force}
	needsForce          = []auth.Verb{auth.Force}
	needsDeclare        = []auth.Verb{auth.Declare}
)

// permissionFor is the table from operations to permissions. The operations that create
// leases have further rules in authorize.
func permissionFor(op lease.Operation) permission {
	switch op := op.(type) {
	case *lease.AcquireRequest:
		return permission{by: &op.Caller}
	case *lease.GrantLeaseRequest:
		return permission{by: &op.Caller}
	case *lease.KeepAliveRequest:
		return permission{by: &op.Caller}
	case *lease.ReleaseRequest:
		return permission{by: &op.Caller, overrides: true, givesBack: true}
	case *lease.AbandonRequest:
		return permission{by: &op.Caller, overrides: true, givesBack: true}
	case *lease.RevokeLeaseRequest:
		return permission{by: &op.Caller, overrides: true, givesBack: true}
	case *lease.ReleaseClockRequest:
		return permission{by: &op.Caller, verbs: needsAcquireOrForce, name: op.Name, overrides: true, givesBack: true}
	case *lease.RecallRequest:
		return permission{by: &op.Caller, verbs: needsAcquireOrForce, name: op.Name, overrides: true}
	case *lease.ForceReleaseRequest:
		return permission{by: &op.Caller, verbs: needsForce, name: op.Name, overrides: true}
	case *lease.SetMetadataRequest:
		return permission{by: &op.Caller, verbs: needsAcquire, name: op.Name}
	case *lease.DeclareRequest:
		return permission{by: &op.Caller, verbs: needsDeclare, name: op.Name}
	case *lease.UndeclareRequest:
		return permission{by: &op.Caller, verbs: needsDeclare, name: op.Name, overrides: true}
	case *lease.CheckTokenRequest:
		return permission{verbs: needsRead, name: op.Name}
	case *lease.LockRequest:
		return permission{verbs: needsRead, name: op.Name}
	}
	return permission{} // a LeaseRequest, whose response is redacted
}

// submit prepares an operation for the manager: it checks the policy and the lock names, and
// records the caller in op. A node that does not lead leaves refusals to the leader.
func (c *caller) submit(op lease.Operation) error {
	if err := c.authorize(op); err != nil {
		return c.refuseAsLeader(err)
	}
	return c.checkNames(op)
}

// authorize records the caller in op, and checks op against the policy. Errors:
// *auth.DeniedError, *lease.InvalidError, *lease.ExhaustedError, *lease.Refusal.
func (c *caller) authorize(op lease.Operation) error {
	p := permissionFor(op)
	if p.by != nil {
		*p.by = lease.Caller{Principal: c.principal, Apart: !c.unrestricted}
		if p.overrides {
			p.by.Force = c.forceable()
		}
	}
	if c.principal == asMember {
		if p.by != nil {
			p.by.Principal = ""
		}
		return c.gate.checkLevel()
	}
	if c.unrestricted {
		return nil
	}
	if err := c.gate.checkLevel(); err != nil {
		return err
	}
	var err error
	switch op := op.(type) {
	case *lease.KeepAliveRequest: // never counts against the request rate
	case *lease.AcquireRequest:
		if err := c.mayAcquire(op); err != nil {
			return c.unlessRepeated(op, err)
		}
	case *lease.GrantLeaseRequest:
		err = c.mayGrant(op)
	case *lease.AbandonRequest:
		op.CannotAcquire = !c.rights.Any(auth.Acquire, "")
	default:
		err = c.has(p)
	}
	if err == nil && c.principal != auth.Anonymous && !c.gate.reached(levelApart) {
		err = c.checkAnonymousOwner(op, p.by)
	}
	if err == nil && p.givesBack && c.rights.Caps().RequestsPerSecond > 0 && c.gate.m.Idle(op) {
		err = c.countRequest()
	}
	return err
}

func (c *caller) has(p permission) error {
	if !p.givesBack {
		if err := c.countRequest(); err != nil {
			return err
		}
	}
	for _, verb := range p.verbs {
		if c.rights.May(verb, p.name) {
			return nil
		}
	}
	if len(p.verbs) == 0 {
		return nil
	}
	return c.rights.Check(p.verbs[0], p.name)
}

func (c *caller) mayAcquire(op *lease.AcquireRequest) error {
	op.Caller.Caps = c.caps()
	if err := c.countRequest(); err != nil {
		return err
	}
	for _, name := range op.Names {
		if err := c.rights.Check(auth.Acquire, name); err != nil {
			return err
		}
	}
	return c.checkDurations(op.TTL, op.LockDelay)
}

func (c *caller) mayGrant(op *lease.GrantLeaseRequest) error {
	op.Caller.Caps = c.caps()
	if err := c.countRequest(); err != nil {
		return err
	}
	if err := c.rights.CheckAny(auth.Acquire, ""); err != nil {
		return err
	}
	return c.checkDurations(op.TTL, 0)
}

func (c *caller) mayAdminister() error { return c.rights.Check(auth.Admin, "") }

// caps returns the caps that the state machine enforces.
func (c *caller) caps() machine.Caps {
	caps := c.rights.Caps()
	return machine.Caps{Leases: uint32(caps.MaxLeases), Waiters: uint32(caps.MaxWaiters)}
}

func (c *caller) checkDurations(ttl, delay time.Duration) error {
	caps := c.rights.Caps()
	if most := caps.MaxTTL; most > 0 && ttl > most {
		return &lease.InvalidError{Field: "ttl", Msg: "must be at most " + most.String() + " for " + c.principal + ", by the policy"}
	}
	if most := caps.MaxLockDelay; most > 0 && delay > most {
		return &lease.InvalidError{Field: "lock_delay", Msg: "must be at most " + most.String() + " for " + c.principal + ", by the policy"}
	}
	return nil
}

// unlessRepeated returns refusal, unless op repeats a request that already waits or holds.
// A client repeats its request when the connection breaks. If that were refused, the
// request would keep its queue position, and the lock would be granted to nobody.
func (c *caller) unlessRepeated(op *lease.AcquireRequest, refusal error) error {
	if op.Request == 0 {
		return refusal
	}
	// A node that is about to lead may not know the request yet.
	if s := c.gate.m.Status(); !s.Leader {
		return &lease.NotLeaderError{Hint: s.Hint}
	}
	if c.gate.m.Repeats(op) {
		return nil
	}
	return refusal
}

// refuseAsLeader audits a refusal and returns it. On a follower it returns a
// *lease.NotLeaderError instead, because the leader's policy decides. A *lease.Refusal is
// audited later, like those of the state machine.
func (c *caller) refuseAsLeader(err error) error {
	if err == nil {
		return nil
	}
	if s := c.gate.m.Status(); !s.Leader {
		return &lease.NotLeaderError{Hint: s.Hint}
	}
	if _, ok := err.(*lease.Refusal); ok {
		return err
	}
	return c.auditRefusal(err)
}

// principalCache holds the state of principals for as long as a policy lasts.
type principalCache struct {
	policy *auth.Policy
	states sync.Map // *auth.Rights to *principalState
	size   atomic.Int64
}

// maxPrincipals bounds the cache, because certificates can name any number of principals.
const maxPrincipals = 10_000

type principalState struct {
	forceable []machine.Pattern

	mu       sync.Mutex
	requests float64 // a token bucket that holds one second's requests
	refilled time.Time
}

func (c *caller) state() *principalState {
	policy, cache := c.gate.Policy(), c.gate.principals.Load()
	if cache == nil || cache.policy != policy || cache.size.Load() >= maxPrincipals {
		cache = &principalCache{policy: policy}
		c.gate.principals.Store(cache)
	}
	state, ok := cache.states.Load(c.rights)
	if !ok {
		fresh := &principalState{}
		for _, p := range c.rights.Allowed(auth.Force) {
			fresh.forceable = append(fresh.forceable, machine.Pattern(p))
		}
		if state, ok = cache.states.LoadOrStore(c.rights, fresh); !ok {
			cache.size.Add(1)
		}
	}
	return state.(*principalState)
}

var allLocks = []machine.Pattern{{Prefix: true}}

// forceable returns the locks on which the caller may override others. The result is shared.
func (c *caller) forceable() []machine.Pattern {
	if c.unrestricted {
		return allLocks
	}
	return c.state().forceable
}

// countRequest refuses a request beyond the rate that the policy allows the principal.
func (c *caller) countRequest() error {
	rate := c.rights.Caps().RequestsPerSecond
	if rate == 0 {
		return nil
	}
	s := c.state()
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now() // the process's clock
	s.requests = min(float64(rate), s.requests+float64(rate)*now.Sub(s.refilled).Seconds())
	s.refilled = now
	if s.requests < 1 {
		return &lease.ExhaustedError{What: "requests a second of " + c.principal + ", by the policy,", Max: rate}
	}
	s.requests--
	return nil
}

// The rest of this file concerns clusters with members of older builds.
const (
	levelPrincipals = 5 // from here on, leases belong to principals
	levelApart      = 7 // from here on, the state machine protects the leases of anonymous clients too
)

// levelError says that there is a policy, but leases would belong to nobody.
type levelError struct{ level machine.Level }

func (e *levelError) Error() string {
	return "there is a policy, and not every member knows yet whose a lease is (level " + strconv.Itoa(int(e.level)) + " of " + strconv.Itoa(levelPrincipals) + "): ask again, or leave the policy out until all members run this version"
}

// checkLevel refuses operations under a policy while leases would belong to nobody: for
// a moment in a new cluster, and while a member runs an older build.
func (g *gate) checkLevel() error {
	if g.Policy() == nil || g.reached(levelPrincipals) {
		return nil
	}
	return &levelError{machine.Level(g.level.Load())}
}

// checkAnonymousOwner refuses an operation on a lease or hold of anonymous clients, as the
// state machine does from levelApart on. Unlike the machine, it misses concurrent grants.
func (c *caller) checkAnonymousOwner(op lease.Operation, by *lease.Caller) error {
	check := func(which machine.Release) error {
		if which.Lease == 0 && which.Name == "" {
			return nil
		}
		if r := c.gate.m.Foreign(by, which); r != nil {
			return r
		}
		return nil
	}
	needsForce := func(err error) error {
		if r, ok := errors.AsType[*lease.Refusal](err); ok {
			r.Field = "force"
		}
		return err
	}
	switch op := op.(type) {
	case *lease.AcquireRequest:
		return check(machine.Release{Lease: op.Lease})
	case *lease.RevokeLeaseRequest:
		return check(machine.Release{Lease: op.Lease})
	case *lease.ReleaseRequest:
		return check(machine.Release{Lease: op.Lease, Name: op.Name, Token: op.Token, Request: op.Request})
	case *lease.SetMetadataRequest:
		return check(machine.Release{Lease: op.Lease, Name: op.Name, Token: op.Token})
	case *lease.RecallRequest:
		return needsForce(check(machine.Release{Name: op.Name, Token: op.Token}))
	case *lease.ForceReleaseRequest:
		return needsForce(check(machine.Release{Name: op.Name, Token: op.Token}))
	case *lease.AbandonRequest:
		if err := check(machine.Release{Lease: op.Lease}); err == nil || op.EndLease {
			return err
		}
		for _, id := range op.Requests {
			if err := check(machine.Release{Lease: op.Lease, Request: id}); err != nil {
				return err
			}
		}
	// The machine refuses an undeclared lock or a wrong clock, whoever holds the lock.
	case *lease.ReleaseClockRequest:
		if lock, _, err := c.gate.m.StaleLock(op.Name); err == nil && lock.Declared && lock.Clock == op.Clock {
			return check(machine.Release{Name: op.Name})
		}
	case *lease.UndeclareRequest:
		if lock, _, err := c.gate.m.StaleLock(op.Name); err == nil && lock.Declared {
			return needsForce(check(machine.Release{Name: op.Name}))
		}
	}
	return nil
}
