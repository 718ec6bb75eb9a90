package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/distlock/distlock/client"
)

// errWaitLimit is the only error that a caller expects.
var errWaitLimit = errors.New("wait limit reached")

// locker acquires one caller's lock.
type locker func(ctx context.Context) (release func() error, err error)

// lockerFactory creates the lockers of an instance, which share one client.
type lockerFactory func(name string) (locker, error)

// connect creates the client of an instance. It stays open until the process ends.
func (s lockSetup) connect(ctx context.Context, t transport, addresses []string) (lockerFactory, error) {
	switch s.Backend {
	case distlockBackend:
		return s.connectDistlock(ctx, t, addresses)
	case etcdBackend:
		return s.connectEtcd(t, addresses)
	case redisBackend:
		return s.connectRedis(t, addresses[0]), nil
	}
	return nil, fmt.Errorf("unknown lock service %q", s.Backend)
}

func (s lockSetup) connectDistlock(ctx context.Context, t transport, addresses []string) (lockerFactory, error) {
	c, err := distlock{transport: t}.newClient("jobs", addresses)
	if err != nil {
		return nil, err
	}
	acquire, err := s.distlockAcquirer(ctx, c)
	if err != nil {
		return nil, err
	}
	return func(name string) (locker, error) {
		return func(ctx context.Context) (func() error, error) {
			lock, err := acquire(ctx, name)
			if errors.Is(err, client.ErrNotAcquired) {
				return nil, errWaitLimit
			}
			return func() error { return lock.Release(ctx) }, err
		}, nil
	}, nil
}

// distlockAcquirer returns Client.Acquire or Lease.Acquire, with the setup's limits.
func (s lockSetup) distlockAcquirer(ctx context.Context, c *client.Client) (func(context.Context, string) (*client.Lock, error), error) {
	var implicit []client.AcquireOption
	var explicit []client.LeaseAcquireOption
	if s.WaitLimit > 0 {
		implicit = append(implicit, client.Wait(s.WaitLimit))
		explicit = append(explicit, client.Wait(s.WaitLimit))
	}
	if s.MaxHold > 0 {
		implicit = append(implicit, client.AtMost(s.MaxHold))
		explicit = append(explicit, client.AtMost(s.MaxHold))
	}
	if !s.ExplicitLease {
		return func(ctx context.Context, name string) (*client.Lock, error) { return c.Acquire(ctx, name, implicit...) }, nil
	}
	lease, err := c.Grant(ctx, serviceTTL)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, name string) (*client.Lock, error) {
		return lease.Acquire(ctx, name, explicit...)
	}, nil
}

// connectEtcd gives each caller a session, because mutexes that share one do not exclude each other.
func (s lockSetup) connectEtcd(t transport, addresses []string) (lockerFactory, error) {
	t.credentials = "" // see etcdWithoutLogin
	c, err := etcd{t}.newClient(addresses...)
	if err != nil {
		return nil, err
	}
	return func(name string) (locker, error) {
		session, err := concurrency.NewSession(c, concurrency.WithTTL(int(serviceTTL.Seconds())))
		if err != nil {
			return nil, err
		}
		mutex := concurrency.NewMutex(session, "/"+name)
		return func(ctx context.Context) (func() error, error) {
			release := func() error { return mutex.Unlock(ctx) }
			return release, s.withWaitLimit(ctx, mutex.Lock)
		}, nil
	}, nil
}

// connectRedis uses redsync, which polls at its default intervals until the wait limit.
func (s lockSetup) connectRedis(t transport, address string) lockerFactory {
	c := redis.NewClient(&redis.Options{Addr: address, TLSConfig: t.tls})
	locks := redsync.New(goredis.NewPool(c))
	return func(name string) (locker, error) {
		mutex := locks.NewMutex(name, redsync.WithExpiry(s.MaxHold), redsync.WithTries(math.MaxInt))
		return func(ctx context.Context) (func() error, error) {
			release := func() error {
				_, err := mutex.UnlockContext(ctx)
				return err
			}
			return release, s.withWaitLimit(ctx, mutex.LockContext)
		}, nil
	}
}

// withWaitLimit applies the wait limit to a client that knows only deadlines.
func (s lockSetup) withWaitLimit(ctx context.Context, lock func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.WaitLimit)
	defer cancel()
	err := lock(ctx)
	deadline, _ := ctx.Deadline()
	timedOut := !time.Now().Before(deadline) // a server can report the deadline before ctx does
	if err != nil && timedOut {
		return errWaitLimit
	}
	return err
}
