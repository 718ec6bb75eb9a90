// Package rival provides clients that compete for locks and report how long they rely on them. It
// must also compile in the first release's source tree, against that release's client.
package rival

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
)

// Rival repeatedly acquires a lock, reports how long it relies on it, and writes to the guarded
// resource. Reports use the machine's real clock.
type Rival struct {
	Name    string
	Referee io.Writer
	Rate    float64       // client clock speed relative to real time; 0 means 1
	TTL     time.Duration // 0 means 500 ms
	Keeps   bool          // hold the lock until it is lost
	Options []client.AcquireOption
	Resting atomic.Bool
}

// Start competes for the lock in the background until ctx is canceled. It then releases the lock
// and closes done.
func (r *Rival) Start(ctx context.Context, endpoints []string, dial client.Option) (done <-chan struct{}, err error) {
	if r.Rate == 0 {
		r.Rate = 1
	}
	if r.TTL == 0 {
		r.TTL = 500 * time.Millisecond
	}
	options := []client.Option{dial}
	if r.Rate != 1 {
		options = append(options, client.WithClock(clock{clockwork.NewRealClock(), time.Now(), r.Rate}))
	}
	c, err := client.New(endpoints, options...)
	if err != nil {
		return nil, err
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		r.run(ctx, c)
		c.Close()
	}()
	return ended, nil
}

func (r *Rival) run(ctx context.Context, c *client.Client) {
	say := func(what string, token fence.Token, x, y int64) {
		fmt.Fprintln(r.Referee, what, r.Name, uint64(token), x, y)
	}
	for ctx.Err() == nil {
		if r.Resting.Load() {
			time.Sleep(10 * time.Millisecond)
			continue
		}
		asked := time.Now()
		lock, err := c.Acquire(ctx, r.Name, append([]client.AcquireOption{client.TTL(r.TTL)}, r.Options...)...)
		if err != nil {
			time.Sleep(10 * time.Millisecond)
			continue
		}
		say("acquired", lock.Token(), asked.UnixNano(), time.Now().UnixNano())
		for n := rand.IntN(300); n > 0 || r.Keeps; n-- { // often longer than the TTL, so that faults hit a held lock
			now := time.Now() // read first, so that a pause cannot extend the reported window
			left := lock.Remaining()
			if left == 0 || lock.Err() != nil || r.Resting.Load() || ctx.Err() != nil {
				break
			}
			say("believes", lock.Token(), now.UnixNano(), now.Add(time.Duration(float64(left)/r.Rate)).UnixNano())
			if lock.Err() == nil {
				if rand.IntN(40) == 0 { // simulate a pause between the check and the write
					time.Sleep(time.Duration(rand.Int64N(int64(time.Second))))
				}
				say("writes", lock.Token(), int64(lock.Pass().Floor), 0)
			}
			time.Sleep(5 * time.Millisecond)
		}
		say("doubts", lock.Token(), time.Now().UnixNano(), 0)
		bounded, stop := context.WithTimeout(context.Background(), time.Second)
		lock.Release(bounded)
		stop()
	}
}

// Through parses the result of nettest.Faulty.Pairs. It returns the servers and an option that
// dials them through their proxies.
func Through(pairs string) (endpoints []string, dial client.Option) {
	proxies := map[string]string{}
	for _, pair := range strings.Split(pairs, ",") {
		server, proxy, _ := strings.Cut(pair, "=")
		endpoints, proxies[server] = append(endpoints, server), proxy
	}
	return endpoints, client.WithDialOptions(grpc.WithContextDialer(func(ctx context.Context, server string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", proxies[server])
	}))
}

// Main runs one rival as a process, until stdin is closed. The arguments are the servers, the lock
// name, and whether to use unary calls.
func Main() {
	endpoints, dial := Through(os.Args[1])
	if os.Args[3] == "true" {
		through := dial
		dial = func(c *client.Client) {
			through(c)
			client.WithUnary()(c)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	done, err := (&Rival{Name: os.Args[2], Referee: os.Stdout}).Start(ctx, endpoints, dial)
	if err != nil {
		panic(err)
	}
	io.Copy(io.Discard, os.Stdin)
	cancel()
	<-done
}

// clock is the real clock running at a different rate.
type clock struct {
	clockwork.Clock
	start time.Time
	rate  float64
}

func (c clock) Now() time.Time {
	return c.start.Add(time.Duration(float64(time.Since(c.start)) * c.rate))
}
func (c clock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }

// NewTimer implements clockwork.Clock.
func (c clock) NewTimer(d time.Duration) clockwork.Timer {
	return timer{c.Clock.NewTimer(c.real(d)), c}
}

// real converts a duration on this clock to real time.
func (c clock) real(d time.Duration) time.Duration { return time.Duration(float64(d) / c.rate) }

type timer struct {
	clockwork.Timer
	c clock
}

func (t timer) Reset(d time.Duration) bool { return t.Timer.Reset(t.c.real(d)) }
