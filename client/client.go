// Package client is the Go client of distlock. It takes locks, keeps their
// leases alive, and tells its caller in time when a lock is lost.
//
// # Clocks
//
// A lock is believed held until the client's send time of the last
// acknowledged renewal plus five sixths of the TTL. The server counts the whole
// TTL, from the receipt, so the client stops believing before the server grants
// the lock to another, even while NTP slews the clocks of both in opposite
// directions by 8.3 %. Clock readings are never compared across machines. The
// time includes suspension on Linux, macOS and Windows, but not the time for
// which a host pauses a virtual machine.
//
// That is exclusion in time. A process that is paused between looking at its
// lock and writing can still write late: only a resource that checks the
// lock's fencing token (package fence) turns that write away.
//
// # Structure
//
// A Client delegates to three owners. Each has its own state, mutex and
// goroutines. It calls only those listed before it, except through serverEvents:
//
//	connections  endpoints, streams, retries, liveness checks, the cluster id
//	renewal      sessions (leases), their locks and deadlines, queued requests
//	cleanup      requests and leases that must still be abandoned or released
//
// Acquire creates an acquisition and registers it with renewal, which keeps its
// queue position alive. connections.retry sends its attempts, normally on the
// stream of the current connection. A grant becomes a Lock in a session, which
// renewal renews, or ends at its deadline. Release ends the session before it
// sends anything. An Acquire or Release whose outcome is unknown leaves a task
// with cleanup.
//
// Mutexes are locked in the order connections, cleanup, renewal. None is held
// during a network call or a user callback.
package client

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// DefaultEndpoint is where a server started without flags listens.
const DefaultEndpoint = "localhost:50051"

// Client talks to a distlock server. All methods are safe for concurrent use.
// Close ends its goroutines.
type Client struct {
	env
	conns   connections
	renewal renewal
	cleanup cleanup
}

// env is what the parts of a client share. Its fields do not change after New.
type env struct {
	clock     clockwork.Clock
	now       func() time.Duration // the lease clock, which jumps of the wall clock do not affect
	owner     string
	logger    *zap.Logger
	onWarning func(Warning)
	callbacks *callbacks

	accepting context.Context // ends when Close begins: nothing more is acquired
	refuse    context.CancelFunc
	ctx       context.Context // ends when Close has finished with the server
	cancel    context.CancelFunc
}

// Option configures a Client.
type Option func(*Client)

// WithClock replaces the clock, for tests.
func WithClock(clock clockwork.Clock) Option {
	return func(c *Client) {
		c.clock = clock
		start := clock.Now()
		c.now = func() time.Duration { return clock.Since(start) }
	}
}

// WithOwner sets the owner shown for this client's locks, as free text. The
// default is the host's name and the process id.
func WithOwner(owner string) Option { return func(c *Client) { c.owner = owner } }

// WithLogger makes the client log its warnings, and what it retries. The default is
// log/slog, for warnings alone, unless WithOnWarning is given.
func WithLogger(l *zap.Logger) Option { return func(c *Client) { c.logger = l } }

// WithTLS makes the client use TLS.
func WithTLS(cfg *tls.Config) Option { return func(c *Client) { c.conns.tls = cfg } }

// WithDialOptions adds options to the gRPC connections.
func WithDialOptions(opts ...grpc.DialOption) Option {
	return func(c *Client) { c.conns.dialOptions = append(c.conns.dialOptions, opts...) }
}

// WithOnWarning sets the function called when half of a lease's TTL has passed
// without a successful renewal, when another cluster answers than before, and
// when no server has answered for a second, or none listens when the client makes its first
// call: then once, until a server answers. All callbacks of a client run one
// after the other, beside everything else: one that takes long delays the others.
func WithOnWarning(fn func(Warning)) Option { return func(c *Client) { c.onWarning = fn } }

// WithCallTimeout bounds calls that do not wait for a lock, retries included,
// when their context has no deadline. The default is 10 s.
func WithCallTimeout(d time.Duration) Option { return func(c *Client) { c.conns.callTimeout = d } }

// WithNoServerTimeout makes calls return ErrUnavailable after d if nobody listens at any
// endpoint, and there was no connection yet. The default is to wait for a server as for an
// answer: it may be about to start.
func WithNoServerTimeout(d time.Duration) Option {
	return func(c *Client) { c.conns.noServerTimeout = d }
}

// WithUnary sends each operation as a single call instead of on a stream: for
// proxies that end long streams. It is slower, and the client learns of losses
// only by its next renewal.
func WithUnary() Option { return func(c *Client) { c.conns.unary = true } }

