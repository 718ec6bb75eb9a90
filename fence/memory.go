package fence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/distlock/distlock/fence/internal/ctxerr"
)

// Memory guards resources in the current process. A write is a function that runs while
// its resource is locked. Writes to different resources do not block each other.
//
// A write function must not call the guard for its own resource, because that call would
// block until its context is done. To write to several resources, use WriteAll: two writes
// that each call Write for the other's resource would deadlock.
//
// Floors last only as long as the Memory, so it is suitable only for resources that also
// disappear with the process. The zero value is ready to use and must not be copied after
// first use. All methods are safe for concurrent use.
type Memory struct {
	mu        sync.Mutex // protects the map; no other lock is acquired while it is held
	resources map[string]*resource
}

type resource struct {
	sem    chan struct{} // a cancelable mutex: holds one element while a write runs
	stored Token         // protected by sem
}

var _ Guard[func() error] = (*Memory)(nil)

var results = ctxerr.Results(func(err error) bool {
	return errors.As(err, new(*StaleError)) || errors.Is(err, ErrInvalidPass)
})

// Write runs write unless pass is stale. The effects of a function cannot be undone, so the
// floor is stored first and remains even if write returns an error or panics.
//
// If ctx is done before the resource becomes free, write does not run and Write returns the
// context's error, as described for Guard. Once write is running, it must observe ctx itself.
func (m *Memory) Write(ctx context.Context, name string, pass Pass, write func() error) error {
	return m.WriteAll(ctx, map[string]Pass{name: pass}, write)
}

// WriteAll is like Write for an acquisition of several locks. passes maps each resource to
// its pass, and write runs only if all of them are accepted. If one is rejected, nothing
// changes and WriteAll returns that pass's error. An empty map yields ErrInvalidPass.
// Resources are locked in a fixed order, so concurrent calls cannot deadlock.
func (m *Memory) WriteAll(ctx context.Context, passes map[string]Pass, write func() error) error {
	if len(passes) == 0 {
		return fmt.Errorf("no passes given: %w", ErrInvalidPass)
	}
	names := slices.Sorted(maps.Keys(passes))
	all := make([]*resource, len(names))
	for i, name := range names {
		r := m.resource(name)
		if err := r.lock(ctx); err != nil {
			return err
		}
		defer r.unlock()
		all[i] = r
	}
	next := make([]Token, len(names))
	for i, name := range names {
		var err error
		if next[i], err = Next(name, all[i].stored, passes[name]); err != nil {
			return err
		}
	}
	for i, r := range all {
		r.stored = next[i]
	}
	return write()
}

// Raise raises the stored floor without writing. See Guard.Raise.
func (m *Memory) Raise(ctx context.Context, name string, pass Pass) error {
	return m.Write(ctx, name, pass, func() error { return nil })
}

// Reset sets a resource's floor, even to a lower value. It is an operator's tool for
// recovering after a bogus pass has raised the floor, or after tokens have gone backward.
// Call it only when no earlier holder can still write. Set floor to the current holder's
// token, or to 0 if the lock is free. If ctx is done first, Reset changes nothing.
func (m *Memory) Reset(ctx context.Context, name string, floor Token) error {
	r := m.resource(name)
	if err := r.lock(ctx); err != nil {
		return err
	}
	defer r.unlock()
	r.stored = floor
	return nil
}

// Stored returns a resource's floor, or 0 if it has never been written or raised. It waits
// for a write in progress.
func (m *Memory) Stored(name string) Token {
	r := m.resource(name)
	r.sem <- struct{}{}
	defer r.unlock()
	return r.stored
}

// lock waits until the resource is free and locks it, or until ctx is done.
func (r *resource) lock(ctx context.Context) error {
	select {
	case r.sem <- struct{}{}:
		err := results.Err(ctx) // select chooses at random if ctx is done too
		if err != nil {
			r.unlock()
		}
		return err
	case <-ctx.Done():
		return results.Err(ctx)
	}
}

func (r *resource) unlock() { <-r.sem }

func (m *Memory) resource(name string) *resource {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.resources[name]
	if !ok {
		if m.resources == nil {
			m.resources = make(map[string]*resource)
		}
		r = &resource{sem: make(chan struct{}, 1)}
		m.resources[name] = r
	}
	return r
}
