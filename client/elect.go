package client

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// ErrRecalled is the cause of a leader's context when somebody asks for the lock to
// be given back: Lock.Recall says who.
var ErrRecalled = errors.New("recalled")

// Elect campaigns for the lead: for the lock of that name, with a value that others
// see (Observe). While it leads it runs lead, whose context ends before another may
// lead, also when no server can be reached. When lead returns after that, Elect
// campaigns again, whatever was returned; never before. Otherwise it gives the lead
// up, and returns what lead returned.
//
// The context also ends when the lead is recalled. What is left to do may be done
// while l.Context() lasts; then the lead goes to whoever asked for it.
//
// Elect waits until a server knows that the lead is given up, also after ctx has ended,
// but for no more than two seconds: so a program may exit when it returns.
//
// Its errors are lead's, those of Acquire, and ctx's.
func (c *Client) Elect(ctx context.Context, name, value string, lead func(ctx context.Context, l *Lock) error, opts ...AcquireOption) error {
	opts = append(slices.Clip(opts), Value(value))
	for ; ; opts = append(opts, HoldOption(func(o *acquireOptions) { o.replace = nil })) { // only the first time, or two would replace each other for ever
		l, err := c.Acquire(ctx, name, opts...)
		if err != nil {
			return err
		}
		deposed, err := l.lead(ctx, lead)
		if !deposed {
			return err
		}
		c.logger.Info("no longer leading", zap.String("name", name), zap.NamedError("returned", err))
	}
}

// lead runs fn while the lock is held, nobody asks for it, and ctx lasts, and gives
// the lock back. deposed says that one of the first two ended it.
func (l *Lock) lead(ctx context.Context, fn func(context.Context, *Lock) error) (deposed bool, err error) {
	leading, stop := context.WithCancelCause(l.Context())
	var waiting sync.WaitGroup
	defer func() { // also when fn panics
		stop(nil)
		waiting.Wait()
		within, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
		l.GiveBack(within) // an unanswered one goes on in the background
	}()
	waiting.Go(func() {
		select {
		case <-l.Recalled():
			stop(ErrRecalled)
		case <-ctx.Done():
			stop(context.Cause(ctx))
		case <-leading.Done():
		}
	})
	err = fn(leading, l)
	switch {
	case ctx.Err() != nil && err == nil:
		return false, ctx.Err()
	case ctx.Err() != nil:
		return false, err
	}
	return leading.Err() != nil || l.Err() != nil, err
}

// Observe yields who holds a lock, with the value beside it (Holder.Value), now and
// after each change: the zero Holder while nobody does, and of a shared lock who has
// held it for longest. What changed while the loop was busy is left out; nothing is
// older than what came before. It goes on over reconnects and changes of the server's
// leader, until ctx ends or the loop breaks: WithOnWarning tells when no server
// answers. An error ends it: ctx's, ErrDenied, or ErrUnavailable at the beginning.
func (c *Client) Observe(ctx context.Context, name string) iter.Seq2[Holder, error] {
	return func(yield func(Holder, error) bool) {
		var shown Holder
		begun, over := false, false
		show := func(h Holder) bool {
			if !begun || h.Token != shown.Token || h.MetadataRevision != shown.MetadataRevision {
				begun, shown = true, h
				over = !yield(h, nil)
			}
			return !over
		}
		for {
			err := c.observe(ctx, name, show)
			if over {
				return
			}
			if ctx.Err() != nil {
				yield(Holder{}, ctx.Err())
				return
			}
			passes := err == nil || errors.Is(err, ErrOutOfRange) || begun && errors.Is(err, ErrUnavailable)
			if !passes {
				yield(Holder{}, err)
				return
			}
			sleep(ctx, betweenWatches)
		}
	}
}

// observedFor bounds one watch of an observer. A member that is cut off from the
// others goes on serving watches, and has nothing to tell.
const observedFor = 15 * time.Second

// observe shows a lock's holder, and again after each event, until the watch ends or
// show returns false. Each state comes from a read of its own, which has all that was
// acknowledged before: so none is older than the last, whichever server answers.
func (c *Client) observe(ctx context.Context, name string, show func(Holder) bool) error {
	k, revision, err := c.get(ctx, name, nil)
	if err != nil || !show(k.first()) {
		return err
	}
	watched, cancel := context.WithTimeout(ctx, observedFor)
	defer cancel()
	stream, _, err := c.conns.watch(watched, name, watchPosition{revision: revision + 1})
	for err == nil {
		var resp *pb.WatchResponse
		if resp, err = stream.Recv(); err != nil {
			break
		}
		if !slices.ContainsFunc(resp.GetEvents(), func(e *pb.Event) bool { return e.GetName() == name && e.GetRevision() > revision }) {
			continue
		}
		if k, revision, err = c.get(ctx, name, nil); err == nil && !show(k.first()) {
			return nil
		}
	}
	e := toError(err)
	if watched.Err() != nil || isTransport(e) || e.Code == codes.DeadlineExceeded && !errors.Is(err, ErrUnavailable) { // gRPC's clock may be ahead
		return nil
	}
	if errors.Is(err, ErrUnavailable) { // which e alone does not say
		return err
	}
	return e
}

// first is the holder with the lowest token; the zero Holder for none.
func (k LockInfo) first() Holder {
	if len(k.Holders) == 0 {
		return Holder{}
	}
	return k.Holders[0]
}
