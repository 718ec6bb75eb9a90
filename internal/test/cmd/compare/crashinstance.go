package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// maxCallerPause is the longest pause between a caller's requests. Random pauses mix the instances in each queue.
	maxCallerPause = 100 * time.Millisecond
	warmUpGrants   = 3 // for each caller, before the crash
	// finalGrants is how many requests of each caller are made and granted after the crash. Those have queued behind all dead waiters.
	finalGrants = 2
)

// instanceConfig is the value of -crash-instance.
type instanceConfig struct {
	Setup       lockSetup
	Addresses   []string
	CAFile      string
	Credentials credentials
}

// instance is one process of the service in the crash comparison. Its methods are called through net/rpc, in the order
// Connect, WarmUp, Finish. They need no context, because the parent cancels them by killing the process.
type instance struct {
	instanceConfig
	callers []*caller
	running errgroup.Group
	warm    sync.WaitGroup
	crashed atomic.Bool // another instance has crashed
}

// caller repeatedly acquires one lock.
type caller struct {
	lock    int
	acquire locker
	grants  []time.Time
}

// serveInstance runs an instance process.
func serveInstance(o *options) error {
	in := &instance{}
	if err := json.Unmarshal([]byte(o.crashInstance), &in.instanceConfig); err != nil {
		return fmt.Errorf("-crash-instance: %w", err)
	}
	return serveParent(in)
}

// Connect creates the client and the callers.
func (in *instance) Connect(_ none, _ *none) error {
	t, err := clientTransport(in.CAFile)
	if err != nil {
		return err
	}
	t.credentials = in.Credentials
	newLocker, err := in.Setup.connect(context.Background(), t, in.Addresses)
	if err != nil {
		return err
	}
	for i := range callersPerInstance {
		lock := i % serviceLocks
		acquire, err := newLocker(fmt.Sprint("lock-", lock))
		if err != nil {
			return err
		}
		in.callers = append(in.callers, &caller{lock: lock, acquire: acquire})
	}
	return nil
}

// WarmUp starts the callers, and returns once each has had warmUpGrants. They keep running.
func (in *instance) WarmUp(_ none, _ *none) error {
	errs := make([]error, len(in.callers))
	for i, c := range in.callers {
		in.warm.Add(1)
		in.running.Go(func() error {
			errs[i] = c.holdTimes(warmUpGrants)
			in.warm.Done()
			return in.keepCalling(c)
		})
	}
	in.warm.Wait()
	return cmp.Or(errs...)
}

// keepCalling runs a caller until another instance has crashed, and then for finalGrants more.
func (in *instance) keepCalling(c *caller) error {
	for !in.crashed.Load() {
		if err := c.holdTimes(1); err != nil {
			return err
		}
	}
	return c.holdTimes(finalGrants)
}

// Finish announces the crash, waits for the callers, and returns the times of their grants by lock.
func (in *instance) Finish(_ none, grants *[serviceLocks][]time.Time) error {
	in.crashed.Store(true)
	if err := in.running.Wait(); err != nil {
		return err
	}
	for _, c := range in.callers {
		grants[c.lock] = append(grants[c.lock], c.grants...)
	}
	return nil
}

// holdTimes acquires, holds and releases the lock n times. It repeats requests that reach the wait limit.
func (c *caller) holdTimes(n int) error {
	for n > 0 {
		time.Sleep(rand.N(maxCallerPause))
		release, err := c.acquire(context.Background())
		if errors.Is(err, errWaitLimit) {
			continue
		}
		if err != nil {
			return fmt.Errorf("acquiring a lock: %w", err)
		}
		c.grants = append(c.grants, time.Now())
		time.Sleep(serviceHold)
		if err := release(); err != nil {
			return fmt.Errorf("releasing a lock: %w", err)
		}
		n--
	}
	return nil
}
