// Command program drives the first release's client for the client/conformance suite. It uses
// only the API of that release and must keep working with every later one.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/distlock/distlock/client"
)

type command struct {
	ID      int      `json:"id"`
	Do      string   `json:"do"`
	Name    string   `json:"name"`
	TTL     float64  `json:"ttl"`
	Wait    *float64 `json:"wait"`
	Timeout *float64 `json:"timeout"`
	Under   string   `json:"under"`
}

type answer map[string]any

type program struct {
	client *client.Client

	mu     sync.Mutex
	locks  map[string]*client.Lock
	leases map[string]*client.Lease
	cancel map[string]context.CancelFunc
	warned map[string]bool
}

func main() {
	p := &program{
		locks: make(map[string]*client.Lock), leases: make(map[string]*client.Lease),
		cancel: make(map[string]context.CancelFunc), warned: make(map[string]bool),
	}
	var err error
	p.client, err = client.New([]string{os.Args[1]}, client.WithOwner("client"), client.WithCallTimeout(5*time.Second), client.WithOnWarning(p.warn))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer p.client.Close()
	var out sync.Mutex
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var c command
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return
		}
		ctx, cancel := context.WithCancel(context.Background())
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
			a, err := p.do(ctx, c)
			if a == nil {
				a = answer{}
			}
			if err != nil {
				describe(a, err)
			}
			a["id"] = c.ID
			out.Lock()
			defer out.Unlock()
			json.NewEncoder(os.Stdout).Encode(a)
		}()
	}
}

func seconds(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }

func (p *program) warn(w client.Warning) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, name := range w.Names {
		p.warned[name] = true
	}
}

func (p *program) do(ctx context.Context, c command) (answer, error) {
	p.mu.Lock()
	lock, lease, cancel, warned := p.locks[c.Name], p.leases[c.Under], p.cancel[c.Name], p.warned[c.Name]
	p.mu.Unlock()
	switch c.Do {
	case "ready":
		return nil, nil
	case "acquire":
		var err error
		switch {
		case lease != nil && c.Wait != nil:
			lock, err = lease.Acquire(ctx, c.Name, client.Wait(seconds(*c.Wait)))
		case lease != nil:
			lock, err = lease.Acquire(ctx, c.Name)
		case c.Wait != nil:
			lock, err = p.client.Acquire(ctx, c.Name, client.TTL(seconds(c.TTL)), client.Wait(seconds(*c.Wait)))
		default:
			lock, err = p.client.Acquire(ctx, c.Name, client.TTL(seconds(c.TTL)))
		}
		if err != nil {
			return nil, err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.locks[c.Name] = lock
		return answer{"remaining": lock.Remaining().Seconds()}, nil
	case "check":
		return answer{"remaining": lock.Remaining().Seconds()}, lock.Err()
	case "lost":
		<-lock.Done()
		return nil, context.Cause(lock.Context())
	case "warned":
		return answer{"warned": warned}, nil
	case "release":
		return nil, lock.Release(ctx)
	case "cancel":
		cancel()
		return nil, nil
	case "grant":
		lease, err := p.client.Grant(ctx, seconds(c.TTL))
		p.mu.Lock()
		defer p.mu.Unlock()
		p.leases[c.Name] = lease
		return nil, err
	case "close":
		return nil, p.client.Close()
	case "block":
		time.Sleep(seconds(c.TTL))
		return nil, nil
	}
	return nil, errors.New("no such command")
}

func describe(a answer, err error) {
	a["error"], a["message"] = word(err), err.Error()
	var lost *client.LostError
	var e *client.Error
	if errors.As(err, &lost) {
		a["error"], a["cause"], a["by"] = "lost", lost.Cause, lost.By
	} else if errors.As(err, &e) {
		a["cause"], a["by"] = e.Cause, e.By
	}
}

func word(err error) string {
	for word, is := range map[string]error{
		"not-acquired": client.ErrNotAcquired, "not-held": client.ErrNotHeld, "closed": client.ErrClosed,
		"released": client.ErrReleased, "lease-gone": client.ErrLeaseGone, "invalid": client.ErrInvalid,
	} {
		if errors.Is(err, is) {
			return word
		}
	}
	switch {
	case errors.Is(err, client.ErrUnavailable):
		return "unavailable"
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled): // how the first release reports a wait that its caller canceled
		return "not-acquired"
	}
	return "other"
}
