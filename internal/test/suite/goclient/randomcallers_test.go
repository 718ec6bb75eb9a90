package goclient

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/explore"
)

// TestRandomCallers keeps the server and the network healthy, and varies only the caller: its contexts, which
// may be merged with a hold's, their causes and metadata, nested jobs, panics and Close. A seed fixes each goroutine's choices
// but not Go's scheduling, so a failure may need -count to repeat.
func TestRandomCallers(t *testing.T) {
	for seed := range explore.Seeds(t, 100) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			runDistantScene(t, time.Millisecond, func(s *distantScene) {
				p := newProgram(s, seed%4 == 0)
				var goroutines sync.WaitGroup
				for g := range uint64(6) {
					goroutines.Go(func() {
						for n := range uint64(12) {
							caller{p, rand.New(rand.NewPCG(seed, g<<8|n)), 0}.step(context.Background())
						}
					})
				}
				goroutines.Wait()
				time.Sleep(time.Second) // long enough for the background, and far too short for a lease to expire
				p.compareWithServer()
			})
		})
	}
}

// program records what the callers believe.
type program struct {
	*distantScene
	processes []*process

	mu     sync.Mutex
	holds  []programHold
	broken map[fence.Token]bool // the holds that a call with a live context has tried to break
	causes []error              // includes every error that a call has returned, as in an errgroup
}

type process struct {
	*client.Client
	lease     *client.Lease
	isClosing atomic.Bool
}

type programHold struct {
	*client.Lock
	process *process
	isJob   bool
}

func newProgram(s *distantScene, unary bool) *program {
	p := &program{distantScene: s, broken: map[fence.Token]bool{}}
	p.causes = []error{nil, errors.New("failed"), fmt.Errorf("query: %w", context.DeadlineExceeded), status.Error(codes.Unavailable, "billing")}
	for _, isUnary := range []bool{false, unary} {
		c := s.connect(withUnaryIf(isUnary)...)
		lease, err := c.Grant(s.Context(), time.Minute)
		if err != nil {
			s.Fatal(err)
		}
		p.processes = append(p.processes, &process{Client: c, lease: lease})
	}
	return p
}

func (p *program) recordHold(h programHold) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, earlier := range p.holds {
		isRival := earlier.Name() == h.Name() && !p.broken[min(earlier.Token(), h.Token())]
		if isRival && earlier.Err() == nil && h.Err() == nil {
			p.Errorf("tokens %d and %d both hold %q", earlier.Token(), h.Token(), h.Name())
		}
	}
	p.holds = append(p.holds, h)
}

// serverHolds returns the lock of each hold on the server, and the number of waits.
func (p *program) serverHolds() (holds map[fence.Token]string, waits int) {
	locks, _, err := p.observer.ListAll(context.Background(), "")
	if err != nil {
		p.Errorf("listing the locks: %v", err)
	}
	holds = map[fence.Token]string{}
	for _, k := range locks {
		waits += k.WaiterCount
		for _, h := range k.Holders {
			holds[h.Token] = k.Name
		}
	}
	return holds, waits
}

func (p *program) compareWithServer() {
	onServer, waits := p.serverHolds()
	if waits != 0 {
		p.Errorf("the server has %d waits, but every call has returned", waits)
	}
	for _, h := range p.holds {
		_, isOnServer := onServer[h.Token()]
		lost, isLost := errors.AsType[*client.LostError](h.Err())
		switch {
		case isLost && !p.broken[h.Token()]:
			p.Errorf("a hold that no live call broke was lost: %v", lost)
		case h.Err() == nil && !isOnServer && !p.broken[h.Token()]: // a unary client learns of a break when it renews
			p.Errorf("the program believes that it holds %q, but the server does not", h.Name())
		case h.Err() == nil:
			delete(onServer, h.Token())
		}
	}
	if len(onServer) != 0 {
		p.Errorf("the server has holds that the program does not know: %v", onServer)
	}
}

// caller makes one random call, and the calls that follow from it.
type caller struct {
	*program
	*rand.Rand
	depth int // the number of enclosing jobs
}

func oneOf[T any](c caller, choices ...T) T { return choices[c.IntN(len(choices))] }

// delay returns a time within a round trip, or within a wait.
func (c caller) delay() time.Duration {
	return time.Duration(c.Int64N(int64(oneOf(c, 4*time.Millisecond, 400*time.Millisecond))))
}

