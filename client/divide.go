package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/distlock/distlock/internal/division"
)

// Divide makes this process a worker in a group that shares a list of items, such as tenants or shards. It
// calls work on a separate goroutine for each item of its share. When workers join, leave or die, the group moves as
// few items as it can to keep the shares within one of each other.
//
// Each item is the lock GROUP/items/ITEM. Have your guard admit l.Pass() before you read the item's state, and send it with
// every write. Otherwise a frozen predecessor can still change what you have read. The context of work is canceled
// when the item should move, and when its lock is lost. After a request to move, the lock stays held until work returns,
// so it can save its progress. context.Cause is then ErrRecalled.
//
// If work returns or panics before that, the worker keeps the item and calls work again: after one second, or after
// up to 30 seconds if it keeps failing. After three failures in a row, operators see the item as failing. See also OnItemError.
//
// Divide outlasts outages, and joins again if it loses its lease. When ctx is done or the client is closed, it hands its items over,
// and returns once every call of work has returned. The error is that of ctx, ErrClosed, that of the
// first call of items, or a refusal such as ErrDenied.
func (c *Client) Divide(
	ctx context.Context, group string, items Items, work func(ctx context.Context, item string, l *Lock) error, opts ...DivideOption,
) error {
	o := divideOptions{ttl: DefaultTTL, refresh: 5 * time.Second}
	o.onError = func(item string, err error) {
		if item == "" {
			slog.Warn("distlock: failed to read a group or its list of items", "group", group, "error", err)
			return
		}
		slog.Warn("distlock: an item failed", "group", group, "item", item, "error", err)
	}
	for _, opt := range opts {
		opt.divide(&o)
	}
	if !division.Group(group).IsValid() {
		return invalid("group", fmt.Sprintf(`the group needs a name without "/items/", got %q`, group))
	}
	if err := o.check(); err != nil {
		return err
	}
	w := &worker{client: c, group: division.Group(group), work: work, divideOptions: o}
	first, err := w.readList(ctx, items)
	if err != nil {
		return fmt.Errorf("listing the items of group %q: %w", group, err)
	}
	return w.run(ctx, items, division.NewList(first))
}

// Items returns the current items of a group, in any order. Divide calls it regularly. If a call
// fails, the worker keeps the previous list, whereas an empty list stops all of its items. Workers may have different lists for a while.
// Divide waits for each call however long it takes, so give your query a timeout. See ErrListStuck.
type Items func(ctx context.Context) ([]string, error)

// FixedItems returns Items for a list that does not change.
func FixedItems(items ...string) Items {
	return func(context.Context) ([]string, error) { return items, nil }
}

// ErrItemStuck is reported when a function has not returned one TTL after its context was canceled. Its item
// does not move until it returns, or until an operator breaks the lock.
var ErrItemStuck = errors.New("the function has not returned since its context was canceled")

// ErrListStuck is reported while a call of Items has not returned: once in each TTL, or in each refresh interval if
// that is longer. The worker keeps the previous list meanwhile.
var ErrListStuck = errors.New("the function that lists the items has not returned; give it a timeout")

// DivideOption is an option for Client.Divide. TTL, MaxDoubt and Owner also apply.
type DivideOption interface{ divide(*divideOptions) }

type divideOptions struct {
	ttl     time.Duration
	lease   []GrantOption
	settle  *time.Duration // nil for the default
	refresh time.Duration
	onError func(item string, err error)
}

func (o *divideOptions) check() error {
	var settle time.Duration
	if o.settle != nil {
		settle = *o.settle
	}
	switch {
	case settle < 0:
		return invalid("settle", fmt.Sprintf("Settle must not be negative, got %v", settle))
	case o.refresh <= 0:
		return invalid("refresh", fmt.Sprintf("RefreshItems must be positive, got %v", o.refresh))
	}
	return cmp.Or(checkUnit("settle", "Settle", settle), checkUnit("refresh", "RefreshItems", o.refresh))
}

type divideOption func(*divideOptions)

func (f divideOption) divide(o *divideOptions) { f(o) }

func (s OwnerOption) divide(o *divideOptions) { o.lease = append(o.lease, s) }

func (f LeaseOption) divide(o *divideOptions) {
	const unset = -1
	set := acquireOptions{ttl: unset}
	f(&set)
	if set.ttl == unset {
		o.lease = append(o.lease, f)
	} else {
		o.ttl = set.ttl
	}
}

// Settle sets how long a new worker waits before it takes items from the others, or any items in a new group.
// A worker that replaces another within that time inherits its items, and one that crashes has stopped none.
// By default, a worker waits for 3 seconds in a new group, and for one TTL before it takes items from the others.
func Settle(d time.Duration) DivideOption {
	return divideOption(func(o *divideOptions) { o.settle = &d })
}

// RefreshItems sets how often Divide asks for the list of items. The default is 5 seconds.
func RefreshItems(d time.Duration) DivideOption {
	return divideOption(func(o *divideOptions) { o.refresh = d })
}

// OnItemError sets a callback for the errors that Divide survives: those that work returns, its panics, ErrItemStuck, ErrListStuck,
// and the server's refusal of an item's lock. item is "" if the list could not be refreshed or the group could not be read. The default,
// also for nil, logs to log/slog. See WithOnWarning for how callbacks run.
func OnItemError(fn func(item string, err error)) DivideOption {
	return divideOption(func(o *divideOptions) {
		if fn != nil {
			o.onError = fn
		}
	})
}
