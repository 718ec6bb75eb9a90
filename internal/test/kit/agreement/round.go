package agreement

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock/client"
)

// Order is a command for crowds.
type Order string

// Each order calls the Crowd method of the same name.
const (
	Rest Order = "rest"
	Give Order = "give"
	Work Order = "work"
)

// Party is the set of all clients of a server.
type Party interface {
	Tell(Order) error
	Reports() ([]Report, error)
}

// Crowds is a Party that runs in this process.
type Crowds []*Crowd

// Tell implements Party.
func (list Crowds) Tell(o Order) error {
	for _, c := range list {
		switch o {
		case Rest:
			c.Rest()
		case Give:
			c.Give()
		case Work:
			c.Work()
		}
	}
	return nil
}

// Reports implements Party.
func (list Crowds) Reports() (reports []Report, err error) {
	for _, c := range list {
		reports = append(reports, c.Report())
	}
	return reports, nil
}

// Twice reads the server's state while the crowds work. It returns an error if the server
// lacks a hold that a crowd considered held throughout the read. If the server is
// unreachable, it reports only the violations that the crowds found themselves.
func Twice(ctx context.Context, observer *client.Client, party Party) error {
	d, _, err := compareOnce(ctx, observer, party, false)
	var unread *unreadError
	switch {
	case errors.As(err, &unread):
		return nil
	case err != nil:
		return err
	case len(d.Twice) > 0:
		return errors.New(Difference{Twice: d.Twice}.String())
	}
	return nil
}

// unreadError means that the server's state could not be read.
type unreadError struct{ error }

func (e *unreadError) Unwrap() error { return e.error }

// compareOnce makes one comparison. Its error is an *unreadError, an error from the party, or a
// violation that one of the party's clients found.
func compareOnce(ctx context.Context, observer *client.Client, party Party, quiet bool) (d Difference, state State, err error) {
	before, err := party.Reports()
	if err != nil {
		return d, state, err
	}
	state, unread := Read(ctx, observer)
	after, err := party.Reports()
	if err != nil {
		return d, state, err
	}
	for _, r := range after {
		for _, f := range r.Faults {
			return d, state, errors.New(f)
		}
	}
	if unread != nil {
		return d, state, &unreadError{unread}
	}
	return Compare(before, state, after, quiet), state, nil
}

// Round checks consistency after the faults have ended. First the crowds rest until the
// server's state matches their view exactly. Then they release everything until the server is
// empty, and finally they resume work. Each step may take up to patience, which must cover the
// longest TTL, the TTL of a dead client and the longest operation.
func Round(ctx context.Context, observer *client.Client, party Party, patience time.Duration) (ops int, err error) {
	steps := []struct {
		order Order
		done  func(d Difference, s State, busy, holds int) bool
	}{
		{Rest, func(d Difference, _ State, busy, _ int) bool { return d.None() && busy == 0 }},
		{Give, func(d Difference, s State, busy, holds int) bool {
			return d.None() && busy+holds+len(s.Holds)+len(s.Waits) == 0
		}},
	}
	for _, step := range steps {
		if err := party.Tell(step.order); err != nil {
			return 0, err
		}
		began := time.Now()
		for {
			quiet := time.Since(began) > patience/2
			d, s, err := compareOnce(ctx, observer, party, quiet)
			if err != nil {
				return 0, fmt.Errorf("%s: %w", step.order, err)
			}
			if len(d.Twice) > 0 {
				return 0, fmt.Errorf("%s: %v", step.order, d)
			}
			reports, err := party.Reports()
			if err != nil {
				return 0, err
			}
			busy, holds := 0, 0
			ops = 0
			for _, r := range reports {
				busy, holds, ops = busy+r.Busy, holds+len(r.Holds), ops+r.Ops
			}
			if step.done(d, s, busy, holds) {
				break
			}
			if time.Since(began) > patience {
				return ops, fmt.Errorf("%s: after %v: %d busy, %d considered held, %d held on the server, %d queues; %v", step.order, patience, busy, holds, len(s.Holds), len(s.Waits), d)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	return ops, party.Tell(Work)
}
