//go:build unix

package conformance

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
)

// goClientEnv makes the test binary act as the Go client's program. Its value is the transport.
const goClientEnv = "DISTLOCK_CONFORMANCE_GO"

func transportOptions(transport string) []client.Option {
	if transport == "unary" {
		return []client.Option{client.WithUnary()}
	}
	return nil
}

func tokenOptions(file string) []client.Option {
	if file == "" {
		return nil
	}
	return []client.Option{client.WithTokenFile(file)}
}

// programTokenOptions returns the options that the environment gives to a program with this endpoint.
func programTokenOptions(endpoint string) []client.Option {
	if endpoint != fromVariables {
		return tokenOptions(os.Getenv(tokenFileEnv))
	}
	if token := os.Getenv("OPTION_BEARER_TOKEN"); token != "" {
		return []client.Option{client.WithBearerToken(token)}
	}
	return tokenOptions(os.Getenv("OPTION_TOKEN_FILE"))
}

// errUnknown is the error of a command for a lock or lease that the program does not have.
var errUnknown = errors.New("the program has no such lock or lease")

// command is one line of input to the program under test. Times are in seconds.
type command struct {
	ID        int      `json:"id"`
	Do        string   `json:"do"`
	Name      string   `json:"name"`
	TTL       float64  `json:"ttl"`
	Wait      *float64 `json:"wait"`    // the longest wait; unlimited if absent
	Timeout   *float64 `json:"timeout"` // the call's timeout
	Under     string   `json:"under"`   // the lease's name
	To        uint64   `json:"to"`      // the lease of the handover's receiver
	Value     string   `json:"value"`
	AtMost    float64  `json:"at_most"`
	AtLeast   *float64 `json:"at_least"`
	LockDelay *float64 `json:"lock_delay"`
	MaxDoubt  float64  `json:"max_doubt"` // only the Go client has this option
	Mode      string   `json:"mode"`
	Limit     *uint32  `json:"limit"`
	Permits   uint32   `json:"permits"`
	Slots     *string  `json:"slots"`   // names, separated by commas
	Replace   float64  `json:"replace"` // the holder's deadline
	Owner     string   `json:"owner"`
	From      uint64   `json:"from"` // a watch's first revision
	Token     uint64   `json:"token"`
	Reason    string   `json:"reason"`
	Items     string   `json:"items"`
	Settle    float64  `json:"settle"`
	Refresh   float64  `json:"refresh"`
}

func seconds(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }

// options returns the options of an acquire command, for an implicit and for an explicit lease.
func (c command) options() (implicit []client.AcquireOption, explicit []client.LeaseAcquireOption) {
	add := func(o interface {
		client.AcquireOption
		client.LeaseAcquireOption
	}) {
		implicit, explicit = append(implicit, o), append(explicit, o)
	}
	if c.Wait != nil {
		add(client.Wait(seconds(*c.Wait)))
	}
	if c.AtMost != 0 {
		add(client.AtMost(seconds(c.AtMost)))
	}
	if c.AtLeast != nil {
		add(client.AtLeast(seconds(*c.AtLeast)))
	}
	if c.LockDelay != nil {
		add(client.LockDelay(seconds(*c.LockDelay)))
	}
	if c.Limit != nil {
		add(client.Limit(*c.Limit))
	}
	if c.Slots != nil {
		add(client.Slots(strings.FieldsFunc(*c.Slots, func(r rune) bool { return r == ',' })...))
	}
	if c.Permits != 0 {
		add(client.Permits(c.Permits))
	}
	if c.Replace != 0 {
		implicit = append(implicit, client.Replace(client.RecallRequest{Within: seconds(c.Replace)}))
	}
	if c.TTL != 0 {
		implicit = append(implicit, client.TTL(seconds(c.TTL)))
	}
	return append(implicit, client.MaxDoubt(seconds(c.MaxDoubt))), explicit
}

// state returns the response that describes a held lock.
func state(lock *client.Lock) answer {
	return answer{
		"token": lock.Token(), "remaining": lock.Remaining().Seconds(), "slots": slotList(lock.Slots()), "slot_names": strings.Join(lock.SlotNames(), ","),
	}
}

