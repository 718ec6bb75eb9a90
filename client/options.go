package client

import "time"

// DefaultTTL is the TTL of a lock's own lease when none is given.
const DefaultTTL = 30 * time.Second

type acquireOptions struct {
	ttl       time.Duration
	wait      *time.Duration // nil: as long as ctx allows
	shared    bool
	limit     uint32
	lockDelay time.Duration
	metadata  map[string]string
	actor     string
	owner     string
	leaseID   uint64
	noRenew   bool
	waited    time.Duration // before this request, in the place of which it is made
	onRenew   func(time.Time)
	onRecall  func(Recall)
	permits   uint32
	value     *string        // of the metadata; nil for none
	replace   *RecallRequest // nil to wait for one's turn
}

// noWait is the wait of TryAcquire. It is never changed.
var noWait time.Duration

type grantOptions struct {
	owner    string
	metadata map[string]string
}

// Which options a call accepts. An option without a meaning for a call does not
// compile for it.
type (
	// AcquireOption says how Client.Acquire and Client.AcquireAll take locks.
	AcquireOption interface{ acquire(*acquireOptions) }
	// TryAcquireOption says how Client.TryAcquire takes a lock.
	TryAcquireOption interface{ tryAcquire(*acquireOptions) }
	// LeaseAcquireOption says how Lease.Acquire and Lease.AcquireAll take locks.
	LeaseAcquireOption interface{ leaseAcquire(*acquireOptions) }
	// LeaseTryAcquireOption says how Lease.TryAcquire takes a lock.
	LeaseTryAcquireOption interface{ leaseTryAcquire(*acquireOptions) }
	// GrantOption describes the lease that Client.Grant or Admin.Grant makes.
	GrantOption interface{ grant(*grantOptions) }
	// ReadOption says how Client.Get, Admin.Lease and Admin.Leases read.
	ReadOption interface{ read(*readOptions) }
	// ListOption says which locks Client.List returns, and how it reads.
	ListOption interface{ list(*listOptions) }
)

// HoldOption describes the hold. Every way to take a lock accepts it.
type HoldOption func(*acquireOptions)

func (f HoldOption) acquire(o *acquireOptions)         { f(o) }
func (f HoldOption) tryAcquire(o *acquireOptions)      { f(o) }
func (f HoldOption) leaseAcquire(o *acquireOptions)    { f(o) }
func (f HoldOption) leaseTryAcquire(o *acquireOptions) { f(o) }

// Shared asks for a hold that others may share.
func Shared() HoldOption { return func(o *acquireOptions) { o.shared = true } }

// Limit asks for a shared hold on a lock with at most n holders at once: a
// semaphore. All requests for the lock must name the same limit. A call that waits does so
// until those with another limit are gone, outside of the lock's queue.
func Limit(n uint32) HoldOption {
	return func(o *acquireOptions) { o.shared, o.limit = true, n }
}

// Permits takes n of the Limit at once; the default is 1.
func Permits(n uint32) HoldOption { return func(o *acquireOptions) { o.permits = n } }

// OnRecall is called when somebody asks for the lock to be given back, and again
// when they ask otherwise: see Lock.Recalled. WithOnWarning says how callbacks run.
func OnRecall(fn func(Recall)) HoldOption { return func(o *acquireOptions) { o.onRecall = fn } }

// Value puts a value beside the lock, for everybody who reads it: see Lock.SetValue. It
// is the entry "value" of the metadata, which has at most 4 KiB in all.
func Value(v string) HoldOption { return func(o *acquireOptions) { o.value = &v } }

// LockDelay keeps the lock from being granted for d after this hold is lost
// (never after Release). This gives late writes of the holder time to arrive,
// for resources that cannot check a token.
func LockDelay(d time.Duration) HoldOption { return func(o *acquireOptions) { o.lockDelay = d } }

// Actor names the thread of work that this acquisition belongs to. A request
// that would close a circle of actors waiting for each other is refused with
// ErrDeadlock.
func Actor(name string) HoldOption { return func(o *acquireOptions) { o.actor = name } }

// MetadataOption is accepted by every way to take a lock, and by Grant.
type MetadataOption map[string]string

func (m MetadataOption) acquire(o *acquireOptions)         { o.metadata = m }
func (m MetadataOption) tryAcquire(o *acquireOptions)      { o.metadata = m }
func (m MetadataOption) leaseAcquire(o *acquireOptions)    { o.metadata = m }
func (m MetadataOption) leaseTryAcquire(o *acquireOptions) { o.metadata = m }
func (m MetadataOption) grant(o *grantOptions)             { o.metadata = m }