// Warning says that a lease has not been renewed for half its TTL. With LeaseID
// 0 its error is a *ClusterError: another cluster answers than before; or
// ErrUnavailable: a call goes on to look for a server that answers.
type Warning struct {
	LeaseID  uint64
	Names    []string // of the locks that this client holds under it
	Deadline time.Time
	Err      error // of the last answered attempt, if there is one
	text     string
}

// warn reports a warning to the log and to the function of WithOnWarning.
func (e *env) warn(text string, w Warning) {
	w.text = text
	e.logger.Warn(text, zap.Strings("locks", w.Names), zap.Error(w.Err))
	if e.onWarning != nil {
		e.callbacks.add(func() { e.onWarning(w) })
	}
}

// callbacks runs the user's functions in order, on a goroutine of their own, so
// that a slow one delays no renewal and no deadline. Close does not wait for that
// goroutine, because a callback may call Close.
type callbacks struct {
	ctx context.Context // no callback starts after it ends

	mu      sync.Mutex
	queue   []func()
	running bool
}

// add queues fn. The caller may hold any of the client's mutexes.
func (q *callbacks) add(fn func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.queue = append(q.queue, fn)
	if !q.running {
		q.running = true
		go q.run()
	}
}

func (q *callbacks) run() {
	for {
		q.mu.Lock()
		if len(q.queue) == 0 || q.ctx.Err() != nil {
			q.queue, q.running = nil, false
			q.mu.Unlock()
			return
		}
		next := q.queue[0]
		q.queue = q.queue[1:]
		q.mu.Unlock()
		next()
	}
}

// New returns a client of the server or cluster at endpoints (host:port each);
// none means DefaultEndpoint. It does not connect yet.
func New(endpoints []string, opts ...Option) (*Client, error) {
	c := newClient(opts...)
	if err := c.conns.open(endpoints); err != nil {
		c.conns.close()
		return nil, err
	}
	c.renewal.group.Go(c.renewal.run)
	c.conns.group.Go(c.conns.watchLiveness)
	return c, nil
}

// newClient returns a client that has no endpoints and no goroutines yet.
func newClient(opts ...Option) *Client {
	c := &Client{env: env{clock: clockwork.NewRealClock(), now: boottime()}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.accepting, c.refuse = context.WithCancel(c.ctx)
	c.callbacks = &callbacks{ctx: c.ctx}
	if host, err := os.Hostname(); err == nil {
		c.owner = fmt.Sprintf("%s:%d", host, os.Getpid())
	}
	c.conns.init(&c.env, serverEvents{
		lost:     c.renewal.handleLoss,
		recalled: c.renewal.handleRecall,
		clusterChanged: func(publish func()) {
			c.cleanup.takeAll()
			c.renewal.handleClusterChange(publish)
		},
	})
	c.renewal.init(&c.env, &c.conns)
	c.cleanup = cleanup{env: &c.env, conns: &c.conns, renewal: &c.renewal}
	for _, opt := range opts {
		opt(c)
	}
	if c.logger == nil {
		c.logger = zap.NewNop()
		if c.onWarning == nil {
			c.onWarning = func(w Warning) { slog.Warn("distlock: "+w.text, "locks", w.Names, "error", w.Err) }
		}
	}
	return c
}

// Close gives back what this client holds and waits for, within two seconds,
// and ends its goroutines. Acquisitions under way return ErrClosed. Locks taken
// with NoRenew or UnderLeaseID stay held, but their contexts end. Close may be called
// in a callback, and waits for none: one that runs goes on, and no other begins.
func (c *Client) Close() error {
	c.cleanup.stop()
	sessions, first := c.renewal.close()
	if !first {
		return nil
	}
	c.refuse()
	c.renewal.requests.Wait() // cleanup has the interrupted requests after this
	ctx, cancel := context.WithTimeout(c.ctx, closeTimeout)
	defer cancel()
	c.cleanup.flush(ctx, sessions)
	released := make(chan struct{})
	go func() {
		c.renewal.releases.Wait()
		close(released)
	}()
	select {
	case <-released:
		c.cleanup.flush(ctx, nil) // the tasks that those releases have added
	case <-ctx.Done():
	}
	err := c.conns.close()
	c.renewal.group.Wait()
	c.cleanup.group.Wait()
	<-released
	return err
}

// closeTimeout bounds how long Close waits for the server.
const closeTimeout = 2 * time.Second

// sleep waits for d, and reports false if ctx ends first. Like every timeout of
// a network call, it uses Go's clock and not the lease clock.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// signal wakes the receiver of a channel with a buffer of one, without blocking.
func signal(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
