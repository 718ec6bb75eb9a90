package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"
)

const (
	// capacityStep is the number of holders that each step adds, per second of TTL. The renewal rate then grows
	// by the same amount with every TTL.
	capacityStep = 100
	firstStep    = 2
	// maxCrowd leaves a server some room below an open file limit of 20,000.
	maxCrowd = 18_000
)

// capacityReport holds the results of the capacity comparison.
type capacityReport struct {
	About string        `json:"about"`
	Rows  []capacityRow `json:"rows"`
}

type capacityRow struct {
	crowdRow
	TTL  time.Duration `json:"ttl_ns"`
	Kept int           `json:"kept"` // the largest crowd that lost no holder
	// The first crowd that lost holders, and how many. Lost is 0 if the crowd failed before the fault.
	Failed int `json:"failed"`
	Lost   int `json:"lost"`
}

func measureCapacities(ctx context.Context, o *options) (capacityReport, error) {
	names, versions, err := o.checkCrowdSystems()
	if err != nil {
		return capacityReport{}, err
	}
	r := capacityReport{About: aboutMachine() + versions}
	for _, useTLS := range o.tlsModes {
		for i, name := range names {
			row := capacityRow{crowdRow: crowdRow{System: name, TLS: useTLS}, TTL: o.ttl}
			if err := row.measure(ctx, *o, i); err != nil {
				return r, fmt.Errorf("%s: %w", row.title(), err)
			}
			r.Rows = append(r.Rows, row)
		}
	}
	return r, nil
}

// measure grows one crowd until it loses holders.
func (c *capacityRow) measure(ctx context.Context, o options, systemIndex int) (err error) {
	step := capacityStep * int(c.TTL.Seconds())
	o.holders = maxCrowd
	o.rounds = maxCrowd / step
	run := &crowdRun{options: &o, row: c.crowdRow}
	if run.serverCores, run.clientCores, err = splitCores(); err != nil { // the clients need more CPU time than the servers
		return err
	}
	return run.withCluster(ctx, systemIndex, func(ctx context.Context) error {
		for o.holders = firstStep * step; o.holders <= maxCrowd; o.holders += step {
			fmt.Fprintf(os.Stderr, "%s, TTL %.0f s: %s\n", c.title(), c.TTL.Seconds(), counted(o.holders, "holder"))
			if err := run.crowd.fill(ctx, o.holders); err != nil {
				fmt.Fprintln(os.Stderr, err)
				c.Failed = o.holders
				return ctx.Err()
			}
			sleep(ctx, c.TTL) // the clients open their standby connections
			if err := run.measureRound(ctx); err != nil {
				return err
			}
			if lost := run.row.Rounds[len(run.row.Rounds)-1].Lost; lost > 0 {
				c.Failed, c.Lost = o.holders, lost
				return nil
			}
			c.Kept = o.holders
		}
		return nil
	})
}

func (c capacityRow) firstLoss() string {
	switch {
	case c.Failed == 0:
		return "not reached"
	case c.Lost == 0:
		return english.Sprintf("%d could not start", c.Failed)
	}
	return english.Sprintf("%d of %d", c.Lost, c.Failed)
}

func (c capacityReport) table() string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s:\n\n| TTL | | Largest crowd without a loss | First loss |\n|---|---|---|---|\n", c.About)
	for _, r := range c.Rows {
		english.Fprintf(&out, "| %.0f s | %s | %d | %s |\n", r.TTL.Seconds(), r.title(), r.Kept, r.firstLoss())
	}
	return out.String()
}

func (capacityReport) figure() figure {
	return figure{marker: "<!-- made by make compare: capacity -->"}
}