// goProgram is the program under test for the Go client.
type goProgram struct {
	client *client.Client
	ctx    context.Context // done when the input has ended
	worker goWorker

	mu     sync.Mutex
	locks  map[string]*client.Lock
	leases map[string]*client.Lease
	cancel map[string]context.CancelFunc // cancels the acquisition of each lock
	warned map[string]bool               // by lock name
	feeds  map[string]*feed

	proceeds sync.Map // by lock name: the channel that the command proceed closes
}

func (p *goProgram) proceed(name string) chan struct{} {
	ch, _ := p.proceeds.LoadOrStore(name, make(chan struct{}))
	return ch.(chan struct{})
}

// goClient executes the commands from in until the input ends.
func goClient(ctx context.Context, endpoint string, in io.Reader, out io.Writer, opts ...client.Option) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	p := &goProgram{
		ctx: running, feeds: make(map[string]*feed),
		locks: make(map[string]*client.Lock), leases: make(map[string]*client.Lease),
		cancel: make(map[string]context.CancelFunc), warned: make(map[string]bool),
	}
	var err error
	opts = append([]client.Option{client.WithOwner("client")}, opts...)
	opts = append(opts, client.WithCallTimeout(5*time.Second), client.WithOnWarning(func(w client.Warning) {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, name := range w.Names {
			p.warned[name] = true
		}
	}))
	if p.client, err = newClient(endpoint, opts); err != nil {
		return err
	}
	defer p.client.Close()
	var said sync.Mutex
	lines := bufio.NewScanner(in)
	for lines.Scan() {
		var c command
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(ctx)
		if c.Timeout != nil {
			ctx, cancel = context.WithTimeout(ctx, seconds(*c.Timeout))
		}
		if c.Do == "acquire" {
			p.mu.Lock()
			p.cancel[c.Name] = cancel
			p.mu.Unlock()
		}
		go func() {
			defer cancel()
			a, err := p.dispatch(ctx, c)
			if a == nil {
				a = answer{}
			}
			if err != nil {
				a["error"], a["message"] = errorName(err), err.Error()
				var lost *client.LostError
				var e *client.Error
				if errors.As(err, &lost) {
					a["cause"], a["by"] = lost.Cause, lost.By
				} else if errors.As(err, &e) { // a release that ran before the client learned of the loss
					a["cause"], a["by"] = e.Cause, e.By
				}
			}
			a["id"] = c.ID
			said.Lock()
			defer said.Unlock()
			json.NewEncoder(out).Encode(a)
		}()
	}
	return lines.Err()
}

func newClient(endpoint string, opts []client.Option) (*client.Client, error) {
	switch {
	case endpoint != fromVariables:
		return client.New(strings.Split(endpoint, ","), opts...)
	case os.Getenv(noEndpointsEnv) != "":
		return client.New(nil, opts...)
	}
	return client.NewFromEnv(opts...)
}

func (p *goProgram) dispatch(ctx context.Context, c command) (answer, error) {
	switch c.Do {
	case "list":
		return p.list(ctx, c)
	case "history":
		return p.history(ctx, c)
	case "break":
		return nil, p.client.Admin().Break(ctx, c.Name, client.BreakRequest{Token: fence.Token(c.Token), Reason: c.Reason})
	case "proceed":
		close(p.proceed(c.Name))
		return nil, nil
	case "watch", "observe", "next", "unwatch":
		return p.useFeed(c)
	case "divide", "items", "finish", "leave", "worker":
		return p.worker.do(p.ctx, p.client, c)
	}
	return p.do(ctx, c)
}