// context returns a context that is done already, or within half a second.
func (c caller) context(parent context.Context) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	choice := c.IntN(1 << 20) // one draw, so that later draws do not depend on the lengths
	hold := context.Background()
	if len(c.holds) > 0 {
		hold = c.holds[max(len(c.holds)-1-choice%3, 0)].Context()
	}
	if c.IntN(5) == 0 {
		parent = hold
	}
	if c.IntN(8) == 0 {
		parent = withForeignToken(parent)
	}
	cause, delay := c.causes[choice%len(c.causes)], c.delay()
	ctx, cancel := context.WithCancelCause(parent)
	switch c.IntN(8) {
	case 0:
		cancel(cause)
	case 1, 2:
		limited, stop := context.WithTimeoutCause(ctx, oneOf(c, -time.Second, 20*time.Millisecond+delay), cause)
		time.AfterFunc(time.Second/2, func() {
			stop()
			cancel(nil)
		})
		return limited
	default:
		time.AfterFunc(delay, func() { cancel(cause) })
	}
	if c.IntN(5) == 0 {
		return c.merge(ctx, hold)
	}
	return ctx
}

// merge returns a context that also ends with hold, which a goroutine passes on.
func (c caller) merge(parent, hold context.Context) context.Context {
	ctx, cancel := context.WithCancelCause(parent)
	if c.IntN(2) == 0 {
		context.AfterFunc(hold, func() { cancel(context.Cause(hold)) })
		return ctx
	}
	go func() {
		select {
		case <-hold.Done():
		case <-ctx.Done():
		}
		cancel(nil)
	}()
	return ctx
}

// call is one call of the client.
type call struct {
	caller
	ctx     context.Context
	process *process
	name    string // of the lock
}

var errJobPanic = errors.New("the job's own panic")

func (c caller) step(parent context.Context) {
	defer func() {
		if v := recover(); v != nil && v != errJobPanic {
			c.Errorf("the client panicked: %v", v)
		}
	}()
	p := oneOf(c, c.processes...)
	k := call{c, c.context(parent), p, oneOf(c, "a", "b", "c")}
	oneOf(c, k.acquire, k.acquire, k.tryAcquire, k.acquireUnderLease, k.grant, k.runJob, k.runJob, k.runJob, k.divide, k.read, k.breakHold, k.close)()
}

// check fails unless the error is one of results, or truthfully reports the end of the context or the client.
func (k call) check(method string, err error, results ...error) {
	if err == nil {
		return
	}
	k.mu.Lock()
	k.causes = append(k.causes, err)
	k.mu.Unlock()
	if k.process.isClosing.Load() {
		results = append(results, client.ErrClosed, client.ErrReleased)
	}
	if k.ctx.Err() != nil {
		results = append(results, k.ctx.Err())
	}
	if k.ctx.Err() == context.DeadlineExceeded {
		results = append(results, client.ErrUnavailable) // the deadline may have left no time for a round trip
	}
	if !slices.ContainsFunc(results, func(result error) bool { return errors.Is(err, result) }) {
		k.Errorf("%s returned an undocumented error: %v; the context's cause is: %v", method, err, context.Cause(k.ctx))
	}
	for _, untrue := range []error{client.ErrNotAcquired, client.ErrUnavailable, client.ErrUnauthenticated, client.ErrClosed, client.ErrNotHeld} {
		if errors.Is(err, untrue) && !slices.Contains(results, untrue) {
			k.Errorf("%s returned %q, which wrongly matches %q; the context's cause is: %v", method, err, untrue, context.Cause(k.ctx))
		}
	}
}

// holdOption returns an option, or one for which the client checks the server's feature level.
func (k call) holdOption() client.HoldOption {
	return oneOf(k.caller, client.Value("v"), client.AtMost(time.Hour))
}

func (k call) acquireOptions() []client.AcquireOption {
	return []client.AcquireOption{oneOf[client.AcquireOption](k.caller, k.holdOption(), client.Wait(k.delay()), client.FailIfRevoked())}
}

func (k call) acquire() {
	k.use(k.process.Acquire(k.ctx, k.name, k.acquireOptions()...))
}

func (k call) tryAcquire() { k.use(k.process.TryAcquire(k.ctx, k.name, k.holdOption())) }

func (k call) acquireUnderLease() {
	l, err := k.process.lease.Acquire(k.ctx, k.name, k.holdOption())
	if !k.reportsBreak(err) {
		k.use(l, err)
	}
}

// reportsBreak reports whether an error is the loss of a hold that the program has broken.
func (k call) reportsBreak(err error) bool {
	lost, isLost := errors.AsType[*client.LostError](err)
	k.mu.Lock()
	defer k.mu.Unlock()
	return isLost && lost.Cause == client.CauseForceReleased && k.broken[lost.Token]
}

