package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	strikeLead    = 50 * time.Millisecond // between the fault and the renewals that are due next
	trialAttempts = 3                     // because a busy machine can spoil the setup
)

var survivalTTLs = []time.Duration{3 * time.Second, 5 * time.Second, 10 * time.Second}

// trial is one fault in a new cluster.
type trial struct {
	scenario
	server   build
	programs string // the directory from buildHolders
	kinds    []string
	ttls     []time.Duration
	locks    int // of a crowd
}

// plannedHolder is a holder that each kind has.
type plannedHolder struct {
	ttl    time.Duration
	member int           // where its client starts, counted from the leader
	age    time.Duration // at the time of the fault
}

// measureSurvival runs the survival comparison with the first distlock binary.
func measureSurvival(ctx context.Context, o *options) (survivalReport, error) {
	programs, err := buildHolders(ctx, o)
	if err != nil {
		return survivalReport{}, err
	}
	r := survivalReport{About: fmt.Sprintf("%s, %s per fault", aboutMachine(), counted(o.repeat, "run")), Kinds: o.kinds}
	if o.oneKindAtATime {
		r.About += ", one column at a time"
	}
	if o.clients != "" {
		r.About += ", clients of " + o.clients
	}
	for _, s := range scenarios {
		if !slices.Contains(o.scenarios, s.id) {
			continue
		}
		title := s.title
		if s.crowd {
			title = english.Sprintf("%s (%d)", title, o.holders)
		}
		row := survivalRow{Title: title, Crowd: s.crowd, Chance: s.network == balanced}
		for _, t := range slices.Repeat(s.trials(o, programs), o.repeat) {
			cells, err := t.runUntilValid(ctx)
			if err != nil {
				return r, fmt.Errorf("%s: %w", s.id, err)
			}
			row.Cells = append(row.Cells, cells...)
		}
		fmt.Fprint(os.Stderr, row.lines(r.Kinds))
		r.Rows = append(r.Rows, row)
	}
	return r, nil
}

// trials returns the trials that fill the scenario's row once.
func (s scenario) trials(o *options, programs string) (list []trial) {
	kinds, ttls := o.kinds, o.ttls
	if s.crowd {
		kinds, ttls = withoutRun(kinds), []time.Duration{o.ttl}
	}
	kindsAtOnce, ttlsAtOnce := len(o.kinds), len(ttls)
	if s.crowd || o.oneKindAtATime {
		kindsAtOnce = 1
	}
	if s.lateRenewal {
		ttlsAtOnce = 1
	}
	for kinds := range slices.Chunk(kinds, kindsAtOnce) {
		for ttls := range slices.Chunk(ttls, ttlsAtOnce) {
			list = append(list, trial{scenario: s, server: o.builds[0], programs: programs, kinds: kinds, ttls: ttls, locks: o.holders})
		}
	}
	return list
}

// plan returns the holders of one kind, oldest first. For each TTL and member, the fault precedes the first renewal of one
// holder, which has no standby connections yet, and the third of another. A late renewal comes in addition to those.
func (t trial) plan() (holders []plannedHolder) {
	if t.crowd {
		return slices.Repeat([]plannedHolder{{ttl: t.ttls[0]}}, t.locks)
	}
	for _, ttl := range t.ttls {
		interval := ttl / 3
		for member := range 3 {
			young, old := interval, 3*interval
			if t.lateRenewal { // a client that repeats the late renewal after a twelfth of the TTL counts from then
				young, old = young+interval, old+interval+ttl/12
			} else if member == 2 { // a client may renew up to an eighth of the interval early
				young -= interval / 8
			}
			holders = append(holders, plannedHolder{ttl, member, young - strikeLead}, plannedHolder{ttl, member, old - strikeLead})
		}
	}
	slices.SortStableFunc(holders, func(a, b plannedHolder) int { return cmp.Compare(b.age, a.age) })
	return holders
}

// runUntilValid repeats a trial that could not be carried out. It never repeats one because holders were lost.
func (t trial) runUntilValid(ctx context.Context) ([]survivalCell, error) {
	for attempt := 1; ; attempt++ {
		cells, err := t.run(ctx)
		if err == nil || attempt == trialAttempts || ctx.Err() != nil {
			return cells, err
		}
		fmt.Fprintf(os.Stderr, "%s: starting again: %v\n", t.id, err)
	}
}

func (t trial) run(ctx context.Context) ([]survivalCell, error) {
	dir, err := dataDir()
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute+3*slices.Max(t.ttls))
	defer cancel()
	bed := &testbed{}
	defer bed.stop()
	if err := bed.start(ctx, t.server, t.network, dir); err != nil {
		return nil, err
	}
	r := &trialRun{trial: t, bed: bed, holders: t.plan(), groups: map[string]holderGroup{}}
	for _, kind := range t.kinds {
		group, err := startHolderGroup(ctx, t.programs, kind)
		if err != nil {
			return nil, err
		}
		defer group.kill()
		r.groups[kind] = group
	}
	if err := r.connect(); err != nil {
		return nil, err
	}
	return r.measure(ctx)
}

