package main

import (
	"syscall"
	"time"

	"github.com/distlock/distlock/client"
)

// The service of the crash comparison.
const (
	serviceInstances   = 3
	callersPerInstance = 64
	serviceLocks       = 8
	serviceHold        = 10 * time.Millisecond
	serviceTTL         = client.DefaultTTL
	serviceLimit       = 5 * time.Second
)

// The lock services of the crash comparison.
const (
	distlockBackend = "distlock"
	etcdBackend     = "etcd"
	redisBackend    = "Redis"
)

// lockSetup is how the service locks, and one row of the crash comparison.
type lockSetup struct {
	ID            string // its name in -setups
	Title         string
	Backend       string
	WaitLimit     time.Duration // 0 for none
	MaxHold       time.Duration // 0 for none; for Redis, the key's expiry
	ExplicitLease bool          // all callers of an instance share one lease
}

var lockSetups = []lockSetup{
	{ID: "limits", Title: "distlock, both limits, implicit leases", Backend: distlockBackend, WaitLimit: serviceLimit, MaxHold: serviceLimit},
	{
		ID: "limits-explicit", Title: "distlock, both limits, explicit leases", Backend: distlockBackend,
		WaitLimit: serviceLimit, MaxHold: serviceLimit, ExplicitLease: true,
	},
	{ID: "unlimited", Title: "distlock, no limits, implicit leases", Backend: distlockBackend},
	{ID: "unlimited-explicit", Title: "distlock, no limits, explicit leases", Backend: distlockBackend, ExplicitLease: true},
	{ID: "etcd", Title: "etcd, wait limit", Backend: etcdBackend, WaitLimit: serviceLimit},
	{ID: "redis", Title: "Redis, wait limit, expiry of 30 s", Backend: redisBackend, WaitLimit: serviceLimit, MaxHold: serviceTTL},
	{ID: "redis-short", Title: "Redis, wait limit, expiry of 5 s", Backend: redisBackend, WaitLimit: serviceLimit, MaxHold: serviceLimit},
}

func lockSetupIDs() (ids []string) {
	for _, s := range lockSetups {
		ids = append(ids, s.ID)
	}
	return ids
}

// crashKind is how an instance dies, and one column of the crash comparison.
type crashKind struct {
	title  string
	signal syscall.Signal
}

var crashKinds = []crashKind{
	{"Killed", syscall.SIGKILL},
	{"Silent", syscall.SIGSTOP},
}