// use works under a lock, and usually releases it.
func (k call) use(l *client.Lock, err error) {
	if k.check("Acquire", err, client.ErrNotAcquired); err != nil {
		return
	}
	k.recordHold(programHold{l, k.process, false})
	time.Sleep(k.delay() / 8)
	k.ctx = k.context(context.Background())
	if k.IntN(3) == 0 {
		k.checkUnlessBroken("SetValue", l, l.SetValue(k.ctx, "w"))
	}
	if k.IntN(40) == 0 {
		return
	}
	k.ctx = k.context(oneOf(k.caller, context.Background(), l.Context()))
	if k.IntN(3) == 0 {
		k.ctx = k.merge(k.ctx, l.Context())
	}
	_, hasDeadline := k.ctx.Deadline()
	mustWait := k.ctx.Err() != nil || !hasDeadline
	err = l.Release(k.ctx)
	k.checkUnlessBroken("Release", l, err)
	if holds, _ := k.serverHolds(); mustWait && holds[l.Token()] != "" {
		k.Errorf("Release returned %v before the server had released the lock", err)
	}
}

// checkUnlessBroken is check for a call on a lock, which may report any end of a hold that was broken.
func (k call) checkUnlessBroken(method string, l *client.Lock, err error) {
	k.mu.Lock()
	isBroken := k.broken[l.Token()]
	k.mu.Unlock()
	if !isBroken {
		k.check(method, err)
	}
}

func (k call) grant() {
	lease, err := k.process.Grant(k.ctx, time.Minute)
	if k.check("Grant", err); err != nil {
		return
	}
	l, err := lease.Acquire(k.ctx, k.name)
	if !k.reportsBreak(err) {
		k.check("Lease.Acquire", err, client.ErrNotAcquired)
	}
	if err == nil {
		k.recordHold(programHold{l, k.process, false})
	}
	ctx, cancel := context.WithTimeout(lease.Context(), time.Minute)
	defer cancel()
	if k.IntN(2) == 0 {
		ctx = k.merge(context.Background(), ctx)
	}
	if err := lease.Revoke(ctx); err != nil && !k.process.isClosing.Load() {
		k.Errorf("Revoke with a context that follows the lease = %v", err)
	}
}

func (k call) runJob() {
	method := oneOf(k.caller, "Do", "Elect")
	var held *client.Lock
	err := jobRunners[method](k.process.Client, k.ctx, k.name, func(ctx context.Context, l *client.Lock) error {
		held = l
		k.recordHold(programHold{l, k.process, true})
		time.Sleep(k.delay() / 8)
		if k.depth < 2 && k.IntN(2) == 0 {
			caller{k.program, k.Rand, k.depth + 1}.step(ctx)
		}
		if k.IntN(10) == 0 {
			panic(errJobPanic)
		}
		if k.IntN(4) == 0 {
			<-ctx.Done()
			return ctx.Err()
		}
		return nil
	}, k.acquireOptions()...)
	if method == "Do" && held != nil && errors.As(held.Err(), new(*client.LostError)) && errors.Is(err, context.Canceled) {
		k.Errorf("Do lost its lock, but its error passes for a shutdown: %v", err)
	}
	if held == nil {
		k.check(method, err, client.ErrNotAcquired)
	} else if !k.process.isClosing.Load() { // Elect may have campaigned again
		k.checkUnlessBroken(method, held, err)
	}
}

func (k call) divide() {
	err := k.process.Divide(k.ctx, "group", client.FixedItems("x", "y"), func(ctx context.Context, _ string, l *client.Lock) error {
		k.recordHold(programHold{l, k.process, true})
		<-ctx.Done()
		return nil
	}, client.Settle(0), client.OnItemError(func(string, error) {}))
	k.check("Divide", err)
}

func (k call) read() {
	var err error
	switch k.IntN(3) {
	case 0:
		_, err = k.process.Get(k.ctx, k.name)
	case 1:
		for _, err = range k.process.Watch(k.ctx, "", 0) {
		}
	case 2:
		for _, err = range k.process.Observe(k.ctx, k.name) {
		}
	}
	k.check("read", err)
}

func (k call) breakHold() {
	info, err := k.observer.Get(context.Background(), k.name)
	if err != nil || len(info.Holders) == 0 {
		return
	}
	token := info.Holders[0].Token
	if k.ctx.Err() == nil {
		k.mu.Lock()
		k.broken[token] = true
		k.mu.Unlock()
	}
	k.check("Break", k.process.Admin().Break(k.ctx, k.name, client.BreakRequest{Token: token}), client.ErrNotHeld)
}

// close rarely closes a client, perhaps from two goroutines. The program may exit once either call returns.
func (k call) close() {
	if k.IntN(6) != 0 {
		return
	}
	k.process.isClosing.Store(true)
	k.mu.Lock()
	held := slices.DeleteFunc(slices.Clone(k.holds), func(h programHold) bool { return h.process != k.process || h.isJob || h.Err() != nil })
	k.mu.Unlock()
	var first sync.WaitGroup
	defer first.Wait()
	if k.IntN(2) == 0 {
		first.Go(func() { k.process.Close() })
		<-k.process.lease.Done()
	}
	k.process.Close()
	onServer, _ := k.serverHolds()
	for _, h := range held {
		if onServer[h.Token()] != "" {
			k.Errorf("Close returned before the server had released %q", h.Name())
		}
	}
}