// trialRun is a trial whose processes are running.
type trialRun struct {
	trial
	bed     *testbed
	holders []plannedHolder
	groups  map[string]holderGroup // by kind
}

// client returns the name of the client that the ith holder of a kind uses.
func (r *trialRun) client(kind string, i int) string {
	if r.crowd {
		i = 0
	}
	return fmt.Sprint(kind, "/", i)
}

// connect creates the clients. Those that start at the same member connect together, because a balancer routes only to that one meanwhile.
func (r *trialRun) connect() error {
	holders := r.holders
	if r.crowd {
		holders = holders[:1]
	}
	for member := range r.bed.members {
		if err := r.route(r.bed.fromLeader(member)); err != nil {
			return err
		}
		err := r.forEachKind(func(kind string, group holderGroup) error {
			for i, h := range holders {
				if h.member != member {
					continue
				}
				if err := group.connect(r.client(kind, i), r.bed.endpoints(member, usesHTTP(kind))); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return r.route(allMembers)
}

func (r *trialRun) route(only int) error {
	if r.bed.balancer == nil {
		return nil
	}
	return r.bed.balancer.route(only)
}

func (r *trialRun) forEachKind(do func(kind string, group holderGroup) error) error {
	var all errgroup.Group
	for kind, group := range r.groups {
		all.Go(func() error { return do(kind, group) })
	}
	return all.Wait()
}

// acquire acquires the locks, each at its age before the strike, or as soon as possible if that time has passed.
func (r *trialRun) acquire(ctx context.Context, strike time.Time) error {
	return r.forEachKind(func(kind string, group holderGroup) error {
		for i, h := range r.holders {
			sleep(ctx, time.Until(strike.Add(-h.age)))
			if err := group.acquire(r.client(kind, i), fmt.Sprint(kind, "/lock/", i), h.ttl); err != nil {
				return err
			}
		}
		return nil
	})
}

// measure acquires the locks, injects the fault, and watches the holders until more than a TTL after it.
func (r *trialRun) measure(ctx context.Context) ([]survivalCell, error) {
	longest := slices.Max(r.ttls)
	strike := time.Now().Add(r.holders[0].age)
	var setup errgroup.Group
	setup.Go(func() error { return r.acquire(ctx, strike) })
	if r.lateRenewal {
		setup.Go(func() error { return delayRenewals(ctx, r.bed, strike, longest, len(r.holders)*len(r.kinds)) })
	}
	if err := setup.Wait(); err != nil {
		return nil, err
	}
	if r.crowd { // its renewals are spread out, so some are always about to be due
		strike = time.Now().Add(longest / 3)
	}
	if leads, err := r.bed.isLeader(ctx, r.bed.addresses()[r.bed.leaderIndex]); !leads {
		return nil, errors.Join(errors.New("the cluster was disturbed before the fault"), err)
	}
	sleep(ctx, time.Until(strike))
	if late := time.Since(strike); late > strikeLead && !r.crowd {
		return nil, fmt.Errorf("the fault would be %v late; run the comparison on a quieter machine", late)
	}

	watching, stop := context.WithCancel(ctx)
	defer stop()
	var all errgroup.Group
	all.Go(func() error {
		defer stop()
		if err := r.inject(ctx, r.bed); err != nil {
			return err
		}
		sleep(ctx, longest*4/3)
		return ctx.Err()
	})
	cells := make([][]survivalCell, len(r.kinds))
	for i, kind := range r.kinds {
		all.Go(func() (err error) {
			cells[i], err = r.watch(watching, kind)
			return err
		})
	}
	err := all.Wait()
	return slices.Concat(cells...), err
}

// watch samples the holders of one kind until ctx ends, and returns a cell for each TTL.
func (r *trialRun) watch(ctx context.Context, kind string) ([]survivalCell, error) {
	interval := 25 * time.Millisecond
	if r.crowd {
		interval = 250 * time.Millisecond
	}
	margins := make([]margin, len(r.holders))
	for {
		asked := time.Now()
		remaining, err := r.groups[kind].remaining()
		if err != nil {
			return nil, err
		}
		if len(remaining) != len(margins) {
			return nil, fmt.Errorf("the %s program reported %d locks, want %d", kind, len(remaining), len(margins))
		}
		answered := time.Now()
		for i, left := range remaining {
			margins[i].sample(left, asked, answered)
		}
		if !sleep(ctx, interval) {
			return summarizeMargins(kind, r.holders, margins), nil
		}
	}
}
