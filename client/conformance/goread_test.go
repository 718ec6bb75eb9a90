//go:build unix

package conformance

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"
	"sync"

	"github.com/distlock/distlock/client"
)

// feed is a watch or an observer of the Go program. It is read only by next commands.
type feed struct {
	cancel context.CancelFunc

	mu   sync.Mutex // held during pull and stop
	pull func() (answer, error, bool)
	stop func()
}

func newFeed[T any](ctx context.Context, open func(context.Context) iter.Seq2[T, error], describe func(T) answer) *feed {
	ctx, cancel := context.WithCancel(ctx)
	f := &feed{cancel: cancel}
	elements := open(ctx)
	f.pull, f.stop = iter.Pull2(func(yield func(answer, error) bool) {
		for element, err := range elements {
			if !yield(describe(element), err) {
				return
			}
		}
	})
	context.AfterFunc(ctx, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.stop()
	})
	return f
}

func (f *feed) next() (answer, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	a, err, ok := f.pull()
	if !ok {
		return nil, context.Canceled
	}
	return a, err
}

// useFeed executes a command for a watch or an observer.
func (p *goProgram) useFeed(c command) (answer, error) {
	var opened *feed
	switch c.Do {
	case "watch":
		opened = newFeed(p.ctx, func(ctx context.Context) iter.Seq2[client.Event, error] { return p.client.Watch(ctx, c.Name, c.From) },
			func(e client.Event) answer {
				return answer{"kind": e.Kind, "lock": e.Name, "owner": e.Owner, "cause": e.Cause, "by": e.By}
			})
	case "observe":
		opened = newFeed(p.ctx, func(ctx context.Context) iter.Seq2[client.Holder, error] { return p.client.Observe(ctx, c.Name) },
			func(h client.Holder) answer { return answer{"owner": h.Owner, "value": h.Value()} })
	}
	p.mu.Lock()
	f := cmp.Or(opened, p.feeds[c.Name])
	p.feeds[c.Name] = f
	p.mu.Unlock()
	switch c.Do {
	case "next":
		return f.next()
	case "unwatch":
		f.cancel()
	}
	return nil, nil
}

func (p *goProgram) list(ctx context.Context, c command) (answer, error) {
	var locks []string
	for k, err := range p.client.List(ctx, c.Name, client.Owner(c.Owner)) {
		if err != nil {
			return nil, err
		}
		locks = append(locks, fmt.Sprintf("%s:%s:%d", k.Name, k.Holders[0].Owner, k.WaiterCount))
	}
	return answer{"locks": strings.Join(locks, ","), "count": len(locks)}, nil
}

func (p *goProgram) history(ctx context.Context, c command) (answer, error) {
	h, err := p.client.History(ctx, c.Name, client.MaxEntries(int(*cmp.Or(c.Limit, new(uint32)))))
	var entries []string
	for _, e := range h.Entries {
		entries = append(entries, fmt.Sprintf("%s:%s:%s:%s", e.Owner, e.Cause, e.By, e.Reason))
	}
	var closed []string
	for _, period := range h.ClosedPeriods {
		closed = append(closed, fmt.Sprintf("%s:%s:%s", period.Owner, period.Cause, cmp.Or(period.Closure, new(client.Closure)).Reason))
	}
	return answer{"entries": strings.Join(entries, ","), "closed": strings.Join(closed, ","), "truncated": !h.NextSince.IsZero()}, err
}