// Metadata is shown to anybody who reads the lock or lease, or waits behind the
// hold; at most 4 KiB.
func Metadata(m map[string]string) MetadataOption { return m }

// WaitOption bounds a wait, for calls that wait.
type WaitOption time.Duration

func (d WaitOption) acquire(o *acquireOptions)      { o.wait = (*time.Duration)(&d) }
func (d WaitOption) leaseAcquire(o *acquireOptions) { o.wait = (*time.Duration)(&d) }

// Wait bounds the time in the queue; after d the call returns ErrNotAcquired. If no server
// answers, it returns ErrUnavailable after d and the time of WithCallTimeout.
func Wait(d time.Duration) WaitOption { return WaitOption(d) }

// ReplaceOption is accepted by calls that wait, for a lock with a lease of its own.
type ReplaceOption RecallRequest

func (r ReplaceOption) acquire(o *acquireOptions) { o.replace = (*RecallRequest)(&r) }

// Replace recalls the lock, once this acquisition waits for it, from whoever holds it
// then, to be handed over to this acquisition: there is never nobody who holds it, and
// nobody gets it in between. A holder that knows nothing of recalls loses it after
// r.Within, to whoever is next. r.ToLeaseID is set by the client.
//
// Who has been replaced does not replace its successor: an acquisition whose owner
// (WithOwner, Owner) the holder has replaced waits for its turn. The metadata of the holder
// lists these owners, as "replaced". ErrReplaced tells that a lock ended so.
func Replace(r RecallRequest) ReplaceOption { return ReplaceOption(r) }

// LeaseOption says which lease a lock is held under, and how that lease is kept
// alive. It is for locks that are not taken under a Lease.
type LeaseOption func(*acquireOptions)

func (f LeaseOption) acquire(o *acquireOptions)    { f(o) }
func (f LeaseOption) tryAcquire(o *acquireOptions) { f(o) }

// TTL sets the TTL of the lock's own lease; the default is DefaultTTL. The
// client renews it each time a third of it has passed, and at least every 30
// seconds. With a shorter TTL the lock of a dead holder is free sooner, but a
// shorter pause or partition loses the lock.
func TTL(d time.Duration) LeaseOption { return func(o *acquireOptions) { o.ttl = d } }

// UnderLeaseID holds the lock under a lease that somebody else keeps alive.
// This client does not renew it: three times a TTL it asks how long the lease
// still lives, and believes the lock held until then.
func UnderLeaseID(id uint64) LeaseOption { return func(o *acquireOptions) { o.leaseID = id } }

// NoRenew never renews the lock's lease: the lease ends its TTL after the
// grant, unless somebody else renews it.
func NoRenew() LeaseOption { return func(o *acquireOptions) { o.noRenew = true } }

// OnRenew is called after each successful renewal with the new deadline.
// WithOnWarning says how callbacks run.
func OnRenew(fn func(deadline time.Time)) LeaseOption {
	return func(o *acquireOptions) { o.onRenew = fn }
}

// OwnerOption is accepted by every call that makes a lease, and by Client.List.
type OwnerOption string

func (s OwnerOption) acquire(o *acquireOptions)    { o.owner = string(s) }
func (s OwnerOption) tryAcquire(o *acquireOptions) { o.owner = string(s) }
func (s OwnerOption) grant(o *grantOptions)        { o.owner = string(s) }
func (s OwnerOption) list(o *listOptions)          { o.owner = string(s) }

// Owner replaces the client's owner for the lease that is made. A list has only the
// locks that the owner holds or waits for.
func Owner(owner string) OwnerOption { return OwnerOption(owner) }

// PrincipalOption is accepted by Client.List.
type PrincipalOption string

func (s PrincipalOption) list(o *listOptions) { o.principal = string(s) }

// Principal lists only the locks that somebody holds or waits for who has been found to
// be this one, such as "cert:billing"; with Owner, who is both.
func Principal(principal string) PrincipalOption { return PrincipalOption(principal) }

type readOptions struct{ stale bool }

type listOptions struct {
	readOptions
	owner, principal string
}

// StaleOption is accepted by reads.
type StaleOption struct{}

func (StaleOption) read(o *readOptions) { o.stale = true }
func (StaleOption) list(o *listOptions) { o.stale = true }

// Stale reads the state of the node that answers, leader or not. That state may
// be old, but it costs the leader nothing and works without one. Only the
// leader knows the rest of TTLs; the rest of lock-delays, recalls and the grace
// period is as last recorded, and may be less. Without Stale, a read includes every
// change that was acknowledged before it began.
func Stale() StaleOption { return StaleOption{} }