func (p *goProgram) do(ctx context.Context, c command) (answer, error) {
	p.mu.Lock()
	lock, lease, cancel, warned := p.locks[c.Name], p.leases[cmp.Or(c.Under, c.Name)], p.cancel[c.Name], p.warned[c.Name]
	p.mu.Unlock()
	switch c.Do {
	case "ready":
		return nil, nil
	case "acquire":
		if c.Under != "" && lease == nil {
			return nil, errUnknown
		}
		var err error
		if implicit, explicit := c.options(); lease != nil {
			lock, err = lease.Acquire(ctx, c.Name, explicit...)
		} else {
			lock, err = p.client.Acquire(ctx, c.Name, implicit...)
		}
		if err != nil {
			return nil, err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.locks[c.Name] = lock
		return state(lock), nil
	case "warned":
		return answer{"warned": warned}, nil
	case "elect":
		opts, _ := c.options()
		return nil, p.client.Elect(ctx, c.Name, "", func(ctx context.Context, _ *client.Lock) error {
			<-ctx.Done()
			return nil
		}, opts...)
	case "work", "lead":
		return nil, p.runJob(ctx, c, lease)
	case "cancel":
		cancel()
		return nil, nil
	case "grant":
		lease, err := p.client.Grant(ctx, seconds(c.TTL))
		p.mu.Lock()
		defer p.mu.Unlock()
		p.leases[c.Name] = lease
		return nil, err
	case "revoke", "close-lease": // a Lease has no Close
		return nil, lease.Revoke(ctx)
	case "close":
		return nil, p.client.Close()
	case "block": // keeps the program busy
		time.Sleep(seconds(c.TTL))
		return nil, nil
	}
	if lock == nil {
		return nil, errUnknown
	}
	return useLock(ctx, lock, c)
}

// JobError is the error of a job that fails.
type JobError struct{}

func (JobError) Error() string { return "secret" }

// runJob runs a job that ends in the way that c.Value names.
func (p *goProgram) runJob(ctx context.Context, c command, lease *client.Lease) (err error) {
	opts, underLease := c.options()
	if c.Under != "" { // a Lease has no scope, so the holder asks the lock
		lock, err := lease.Acquire(ctx, c.Name, underLease...)
		if err != nil {
			return err
		}
		defer lock.Release(ctx)
		<-lock.Done()
		return lock.Err()
	}
	job := func(ctx context.Context, lock *client.Lock) error {
		switch c.Value {
		case "own":
			lock.SetOutcome(client.Outcome{Succeeded: true, Detail: "own"})
			return JobError{}
		case "error":
			return JobError{}
		case "abort":
			return context.Canceled
		case "recall":
			<-lock.Recalled()
		case "end":
			<-ctx.Done()
		case "proceed":
			<-p.proceed(c.Name)
		}
		return nil
	}
	if c.Limit == nil && c.Mode == "shared" {
		opts = append(opts, client.Shared())
	}
	if c.Do == "lead" {
		err = p.client.Elect(ctx, c.Name, "", job, opts...)
	} else {
		err = p.client.Do(ctx, c.Name, job, opts...)
	}
	if errors.Is(err, JobError{}) || errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// useLock executes a command for a lock that the program has acquired.
func useLock(ctx context.Context, lock *client.Lock, c command) (answer, error) {
	switch c.Do {
	case "check":
		return state(lock), lock.Err()
	case "wait-held":
		return nil, lock.WaitHeld(ctx)
	case "lost": // waits until the client reports the loss
		<-lock.Done()
		return nil, context.Cause(lock.Context())
	case "recalled":
		select {
		case <-lock.Recalled():
			return answer{"recalled": true}, nil
		default:
			return answer{"recalled": false}, nil
		}
	case "release":
		return nil, lock.Release(ctx)
	case "set":
		return nil, lock.SetValue(ctx, c.Value)
	case "set-metadata":
		return nil, lock.SetMetadata(ctx, map[string]string{"value": c.Value})
	case "progress":
		lock.SetProgress(c.Value)
		return nil, nil
	case "hand-over":
		return nil, lock.HandOver(ctx, c.To)
	}
	return nil, errors.New("no such command")
}

// errorName returns the name that scenarios use for an error.
func errorName(err error) string {
	var lost *client.LostError
	switch {
	case errors.As(err, &lost) && lost.Cause == client.CauseReplaced:
		return "replaced"
	case lost != nil:
		return "lost"
	case errors.Is(err, client.ErrLevelTooLow):
		return "level-too-low"
	}
	for w, is := range map[string]error{
		"not-acquired": client.ErrNotAcquired, "not-held": client.ErrNotHeld, "closed": client.ErrClosed,
		"not-waiting": client.ErrNotWaiting, "released": client.ErrReleased, "lease-gone": client.ErrLeaseGone, "invalid": client.ErrInvalid,
		"in-doubt": client.ErrInDoubt, "unknown": errUnknown, "out-of-range": client.ErrOutOfRange, "no-history": client.ErrNoHistory,
		"list-stuck": client.ErrListStuck, "grace-period": client.ErrGracePeriod, "job": JobError{},
	} {
		if errors.Is(err, is) {
			return w
		}
	}
	if errors.Is(err, client.ErrUnavailable) {
		return "unavailable"
	}
	return "other"
}
